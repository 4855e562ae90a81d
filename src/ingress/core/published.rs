//! How the rules of routes travel from the leader to the nodes.
//!
//! [`IngressState`] is a released type that cannot get new fields, and nodes of earlier versions ignore what they do not
//! know. So a route with rules gets a reference after the id of its app, as in `/shop/web#0`, and the rules are stored
//! among the challenges, under a key that no request can name. An earlier version finds no instances of such an app. It
//! responds with 503, and never falls back to a route with a shorter path.
//!
//! Earlier versions also compare paths without decoding them, so they would send `/%61dmin` to an open route for `/`.
//! If an app has a protected path, its open routes therefore get a reference too.
//!
//! While a release changes a route's rules, the earlier ones are published as *interim* rules, along with the tasks of the
//! new version. They apply unless one of those tasks is ready, so a release that fails does not change the route. Earlier
//! versions ignore interim rules, so such a route has a reference even if its new version has no rules.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::ingress::{IngressState, Route};
use mesita_definitions::route_rules::RouteRules;
use mesita_definitions::routes::RequestedRules;

/// Separates the id of an app from the reference. Ids cannot contain it.
const SEPARATOR: char = '#';
/// The reference of a route whose rules the leader cannot provide.
const CLOSED: &str = "closed";
/// The reference of a route without rules that earlier versions must not serve.
const OPEN: &str = "open";
/// Maximum size of all rules, which each node receives in one message. Routes beyond it are closed.
const MAX_RULES_BYTES: usize = 4 << 20;

/// What a node knows about the rules of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PublishedRules<'a> {
    None,
    /// The route has rules that cannot be applied.
    Closed,
    /// [`RouteRules`] as JSON, with the content of their secret.
    Json(&'a str),
}

/// The id of a route's app, and the route's rules.
pub(crate) fn read<'a>(state: &'a IngressState, route: &'a Route) -> (&'a str, PublishedRules<'a>) {
    let Some((app, reference)) = route.app.split_once(SEPARATOR) else {
        return (&route.app, PublishedRules::None);
    };
    (app, referenced(state, reference))
}

/// The interim rules of a route of this app, if it has any and no task of the new version `is_ready`.
pub(crate) fn read_interim<'a>(
    state: &'a IngressState,
    app: &str,
    route: &Route,
    is_ready: impl Fn(&str) -> bool,
) -> Option<PublishedRules<'a>> {
    let mut lines = state.challenges.get(&interim_key(app, route))?.lines();
    let reference = lines.next()?;
    if lines.any(is_ready) { None } else { Some(referenced(state, reference)) }
}

fn referenced<'a>(state: &'a IngressState, reference: &str) -> PublishedRules<'a> {
    if reference == OPEN {
        return PublishedRules::None;
    }
    state.challenges.get(&key(reference)).map_or(PublishedRules::Closed, |json| PublishedRules::Json(json))
}

/// Its value has the reference in the first line, and a task ID in each further one.
fn interim_key(app: &str, route: &Route) -> String {
    format!("interim rules {app} {}{}", route.host, route.path)
}

/// The path of a request cannot contain a space.
fn key(reference: &str) -> String {
    format!("rules {reference}")
}

/// Why a route is closed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PublishError {
    #[error("the secret {0} is missing or cannot be decrypted; set it with `mesita secret set {0}`")]
    MissingSecret(String),
    #[error("the secret {0} is invalid: {1}")]
    InvalidSecret(String, String),
    #[error("the total size of all rules and password files is limited to 4 MiB")]
    TooLarge,
}

/// Collects the rules of all routes. Routes with equal rules share one entry.
#[derive(Debug, Default)]
pub(crate) struct RulePublisher {
    references: BTreeMap<String, usize>,
    bytes: usize,
    apps_with_protected_path: BTreeSet<String>,
    /// By [`interim_key`].
    interim: BTreeMap<String, String>,
}

impl RulePublisher {
    /// Attaches rules to a route. `secret` returns the value of a secret.
    pub(crate) fn attach(
        &mut self,
        route: &mut Route,
        requested: &RequestedRules,
        secret: &dyn Fn(&str) -> Option<String>,
    ) -> Result<(), PublishError> {
        if requested.rules.restricts_access() {
            self.note_protected(route);
        }
        let reference = with_users(requested, secret).and_then(|rules| self.reference_of(rules.to_json()));
        match &reference {
            Ok(reference) => route.app = format!("{}{SEPARATOR}{reference}", route.app),
            Err(_) => self.close(route),
        }
        reference.map(drop)
    }

    /// Applies `earlier` to a route until one of `new_tasks` is ready. Call this before [`Self::attach`].
    pub(crate) fn attach_interim(
        &mut self,
        route: &Route,
        earlier: Option<&RequestedRules>,
        new_tasks: &[&str],
        secret: &dyn Fn(&str) -> Option<String>,
    ) {
        if earlier.is_some_and(|requested| requested.rules.restricts_access()) {
            self.note_protected(route);
        }
        let reference = match earlier {
            None => OPEN.to_owned(),
            // The route is closed until the release replaces these rules, and their error was reported when they were current.
            Some(requested) => with_users(requested, secret)
                .and_then(|rules| self.reference_of(rules.to_json()))
                .map_or_else(|_| CLOSED.to_owned(), |reference| reference.to_string()),
        };
        let lines = [&[reference.as_str()], new_tasks].concat();
        self.interim.insert(interim_key(&route.app, route), lines.join("\n"));
    }

    /// Makes every node reject the requests of a route.
    pub(crate) fn close(&mut self, route: &mut Route) {
        self.note_protected(route);
        route.app = format!("{}{SEPARATOR}{CLOSED}", route.app);
    }

    fn note_protected(&mut self, route: &Route) {
        if !route.path.is_empty() {
            self.apps_with_protected_path.insert(route.app.clone());
        }
    }

    fn reference_of(&mut self, json: String) -> Result<usize, PublishError> {
        if let Some(reference) = self.references.get(&json) {
            return Ok(*reference);
        }
        if self.bytes + json.len() > MAX_RULES_BYTES {
            return Err(PublishError::TooLarge);
        }
        self.bytes += json.len();
        let reference = self.references.len();
        self.references.insert(json, reference);
        Ok(reference)
    }

    /// Adds the collected rules to the state that has their routes.
    pub(crate) fn finish(self, state: &mut IngressState) {
        for route in &mut state.routes {
            let has_interim_rules = self.interim.contains_key(&interim_key(&route.app, route));
            if has_interim_rules || self.apps_with_protected_path.contains(&route.app) {
                route.app = format!("{}{SEPARATOR}{OPEN}", route.app);
            }
        }
        state.challenges.extend(self.interim);
        for (json, reference) in self.references {
            state.challenges.insert(key(&reference.to_string()), json);
        }
    }
}

/// Replaces the name of the secret with its content.
fn with_users(
    requested: &RequestedRules,
    secret: &dyn Fn(&str) -> Option<String>,
) -> Result<RouteRules, PublishError> {
    let mut rules = requested.rules.clone();
    if let (Some(name), Some(auth)) = (&requested.password_secret, &mut rules.basic_auth) {
        auth.secret = None;
        auth.users = Some(secret(name).ok_or_else(|| PublishError::MissingSecret(name.clone()))?);
        rules.check().map_err(|error| PublishError::InvalidSecret(name.clone(), error.problem))?;
    }
    Ok(rules)
}
