//! Privileges and isolation of a service's containers.

use mesita_api::docker::{DROPPED_CAPABILITIES, OtherContainer, Parameter};

use super::draft::{Draft, pairs};
use crate::reader::model::SharedNamespace;

/// Adds the flags for privileges and isolation.
pub(super) fn add(draft: &mut Draft<'_>) {
    let service = draft.service;
    let security = &service.security;
    if !security.is_privileged {
        add_docker_defaults(draft);
    }
    draft.add("read_only", security.is_read_only.then_some(Parameter::ReadOnly(true)));
    // A later `cap-add=ALL` would undo what was dropped.
    draft.add("cap_add", security.cap_add.iter().cloned().map(Parameter::CapAdd));
    draft.add("cap_drop", security.cap_drop.iter().cloned().map(Parameter::CapDrop));
    draft.add("security_opt", security.security_options.iter().map(|option| security_option(option)));
    draft.add("sysctls", pairs(&security.sysctls, Parameter::Sysctl));
    draft.add("ipc", security.ipc.as_ref().map(|ipc| namespace(ipc, Parameter::Ipc, Parameter::IpcOf)));
    draft.add("pid", security.pid.as_ref().map(|pid| namespace(pid, Parameter::Pid, Parameter::PidOf)));
    draft.add("userns_mode", security.user_namespace.clone().map(Parameter::Userns));
    draft.add("cgroup_parent", security.cgroup_parent.clone().map(Parameter::CgroupParent));
    draft.add("runtime", security.runtime.clone().map(Parameter::Runtime));
    draft.add("uts", security.uts.clone().map(Parameter::Uts));
    // `cgroup: private` is among the extras of the service.
    let has_cgroups_of_host = security.cgroup == Some(SharedNamespace::Host);
    draft.add("cgroup", has_cgroups_of_host.then(|| Parameter::Cgroupns("host".to_owned())));
    draft.add("annotations", pairs(&security.annotations, Parameter::Annotation));
}

fn namespace(
    namespace: &SharedNamespace,
    mode: fn(String) -> Parameter,
    of: fn(OtherContainer) -> Parameter,
) -> Parameter {
    match namespace {
        SharedNamespace::Host => mode("host".to_owned()),
        SharedNamespace::Shareable => mode("shareable".to_owned()),
        SharedNamespace::Private => mode("private".to_owned()),
        SharedNamespace::Service(name) => of(OtherContainer::Service(name.clone())),
        SharedNamespace::Container(name) => of(OtherContainer::Named(name.clone())),
    }
}

/// Gives the containers what Docker gives them, as far as the file does not take it away. Agents are stricter by
/// default, and programs such as `ping` and `sudo` would not work.
fn add_docker_defaults(draft: &mut Draft<'_>) {
    let dropped = draft.service.security.cap_drop.iter().map(|name| name.to_ascii_uppercase());
    let dropped: Vec<String> = dropped.map(|name| name.trim_start_matches("CAP_").to_owned()).collect();
    for name in DROPPED_CAPABILITIES {
        if !dropped.iter().any(|dropped| dropped == name || dropped == "ALL") {
            draft.add("cap_add", [Parameter::CapAdd(name.to_owned())]);
        }
    }
    draft.add("security_opt", [Parameter::SecurityOpt("no-new-privileges=false".to_owned())]);
}

/// An entry of `security_opt`. The engine's older form has a colon instead of the first `=`.
fn security_option(option: &str) -> Parameter {
    Parameter::SecurityOpt(if option.contains('=') {
        option.to_owned()
    } else {
        option.replacen(':', "=", 1)
    })
}
