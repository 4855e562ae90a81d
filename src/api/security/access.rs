//! Permissions of API callers. This module handles only authorization; the server authenticates the caller.

use std::collections::BTreeSet;

use crate::http_names::{
    AGENTS_PATH, ARCHIVES_PATH, CLUSTER_PATH, CONDITIONS_PATH, EVENTS_PATH, PREVIEWS_PATH, SESSIONS_PATH,
};
use crate::project_scope::ProjectScope;
use crate::secrets::SECRETS_PATH;
use crate::{jobs, projects, v1};

/// How a caller of an agent's executor API is authenticated.
#[derive(Clone, PartialEq, Eq)]
pub enum ExecutorCaller {
    /// The caller may use all of the agent's APIs.
    Admin,
    /// The caller sent this token, which must match the executor's token.
    Token(String),
}

/// Omits the token.
impl std::fmt::Debug for ExecutorCaller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Admin => "Admin",
            Self::Token(_) => "Token(***)",
        })
    }
}

/// The principal of a node's own admin token. No other token can use it.
pub const ADMIN: &str = "admin";

/// The principal of a caller in a container that changes services without a token. No token can use it.
pub const CONTAINER_CALLER: &str = "(container)";

/// The calls of the operator APIs that the token of a project may make at a master.
const CALLS_OF_PROJECTS: [&str; 5] = ["GET_AGENTS", "GET_HEALTH", "GET_TASKS", "LIST_FILES", "READ_FILE"];

/// The actions that a caller may perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Permissions {
    /// The caller may do everything.
    Admin,
    /// The caller may do only what the fields allow.
    Limited {
        /// Whether the caller may read services, tasks, the state and sandbox files.
        reads: bool,
        /// The roles in which the caller may run frameworks.
        roles: BTreeSet<String>,
    },
    /// The caller may deploy, operate and read the compose project with this name. Each API that is available to such a
    /// caller checks the objects that a request refers to ([`Permissions::project`]).
    Project(String),
}

impl Permissions {
    /// The permissions of an unknown caller.
    pub const NONE: Self = Self::Limited { reads: false, roles: BTreeSet::new() };

    /// The permissions of a read-only caller.
    pub const READER: Self = Self::Limited { reads: true, roles: BTreeSet::new() };

    /// Returns the project that the caller is limited to, if any.
    #[must_use]
    pub fn project(&self) -> Option<ProjectScope<'_>> {
        match self {
            Self::Project(name) => Some(ProjectScope(name)),
            Self::Admin | Self::Limited { .. } => None,
        }
    }

    /// Checks whether a request may access the given path. If the body contains a call, the server must also use
    /// [`Permissions::check_call`] or [`Permissions::check_roles`].
    ///
    /// # Errors
    /// Returns a message that describes the missing permission.
    pub fn check_path(&self, method: &str, path: &str) -> Result<(), String> {
        let (reads, roles) = match self {
            Self::Admin => return Ok(()),
            Self::Limited { reads, roles } => (reads, roles),
            Self::Project(name) => return check_path_of_project(ProjectScope(name), method, path),
        };
        let api = path.strip_prefix("/master").unwrap_or(path);
        if is_open_to_all(path) {
            return Ok(());
        }
        if is_below(api, "/api/v1/scheduler") {
            return if roles.is_empty() {
                Err(missing("frameworks", "a token created with --role ROLE"))
            } else {
                Ok(())
            };
        }
        // Every framework needs these paths to find the leader.
        if is_below(api, "/redirect") || is_below(api, "/version") {
            return if *reads || !roles.is_empty() { Ok(()) } else { Err(missing("this", "a token")) };
        }
        let has_secrets = path.starts_with("/mesita/v1/cluster/") || path.starts_with(SECRETS_PATH);
        let is_read = ["GET", "HEAD"].contains(&method) && !has_secrets;
        let is_call = method == "POST"
            && (is_below(api, "/api/v1")
                || is_below(path, "/slave(1)/api/v1")
                || (path.starts_with("/mesita/v1/agents/") && path.ends_with("/api/v1")));
        match (is_read || is_call, reads) {
            (true, true) => Ok(()),
            (true, false) => Err(missing("reading", "a token created with --read")),
            (false, _) => Err(needs_admin("this")),
        }
    }

    /// Checks whether the caller may make an operator API call of the given type.
    ///
    /// # Errors
    /// Returns a message that describes the missing permission.
    pub fn check_call(&self, name: &str) -> Result<(), String> {
        let reads = match self {
            Self::Admin => return Ok(()),
            Self::Limited { reads, .. } => reads,
            Self::Project(_) if CALLS_OF_PROJECTS.contains(&name) => return Ok(()),
            Self::Project(project) => return Err(ProjectScope(project).refusal(name)),
        };
        let is_read = name.starts_with("GET_") || ["LIST_FILES", "READ_FILE", "SUBSCRIBE"].contains(&name);
        match (is_read, reads) {
            (true, true) => Ok(()),
            (true, false) => Err(missing("reading", "a token created with --read")),
            (false, _) => Err(needs_admin(name)),
        }
    }

    /// Checks whether the caller may run a framework with the given roles.
    ///
    /// # Errors
    /// Returns a message that describes the missing permission.
    pub fn check_roles<'a>(&self, mut asked: impl Iterator<Item = &'a str>) -> Result<(), String> {
        let roles = match self {
            Self::Admin => return Ok(()),
            Self::Limited { roles, .. } => roles,
            Self::Project(name) => return Err(ProjectScope(name).refusal("the scheduler API")),
        };
        match asked.find(|role| !roles.contains(*role)) {
            None if !roles.is_empty() => Ok(()),
            None => Err(missing("frameworks", "a token created with --role ROLE")),
            Some(role) => {
                let own: Vec<&str> = roles.iter().map(String::as_str).collect();
                Err(format!(
                    "the token allows frameworks only in the role(s) {}, not in {role}",
                    own.join(", ")
                ))
            }
        }
    }
}

