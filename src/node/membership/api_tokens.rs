//! Manages the tokens that a node's APIs accept: cluster tokens, which are recorded in the registry, and the node's own
//! token.
//!
//! On its first start, a node writes an admin token for the host's administrators to `<data>/api-token`. Only this node
//! accepts that token. For all other tokens, the registry stores digests.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use mesita_api::ApiError;
use mesita_api::access::{ADMIN, Permissions};
use mesita_api::http_names::OWN_TOKEN;
use mesita_api::interfaces::cluster::{ApiTokenRequest, ApiTokenStatus, CreatedToken};
use mesita_base::clock::{SystemClock, sleep_until};
use mesita_base::spawn::{Fatal, Shutdown};
use mesita_base::time::Clock as _;
use mesita_definitions::ids;
use mesita_messages::previews::{previewed_by, project_name};
use mesita_os::files;
use mesita_registry::core::{
    AccessChange, ApiToken, Change, KNOWS_API_TOKENS, RECORDS_PROJECTS, State, check_token_name,
};
use mesita_registry::run::Registry;
use mesita_server::{Caller, TokenCheck};
use mesita_state::{ProjectAccess, project_group};
use mesita_transport::{Digest, api_token, digests_match, secret_digest};
use tokio::sync::watch;

use super::MembershipError;

/// The folder of the secrets that the ingress keeps.
const INGRESS_SECRETS: &str = "ingress";

/// Separates the name of a preview token from the project that it acts on. Token names cannot contain it.
const PREVIEW_SEPARATOR: char = '/';

/// Minimal length in letters of a token that an operator wrote into the file. Shorter ones could be guessed.
const MIN_TOKEN_LETTERS: usize = 32;

/// Checks the tokens of API requests.
pub(crate) struct ApiTokens {
    file: PathBuf,
    own: Digest,
    source: TokenSource,
    /// See [`TokenCheck::changes`].
    changes: watch::Sender<()>,
}

/// Where the node learns which tokens the cluster accepts.
pub(crate) enum TokenSource {
    /// The node is a master: in its registry.
    Registry(Registry, Arc<SystemClock>),
    /// The node has only agents: the masters say whether tokens are required. The node accepts only its own token.
    Elsewhere(Arc<TokenRequirement>),
}

/// Whether the masters ask for tokens. It holds until one of them denies it, and for good once one has confirmed it: a cluster
/// never stops asking, so a later denial is a late answer or that of a master that lags.
#[derive(Default)]
pub(crate) struct TokenRequirement(AtomicU8);

impl TokenRequirement {
    const DENIED: u8 = 1;
    const CONFIRMED: u8 = 2;

    pub(super) fn note(&self, is_required: bool) {
        self.0.fetch_max(if is_required { Self::CONFIRMED } else { Self::DENIED }, Ordering::Relaxed);
    }

    pub(super) fn holds(&self) -> bool {
        self.0.load(Ordering::Relaxed) != Self::DENIED
    }
}

impl ApiTokens {
    /// Reads the node's own token, or creates it at the first start. Blocks.
    pub(crate) fn open(data_dir: &Path, source: TokenSource) -> Result<Self, MembershipError> {
        let file = data_dir.join(OWN_TOKEN);
        let own = own_token(data_dir, &file)
            .map_err(|source| MembershipError::DataDir { path: file.clone(), source })?;
        Ok(Self { file, own: secret_digest(&own), source, changes: watch::channel(()).0 })
    }

    /// Reports to [`TokenCheck::changes`] until the shutdown. A node that has only agents has nothing to report, because
    /// it accepts only its own token.
    pub(crate) async fn watch(self: Arc<Self>, mut shutdown: Shutdown) -> Result<(), Fatal> {
        let TokenSource::Registry(registry, clock) = &self.source else { return Ok(()) };
        let (mut applied, mut state) = (registry.watch(), registry.view());
        loop {
            let now = clock.now();
            let expiries = state.api_tokens().filter_map(|(_, token)| token.expires);
            let next = expiries.filter(|expires| *expires > now.wall).min();
            let next = next.map(|expires| clock.instant(now.mono.after(expires.since(now.wall))));
            let has_expired = tokio::select! {
                () = sleep_until(next) => true,
                Ok(()) = applied.changed() => false,
                () = shutdown.requested() => return Ok(()),
            };
            let before = std::mem::replace(&mut state, registry.view());
            if has_expired || !state.has_same_access(&before) {
                self.changes.send_replace(());
            }
        }
    }

