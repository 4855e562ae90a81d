//! Validates requests about previews, and turns them into changes.

use mesita_api::ApiError;
use mesita_api::access::Permissions;
use mesita_api::ingress::labels;
use mesita_api::transfers::{Phase, Purpose};
use mesita_controllers::Records;
use mesita_definitions::ids;
use mesita_messages::previews::{
    MAX_NAME_BYTES, MAX_PREVIEWS, MAX_TTL, OpenPreview, Preview, PreviewPolicy, PreviewRequest, Seed,
    SeedRequest, is_valid_name, previewed_by, project_name,
};
use mesita_state::{PreviewChange, ProjectAccess, State, project_group};

/// Maximum number of hostnames in the record of a preview.
const MAX_HOSTS: usize = 100;

/// Who sends a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    Admin,
    /// A token that the project's policy limits.
    Limited,
}

impl Caller {
    pub(super) fn of(
        permissions: &Permissions,
        of: &str,
        request: &PreviewRequest,
    ) -> Result<Self, ApiError> {
        let is_list = *request == PreviewRequest::List;
        let problem = match permissions {
            Permissions::Admin => return Ok(Self::Admin),
            _ if matches!(request, PreviewRequest::SetPolicy(_)) => {
                "changing the preview policy needs an admin token".to_owned()
            }
            Permissions::Project(scope) if previewed_by(scope) == Some(of) => return Ok(Self::Limited),
            Permissions::Project(project) if is_list && project == of => return Ok(Self::Limited),
            Permissions::Limited { reads: true, .. } if is_list => return Ok(Self::Limited),
            _ => format!(
                "the token does not cover the previews of {of}; use one from `mesita cluster token create \
                 NAME --previews {of}`"
            ),
        };
        Err(ApiError::Forbidden(problem))
    }

    /// The policy that limits the caller.
    fn policy<'a>(self, of: &str, state: &'a State) -> Result<Option<&'a PreviewPolicy>, ApiError> {
        match (self, state.previews().policy(of)) {
            (Self::Admin, _) => Ok(None),
            (Self::Limited, Some(policy)) => Ok(Some(policy)),
            (Self::Limited, None) => Err(ApiError::Forbidden(format!(
                "{of} has no preview policy; an admin must run `mesita preview policy -p {of} --domain DOMAIN`"
            ))),
        }
    }
}

pub(super) fn find<'a>(of: &str, name: &str, state: &'a State) -> Option<&'a Preview> {
    state.previews().get(&project_name(of, name)).filter(|preview| preview.of == of)
}

pub(super) fn set_policy(of: &str, mut policy: PreviewPolicy) -> Result<PreviewChange, ApiError> {
    check_project(of)?;
    let domain = labels::host(&policy.domain).ok().filter(|domain| !domain.starts_with('*'));
    let Some(domain) = domain else {
        let problem =
            format!("{:?} is not a valid domain; use a name such as preview.example.com", policy.domain);
        return Err(ApiError::Invalid(problem));
    };
    policy.domain = domain;
    if policy.max_previews > MAX_PREVIEWS {
        return Err(ApiError::Invalid(format!(
            "the maximum number of previews can be at most {MAX_PREVIEWS}"
        )));
    }
    if policy.milli_cpus.iter().chain(&policy.memory_mib).any(|limit| *limit < 0) {
        return Err(ApiError::Invalid("a quota cannot be negative".to_owned()));
    }
    Ok(PreviewChange::SetPolicy { of: of.to_owned(), policy })
}

fn check_project(project: &str) -> Result<(), ApiError> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    if project.bytes().all(is_allowed) && ids::is_label(&project_group(project)[1..]) {
        return Ok(());
    }
    Err(ApiError::Invalid(format!(
        "{project:?} is not a valid project name; use up to 63 lowercase letters, digits, dashes and underscores"
    )))
}

pub(super) fn open(
    of: &str,
    name: &str,
    request: OpenPreview,
    caller: Caller,
    state: &State,
    now_ms: i64,
) -> Result<PreviewChange, ApiError> {
    let project = project_name(of, name);
    if !is_valid_name(name) {
        return Err(ApiError::Invalid(format!(
            "{name:?} is not a valid preview name; use up to {MAX_NAME_BYTES} lowercase letters, digits and dashes"
        )));
    }
    check_project(of).and_then(|()| check_project(&project))?;
    let ttl = i64::try_from(request.ttl_seconds)
        .ok()
        .filter(|_| (1..=MAX_TTL.as_secs()).contains(&request.ttl_seconds));
    let ttl =
        ttl.ok_or_else(|| ApiError::Invalid("the time to live must be from 1 second to 90 days".to_owned()))?;
    let policy = caller.policy(of, state)?;
    check_hosts(name, &request.hosts, policy)?;
    check_hosts_are_free(&project, &request.hosts, state)?;
    let max_previews = policy.map_or(MAX_PREVIEWS, |policy| policy.max_previews);
    let known = find(of, name, state);
    match known {
        Some(known) if known.is_removing => {
            return Err(ApiError::Conflict(format!(
                "the preview {name} is being removed; try again when it is gone"
            )));
        }
        Some(_) => {}
        None => check_room(of, &project, max_previews, state)?,
    }
    let records = Records::of(state);
    for seed in
        request.seeds.iter().filter(|seed| known.is_none_or(|known| !known.seeded.contains(&seed.volume)))
    {
        source_backup(of, seed, policy, state, &records)?;
    }
    let preview = Preview {
        of: of.to_owned(),
        name: name.to_owned(),
        hosts: request.hosts,
        created_ms: now_ms,
        expires_ms: now_ms + ttl * 1000,
        ..Preview::default()
    };
    Ok(PreviewChange::Open { preview, max_previews })
}