/// Checks that a path leads to an API that limits the token of a project to that project, or that shows nothing of others.
fn check_path_of_project(scope: ProjectScope<'_>, method: &str, path: &str) -> Result<(), String> {
    let below_agents = path.strip_prefix(AGENTS_PATH).map(|below| below.split('/').collect::<Vec<_>>());
    let is_allowed = match (method, below_agents.as_deref()) {
        ("POST", Some(["", _, "api", "v1"])) => true,
        ("DELETE", Some(["", _, "volumes", name])) => scope.may_name_resource(name),
        _ if is_below(path, "/v2") => !is_below(path, "/v2/events") && !is_below(path, "/v2/metrics"),
        _ if is_below(path, ARCHIVES_PATH) => method != "DELETE",
        _ if [SECRETS_PATH, projects::PATH, jobs::PATH, PREVIEWS_PATH]
            .iter()
            .any(|api| is_below(path, api)) =>
        {
            true
        }
        ("POST", _) if ["/api/v1", SESSIONS_PATH].contains(&path) => true,
        _ => {
            is_open_to_all(path)
                || method == "GET" && ["/version", CLUSTER_PATH, CONDITIONS_PATH, EVENTS_PATH].contains(&path)
        }
    };
    if is_allowed { Ok(()) } else { Err(scope.refusal(path)) }
}

/// Returns `true` if the path requires no authentication: health checks for load balancers, the web UI's files, and its
/// login endpoint, which takes a one-time code instead of a token. None of them reveals anything about the cluster.
#[must_use]
pub fn is_open_to_all(path: &str) -> bool {
    let path = path.strip_suffix('/').unwrap_or(path);
    ["", "/ping", "/health", "/master/health", "/slave(1)/health", "/ui", "/ui/sessions"].contains(&path)
        || path.starts_with("/ui/assets/")
}

/// Returns `true` if the path belongs to an agent's executor API. Executors have their own tokens, which only their
/// agent can verify, so that API's handler authenticates them itself.
#[must_use]
pub fn is_executor_api(path: &str) -> bool {
    is_below(path, "/api/v1/executor") || is_below(path, "/slave(1)/api/v1/executor")
}

/// Returns `true` if the path belongs to the Mesos scheduler, executor or operator API.
#[must_use]
pub fn is_mesos_api(path: &str) -> bool {
    let path = path.strip_prefix("/master").or_else(|| path.strip_prefix("/slave(1)")).unwrap_or(path);
    is_below(path, "/api/v1")
}

/// Returns the roles that a framework requests. As in Mesos, `role` applies only to frameworks without the MULTI_ROLE
/// capability.
pub fn roles_of(info: &v1::FrameworkInfo) -> impl Iterator<Item = &str> {
    let single = info.role.as_deref().or_else(|| info.roles.is_empty().then_some("*"));
    info.roles.iter().map(String::as_str).chain(single)
}