    /// The sender of a request that another master authenticated and forwarded. Without a principal, that master required
    /// no token.
    pub(super) fn forwarded(&self, principal: Option<&str>) -> Caller {
        match principal {
            None if !self.is_required() => Caller::anybody(),
            None => Caller::nobody(),
            Some(ADMIN) => self.caller(ADMIN, Permissions::Admin),
            Some(principal) => {
                let (name, preview) = principal.split_once(PREVIEW_SEPARATOR).unwrap_or((principal, ""));
                let caller = self.valid(|known, _| known == name);
                caller.map_or_else(Caller::nobody, |caller| self.for_project(caller, preview))
            }
        }
    }

    /// The caller with the first token of the registry that fits and has not expired.
    fn valid(&self, fits: impl Fn(&str, &ApiToken) -> bool) -> Option<Caller> {
        let TokenSource::Registry(registry, clock) = &self.source else { return None };
        let (state, now) = (registry.view(), clock.now().wall);
        let mut found = state.api_tokens().filter(|(name, token)| token.is_valid(now) && fits(name, token));
        found.next().map(|(name, token)| self.caller(name, token.permissions.clone()))
    }

    fn caller(&self, name: &str, permissions: Permissions) -> Caller {
        let view = match &self.source {
            TokenSource::Registry(registry, _) => Some(registry.view()),
            TokenSource::Elsewhere(_) => None,
        };
        let state = view.as_ref().map(|view| view.service());
        let service_framework = state.and_then(|state| state.framework_id()).map(str::to_owned);
        let ownership = permissions
            .project()
            .zip(state)
            .map(|(scope, state)| Arc::new(ProjectAccess::new(scope.0, state)) as _);
        Caller { principal: Some(name.to_owned()), permissions, service_framework, ownership }
    }
}

impl TokenCheck for ApiTokens {
    fn is_required(&self) -> bool {
        match &self.source {
            // Before the first command, or the first snapshot, nothing is known of the cluster.
            TokenSource::Registry(registry, _) => {
                let state = registry.view();
                state.cluster_id().is_empty() || state.requires_api_tokens()
            }
            TokenSource::Elsewhere(requirement) => requirement.holds(),
        }
    }

    fn find(&self, name: Option<&str>, token: &str) -> Option<Caller> {
        let digest = secret_digest(token);
        if digests_match(&digest, &self.own) {
            return name.is_none_or(|name| name == ADMIN).then(|| self.caller(ADMIN, Permissions::Admin));
        }
        let is_named = |known: &str| name.is_none_or(|name| name == known);
        self.valid(|known, token| digests_match(&digest, &token.digest) && is_named(known))
    }

    fn for_project(&self, caller: Caller, project: &str) -> Caller {
        let of = caller.permissions.project().and_then(|scope| previewed_by(scope.0));
        let (Some(of), Some(name), TokenSource::Registry(registry, _)) =
            (of, &caller.principal, &self.source)
        else {
            return caller;
        };
        if !project.starts_with(&project_name(of, "")) {
            return caller;
        }
        let principal = format!("{name}{PREVIEW_SEPARATOR}{project}");
        if registry.view().service().previews().get(project).is_some_and(|preview| preview.of == of) {
            return self.caller(&principal, Permissions::Project(project.to_owned()));
        }
        // This master may not have applied the creation of the preview yet. The leader decides from the principal.
        Caller { principal: Some(principal), ..caller }
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    fn own_file(&self) -> &Path {
        &self.file
    }
}

fn own_token(directory: &Path, file: &Path) -> io::Result<String> {
    match std::fs::read_to_string(file) {
        Ok(text) if text.trim().len() >= MIN_TOKEN_LETTERS => {
            // An operator may have written the file, readable by all.
            std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o600))?;
            return Ok(text.trim().to_owned());
        }
        Ok(_) => {
            return Err(io::Error::other(format!(
                "the token in the file is shorter than {MIN_TOKEN_LETTERS} characters; remove the file so \
                 that the node generates a new one"
            )));
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Err(_) => {}
    }
    let token = api_token().map_err(io::Error::other)?;
    files::write_owned(directory, OWN_TOKEN, format!("{token}\n").as_bytes())?;
    Ok(token)
}

/// Warns at the start of a master if its APIs require no token.
pub(crate) fn warn_if_open(state: &State) {
    if let Some(warning) = open_warning(state) {
        tracing::warn!("{warning}");
    }
}