fn check_hosts(name: &str, hosts: &[String], policy: Option<&PreviewPolicy>) -> Result<(), ApiError> {
    if hosts.len() > MAX_HOSTS {
        return Err(ApiError::Invalid(format!("a preview can have at most {MAX_HOSTS} hostnames")));
    }
    for host in hosts {
        labels::host(host).map_err(|problem| ApiError::Invalid(problem.to_string()))?;
        if let Some(policy) = policy.filter(|policy| !policy.allows_host(name, host)) {
            return Err(ApiError::Forbidden(format!(
                "this token cannot use the host {host}; set x-mesita.preview.domain to {}",
                policy.domain
            )));
        }
    }
    Ok(())
}

/// The names `feat` and `feat-api` can lead to the same host, as can one name in two projects with the same domain.
fn check_hosts_are_free(project: &str, hosts: &[String], state: &State) -> Result<(), ApiError> {
    for other in state.previews().iter().filter(|other| other.project() != project) {
        if let Some(host) = hosts.iter().find(|host| other.hosts.contains(host)) {
            return Err(ApiError::Conflict(format!(
                "the host {host} already belongs to the preview {}; choose another name, and give each project \
                 its own preview domain",
                other.name
            )));
        }
    }
    Ok(())
}

fn check_room(of: &str, project: &str, max_previews: u32, state: &State) -> Result<(), ApiError> {
    if state.is_other_project(project) || state.previews().get(project).is_some() {
        return Err(ApiError::Conflict(format!("another project is named {project}; choose another name")));
    }
    if state.previews().iter().count() >= MAX_PREVIEWS as usize {
        return Err(ApiError::Conflict(format!(
            "the cluster has {MAX_PREVIEWS} previews; remove some first"
        )));
    }
    if state.previews().of(of).count() >= max_previews as usize {
        return Err(ApiError::Conflict(format!(
            "{of} has reached its limit of {max_previews} previews; remove one with `mesita preview down`, \
             or ask an admin to raise the limit with `mesita preview policy --max`"
        )));
    }
    Ok(())
}

/// The number of the backup that fills a volume.
fn source_backup(
    of: &str,
    seed: &Seed,
    policy: Option<&PreviewPolicy>,
    state: &State,
    records: &Records,
) -> Result<u64, ApiError> {
    let source = &seed.source;
    if policy.is_some_and(|policy| !policy.allows_seed) {
        return Err(ApiError::Forbidden(format!(
            "this token cannot seed previews from backups; add --no-seed, or ask an admin to run `mesita \
             preview policy -p {of} --allow-seed true`"
        )));
    }
    let access = ProjectAccess::new(of, state);
    let backup = records.latest_backup(source).filter(|_| policy.is_none() || access.owns_volume(source));
    let Some(backup) = backup else {
        return Err(ApiError::Conflict(format!(
            "{of} has no backup of the volume {source}; run `mesita volume backup {source}`, or add --no-seed"
        )));
    };
    // The name of the target selects which of a backup's volumes is restored.
    match backup.volumes.iter().find(|name| policy.is_some() && !access.owns_volume(name)) {
        Some(_) => Err(ApiError::Forbidden(format!(
            "the latest backup of {source} also has a volume of another project, so only an admin can seed from it"
        ))),
        None => Ok(backup.number),
    }
}

/// What a request to seed a volume leads to.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SeedStep {
    /// The volume has been seeded, or its restore is in progress.
    None,
    Restore {
        backup: u64,
    },
    /// The restore has succeeded.
    Record {
        project: String,
    },
}

pub(super) fn seed(
    of: &str,
    name: &str,
    request: &SeedRequest,
    caller: Caller,
    state: &State,
) -> Result<SeedStep, ApiError> {
    let Some(preview) = find(of, name, state).filter(|preview| !preview.is_removing) else {
        return Err(ApiError::NotFound(format!("{of} has no preview named {name}")));
    };
    let (project, volume) = (preview.project(), &request.seed.volume);
    if preview.seeded.contains(volume) {
        return Ok(SeedStep::None);
    }
    // This also applies to admins, so that a mistake in a file cannot overwrite production's data.
    if !ProjectAccess::new(&project, state).owns_volume(volume) {
        return Err(ApiError::Forbidden(format!(
            "no service of the preview {name} has a volume {volume} of its own"
        )));
    }
    let records = Records::of(state);
    let last = records.transfers().rfind(|transfer| {
        matches!(transfer.purpose, Purpose::Restore { .. })
            && transfer.has_volume(volume)
            // An earlier preview may have had the same name.
            && super::millis(transfer.started.0) >= preview.created_ms
    });
    match last {
        Some(transfer) if transfer.phase.is_open() => Ok(SeedStep::None),
        Some(transfer) if transfer.phase == Phase::Done => Ok(SeedStep::Record { project }),
        Some(transfer) if !request.retries => {
            let problem = transfer.problem.as_deref().unwrap_or("the restore was canceled");
            Err(ApiError::Conflict(format!("cannot seed {volume}: {problem}")))
        }
        _ => {
            let backup = source_backup(of, &request.seed, caller.policy(of, state)?, state, &records)?;
            Ok(SeedStep::Restore { backup })
        }
    }
}