/// Returns `true` if `path` is `name` or is under it.
#[must_use]
pub fn is_below(path: &str, name: &str) -> bool {
    path.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn missing(what: &str, remedy: &str) -> String {
    format!("the token does not allow {what}; use {remedy} (see `mesita cluster token create --help`)")
}

fn needs_admin(what: &str) -> String {
    format!("{what} needs an admin token")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limited(reads: bool, roles: &[&str]) -> Permissions {
        Permissions::Limited { reads, roles: roles.iter().map(|role| (*role).to_owned()).collect() }
    }

    #[test]
    fn a_token_for_reading_changes_nothing() {
        let reader = limited(true, &[]);
        for path in ["/v2/apps", "/state", "/master/state", "/files/read", "/mesita/v1/cluster", "/version"] {
            assert_eq!(reader.check_path("GET", path), Ok(()), "{path}");
        }
        for path in ["/api/v1", "/master/api/v1", "/slave(1)/api/v1", "/mesita/v1/agents/a/api/v1"] {
            assert_eq!(reader.check_path("POST", path), Ok(()), "{path}: the call in it is looked at");
        }
        for (method, path) in [
            ("POST", "/v2/apps"),
            ("DELETE", "/v2/apps/x"),
            ("POST", "/api/v1/scheduler"),
            ("POST", "/master/api/v1/scheduler/x"),
            ("GET", "/mesita/v1/cluster/snapshot"),
            ("GET", "/secrets/v1/secret/default/db/password"),
            ("POST", "/mesita/v1/cluster/join-tokens"),
            ("POST", "/state"),
        ] {
            assert!(reader.check_path(method, path).is_err(), "{method} {path}");
        }
        for call in ["GET_STATE", "READ_FILE", "LIST_FILES", "SUBSCRIBE"] {
            assert_eq!(reader.check_call(call), Ok(()), "{call}");
        }
        for call in ["TEARDOWN", "MARK_AGENT_GONE", "LAUNCH_CONTAINER", "SET_QUOTA", "UNKNOWN"] {
            assert!(reader.check_call(call).expect_err(call).contains("admin token"), "{call}");
        }
    }

    #[test]
    fn a_token_for_a_role_runs_frameworks_of_that_role_only() {
        let of_batch = limited(false, &["batch"]);
        assert_eq!(of_batch.check_path("POST", "/api/v1/scheduler"), Ok(()));
        assert_eq!(of_batch.check_path("GET", "/master/redirect"), Ok(()));
        for (method, path) in
            [("GET", "/v2/apps"), ("POST", "/v2/apps"), ("POST", "/api/v1"), ("GET", "/state")]
        {
            assert!(of_batch.check_path(method, path).is_err(), "{method} {path}");
        }
        assert_eq!(of_batch.check_roles(["batch"].into_iter()), Ok(()));
        assert!(
            of_batch.check_roles(["batch", "web"].into_iter()).expect_err("another role").contains("web")
        );
        let info = v1::FrameworkInfo::default();
        assert!(of_batch.check_roles(roles_of(&info)).is_err(), "without a role it is of *");
        assert!(limited(true, &[]).check_roles(std::iter::empty()).is_err());
    }

    #[test]
    fn a_token_for_a_project_reaches_only_the_apis_that_know_projects() {
        let shop = Permissions::Project("shop".to_owned());
        for (method, path, is_allowed) in [
            ("PUT", "/mesita/v1/projects/shop", true),
            ("DELETE", "/mesita/v1/agents/a/volumes/shop_data", true),
            ("DELETE", "/mesita/v1/agents/a/volumes/blog_data", false),
            ("DELETE", "/mesita/v1/archives/images", false),
            ("GET", "/v2/events", false),
            ("GET", "/state", false),
            ("GET", "/files/read", false),
            ("GET", "/ui/events", false),
            ("POST", "/api/v1/scheduler", false),
            ("POST", "/mesita/v1/cluster/api-tokens", false),
            ("GET", "/mesita/v1/cluster/snapshot", false),
        ] {
            assert_eq!(shop.check_path(method, path).is_ok(), is_allowed, "{method} {path}");
        }
        assert!(shop.check_call("GET_STATE").is_err() && shop.check_roles(["*"].into_iter()).is_err());
    }

    #[test]
    fn unknown_callers_may_only_check_health_and_admins_may_do_everything() {
        for path in ["/ping", "/health", "/health/", "/master/health", "/", "/ui/assets/main.js"] {
            assert_eq!(Permissions::NONE.check_path("GET", path), Ok(()), "{path}");
        }
        for path in ["/version", "/state", "/health/x", "/v2/apps", "/anything", "/ui/events"] {
            assert!(Permissions::NONE.check_path("GET", path).is_err(), "{path}");
        }
        assert_eq!(Permissions::Admin.check_path("POST", "/v2/apps"), Ok(()));
        assert_eq!(Permissions::Admin.check_call("TEARDOWN"), Ok(()));
    }

    #[test]
    fn paths_of_the_mesos_apis() {
        for path in ["/api/v1", "/api/v1/scheduler", "/master/api/v1", "/slave(1)/api/v1/executor"] {
            assert!(is_mesos_api(path), "{path}");
        }
        for path in ["/", "/v2/apps", "/api/v10", "/state", "/master/state"] {
            assert!(!is_mesos_api(path), "{path}");
        }
    }
}