/// The warning about a `mesita node` cluster whose APIs require no token; None for all other clusters.
pub(super) fn open_warning(state: &State) -> Option<String> {
    (state.authority().is_some() && !state.requires_api_tokens()).then(|| {
        "API authentication is disabled: any user on a master's host, and any container on its network, \
         can run tasks as root. Create tokens for your clients (see `mesita cluster token create --help`), \
         then run `mesita cluster auth enable`"
            .to_owned()
    })
}

/// Creates a token and the change that records its digest. The token itself is stored nowhere.
pub(super) fn create(
    request: ApiTokenRequest,
    state: &State,
    clock: &SystemClock,
) -> Result<(Change, CreatedToken), ApiError> {
    check_version(state)?;
    check_token_name(&request.name).map_err(|error| ApiError::Invalid(error.to_string()))?;
    let roles: std::collections::BTreeSet<String> = request.roles.into_iter().collect();
    let invalid = |problem: &str| Err(ApiError::Invalid(problem.to_owned()));
    let permissions = match (request.project, request.admin, request.reads, roles.is_empty()) {
        (Some(project), false, false, true) => of_project(project, state)?,
        (Some(_), ..) => return invalid("a project token cannot have other permissions"),
        (None, true, false, true) => Permissions::Admin,
        (None, false, false, true) => {
            return invalid("specify the token's permissions: admin, reads, roles or project");
        }
        (None, true, ..) => return invalid("an admin token cannot be combined with other permissions"),
        (None, false, reads, _) => Permissions::Limited { reads, roles },
    };
    let secret = api_token().map_err(|error| ApiError::Internal(error.to_string()))?;
    let now = clock.now().wall;
    let expires =
        request.expires_in_seconds.map(|seconds| now.after(std::time::Duration::from_secs(seconds)));
    let token = ApiToken { digest: secret_digest(&secret).to_vec(), permissions, expires };
    let change = Change::Access(AccessChange::PutToken { name: request.name, token });
    Ok((change, CreatedToken { token: secret }))
}

fn of_project(name: String, state: &State) -> Result<Permissions, ApiError> {
    if state.version() < RECORDS_PROJECTS {
        return Err(ApiError::Conflict(
            "not all masters support projects yet; upgrade all masters first".to_owned(),
        ));
    }
    if let Some(of) = previewed_by(&name) {
        if state.service().previews().policy(of).is_none() {
            return Err(ApiError::Conflict(format!(
                "{of} has no preview policy; first run `mesita preview policy -p {of} --domain DOMAIN`"
            )));
        }
        return Ok(Permissions::Project(name));
    }
    if name.contains('.') || !ids::is_label(&project_group(&name)[1..]) {
        return Err(ApiError::Invalid(format!(
            "{name:?} is not a valid project name; use lowercase letters, digits, dashes and underscores"
        )));
    }
    if name == INGRESS_SECRETS {
        return Err(ApiError::Invalid(format!(
            "a token for project {name:?} would have access to the cluster's certificates, which are \
             stored as secrets under {name}/; rename the project"
        )));
    }
    Ok(Permissions::Project(name))
}

/// The tokens that have not expired.
pub(super) fn list(state: &State, clock: &SystemClock) -> Vec<ApiTokenStatus> {
    let now = clock.now().wall;
    let valid = state.api_tokens().filter(|(_, token)| token.is_valid(now));
    valid
        .map(|(name, token)| {
            let (admin, reads, roles) = match &token.permissions {
                Permissions::Admin => (true, false, Vec::new()),
                Permissions::Limited { reads, roles } => (false, *reads, roles.iter().cloned().collect()),
                Permissions::Project(_) => (false, false, Vec::new()),
            };
            let expires = token.expires.map(|expires| expires.to_string());
            let project = token.permissions.project().map(|scope| scope.0.to_owned());
            ApiTokenStatus { name: name.to_owned(), admin, reads, roles, project, expires }
        })
        .collect()
}

