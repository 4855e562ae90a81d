//! The generated code that is checked in must match the `.proto` files. With `MESITA_UPDATE=1`, these tests write it
//! again. They compile the files with protox, so no `protoc` is needed.

mod json;

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use prost_types::{DescriptorProto, FileDescriptorSet};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// The files of this crate's own messages, below `schema/`.
const PROTOS: &[&str] = &[
    "mesos/v1/mesos.proto",
    "mesos/v1/agent/agent.proto",
    "mesos/v1/allocator/allocator.proto",
    "mesos/v1/executor/executor.proto",
    "mesos/v1/maintenance/maintenance.proto",
    "mesos/v1/master/master.proto",
    "mesos/v1/quota/quota.proto",
    "mesos/v1/resource_provider/resource_provider.proto",
    "mesos/v1/scheduler/scheduler.proto",
    "mesita/peer.proto",
    "mesita/registry.proto",
    "mesita/service.proto",
];

#[test]
fn the_messages_are_current() -> Outcome {
    compare("generated", |out| {
        let descriptors = compile(PROTOS)?;
        json::write_json(&descriptors, out)?;
        prost_build::Config::new()
            .out_dir(out)
            .btree_map(["."])
            .enable_type_names()
            .include_file("messages.rs")
            .compile_fds(without_deprecation(descriptors))?;
        Ok(())
    })
}

#[test]
fn the_service_between_nodes_is_current() -> Outcome {
    compare("../transport/generated", |out| {
        grpc(out)
            .btree_map(".")
            .bytes(".mesita.wire")
            .extern_path(".mesita.peer", "::mesita_api::agent_protocol")
            .extern_path(".mesos.v1", "::mesita_api::v1")
            .compile_fds(compile(&["mesita/wire.proto"])?)?;
        Ok(())
    })
}

/// BuildKit's services, and those that it uses during a build.
#[test]
fn the_services_of_buildkit_are_current() -> Outcome {
    compare("../images/generated", |out| {
        let session = [
            "buildkit/session.proto",
            "buildkit/health.proto",
            "buildkit/secrets.proto",
            "buildkit/ssh.proto",
        ];
        grpc(out).build_client(false).bytes(".").compile_fds(compile(&session)?)?;
        let control = compile(&["buildkit/control.proto"])?;
        grpc(out).build_server(false).bytes(".").btree_map(".").compile_fds(control)?;
        Ok(())
    })
}

fn in_crate(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn compile(files: &[&str]) -> Outcome<FileDescriptorSet> {
    let schema = in_crate("schema");
    Ok(protox::compile(files.iter().map(|name| schema.join(name)), [&schema])?)
}

fn grpc(out: &Path) -> tonic_prost_build::Builder {
    tonic_prost_build::configure().out_dir(out).emit_rerun_if_changed(false).build_transport(false)
}

/// Compares the files in `folder` with those that `generate` writes, or replaces them.
fn compare(folder: &str, generate: impl FnOnce(&Path) -> Outcome) -> Outcome {
    let (folder, out) = (in_crate(folder), tempfile::tempdir()?);
    generate(out.path())?;
    let (present, wanted) = (read_files(&folder)?, read_files(out.path())?);
    let mut stale: Vec<&PathBuf> =
        wanted.keys().filter(|name| present.get(*name) != wanted.get(*name)).collect();
    stale.extend(present.keys().filter(|name| !wanted.contains_key(*name)));
    if std::env::var_os("MESITA_UPDATE").is_some() {
        for name in stale.drain(..) {
            match wanted.get(name) {
                Some(text) => fs::write(folder.join(name), text)?,
                None => fs::remove_file(folder.join(name))?,
            }
        }
    }
    let remedy = "MESITA_UPDATE=1 cargo test -p mesita-proto --test generated";
    assert!(stale.is_empty(), "{stale:?} in {} do not match the schema; run {remedy}", folder.display());
    Ok(())
}

fn read_files(folder: &Path) -> Outcome<BTreeMap<PathBuf, String>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        files.insert(entry.file_name().into(), fs::read_to_string(entry.path())?);
    }
    Ok(files)
}

/// The descriptors without `deprecated` options: Rust attributes for them would only make noise in
/// the generated code (the JSON writer reads the originals).
fn without_deprecation(mut set: FileDescriptorSet) -> FileDescriptorSet {
    fn clear(message: &mut DescriptorProto) {
        for field in &mut message.field {
            if let Some(options) = &mut field.options {
                options.deprecated = None;
            }
        }
        message.nested_type.iter_mut().for_each(clear);
    }
    set.file.iter_mut().flat_map(|file| &mut file.message_type).for_each(clear);
    set
}