/// Refuses token operations while a master runs a version that does not know them.
pub(super) fn check_version(state: &State) -> Result<(), ApiError> {
    if state.version() >= KNOWS_API_TOKENS {
        return Ok(());
    }
    let older = state.masters().filter(|(_, master)| master.max_command_version < KNOWS_API_TOKENS);
    let older: Vec<String> = older.map(|(id, master)| format!("{id} ({})", master.version)).collect();
    Err(ApiError::Conflict(format!(
        "not all masters support API tokens yet; upgrade {}, then try again",
        if older.is_empty() { "all of them".to_owned() } else { older.join(", ") }
    )))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mesita_base::spawn::BackgroundJobs;
    use mesita_registry::run::RegistryConfig;
    use mesita_storage::MemoryStore;

    use super::*;

    fn elsewhere(directory: &Path, is_required: bool) -> Result<ApiTokens, MembershipError> {
        let requirement = Arc::new(TokenRequirement::default());
        requirement.note(is_required);
        ApiTokens::open(directory, TokenSource::Elsewhere(requirement))
    }

    #[test]
    fn a_late_answer_does_not_open_the_api_of_an_agent_again() {
        let requirement = TokenRequirement::default();
        assert!(requirement.holds(), "before the first answer");
        for (answer, holds) in [(false, false), (true, true), (false, true)] {
            requirement.note(answer);
            assert_eq!(requirement.holds(), holds);
        }
    }

    #[test]
    fn the_own_token_is_private_and_works_on_one_node_only() {
        let folder = tempfile::tempdir().expect("a directory");
        let tokens = elsewhere(folder.path(), true).expect("made");
        let file = folder.path().join(OWN_TOKEN);
        assert_eq!(std::fs::metadata(&file).expect("there").permissions().mode() & 0o777, 0o600);
        let text = std::fs::read_to_string(&file).expect("readable");
        for name in [None, Some(ADMIN)] {
            let caller = tokens.find(name, text.trim()).expect("its own");
            assert_eq!((caller.principal.as_deref(), caller.permissions), (Some(ADMIN), Permissions::Admin));
        }
        assert!(tokens.find(Some("ci"), text.trim()).is_none() && tokens.find(None, "").is_none());
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).expect("set");
        let again = elsewhere(folder.path(), true).expect("the same");
        assert!(again.find(None, text.trim()).is_some(), "it outlives a restart");
        assert_eq!(std::fs::metadata(&file).expect("there").permissions().mode() & 0o777, 0o600);
        let other = tempfile::tempdir().expect("a directory");
        assert!(elsewhere(other.path(), true).expect("made").find(None, text.trim()).is_none());
        std::fs::write(&file, "short").expect("written");
        assert!(elsewhere(folder.path(), true).is_err(), "it could be guessed");
    }

    #[test]
    fn what_is_forwarded_without_a_principal_may_do_nothing_where_tokens_are_required() {
        let folder = tempfile::tempdir().expect("a directory");
        let tokens = elsewhere(folder.path(), true).expect("made");
        assert_eq!(tokens.forwarded(None).permissions, Permissions::NONE);
        assert_eq!(tokens.forwarded(Some("revoked")).permissions, Permissions::NONE);
        assert_eq!(tokens.forwarded(Some(ADMIN)).permissions, Permissions::Admin);
        assert_eq!(
            elsewhere(folder.path(), false).expect("made").forwarded(None).permissions,
            Permissions::Admin
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_expiry_of_a_token_is_reported() {
        let (folder, clock) = (tempfile::tempdir().expect("a directory"), Arc::new(SystemClock::new()));
        let (mut jobs, _failures) = BackgroundJobs::new();
        let (store, config) = (Arc::new(MemoryStore::default()), RegistryConfig::alone("c1".to_owned()));
        let registry = Registry::start(&mut jobs, store, config, None, Arc::clone(&clock)).await;
        let registry = registry.expect("started");
        let source = TokenSource::Registry(registry.clone(), Arc::clone(&clock));
        let tokens = Arc::new(ApiTokens::open(folder.path(), source).expect("made"));
        jobs.spawn("api tokens", Arc::clone(&tokens).watch(jobs.shutdown()));
        let (now, digest) = (clock.now().wall, secret_digest("secret").to_vec());
        let expires = Some(now.after(Duration::from_millis(100)));
        let token = ApiToken { digest, permissions: Permissions::Admin, expires };
        let change = Change::Access(AccessChange::PutToken { name: "ci".to_owned(), token });
        let mut changes = tokens.changes();
        registry.record(change, now).await.expect("recorded");
        let expiry = async {
            while tokens.find(None, "secret").is_some() {
                changes.changed().await.expect("the tokens are watched");
            }
        };
        tokio::time::timeout(Duration::from_secs(30), expiry).await.expect("a report");
    }
}
