//! The rules of a route on this node, and the state that they keep between requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::password_checks::VerifiedCredentials;
use super::rate_limit::RateLimiter;
use crate::core::published::PublishedRules;
use crate::core::rules::Rules;

/// What happens to the requests of a route before they are forwarded.
#[derive(Clone)]
pub(super) enum Policy {
    /// The route has no rules.
    Open,
    /// The route has rules that cannot be applied, so it serves nothing.
    Closed,
    Ruled(Arc<RouteState>),
}

/// Rules with their state. It outlives the tables for as long as the rules do not change.
pub(super) struct RouteState {
    pub(super) rules: Rules,
    pub(super) limiter: Option<RateLimiter>,
    pub(super) verified: VerifiedCredentials,
}

/// The policies of the routes with rules, by app, path and rules. The hosts of a route share a rate limit.
#[derive(Default)]
pub(super) struct Policies(BTreeMap<(String, String, String), Policy>);

impl Policies {
    /// The policy of a route. It is taken from `earlier` if that has the same rules.
    pub(super) fn get(&mut self, app: &str, path: &str, rules: PublishedRules<'_>, earlier: &Self) -> Policy {
        let json = match rules {
            PublishedRules::None => return Policy::Open,
            PublishedRules::Closed => return Policy::Closed,
            PublishedRules::Json(json) => json,
        };
        let entry = self.0.entry((app.to_owned(), path.to_owned(), json.to_owned()));
        entry
            .or_insert_with_key(|key| earlier.0.get(key).cloned().unwrap_or_else(|| compile(app, json)))
            .clone()
    }
}

fn compile(app: &str, json: &str) -> Policy {
    let state = Rules::compile(json).and_then(|rules| {
        let limiter = match rules.rate_limit {
            Some(limit) => Some(RateLimiter::new(limit)?),
            None => None,
        };
        Some(RouteState { rules, limiter, verified: VerifiedCredentials::default() })
    });
    let Some(state) = state else {
        tracing::warn!(
            "ingress: a route of {app} is closed because this node cannot apply its rules; upgrade the node"
        );
        return Policy::Closed;
    };
    Policy::Ruled(Arc::new(state))
}

impl Policy {
    pub(super) fn rules(&self) -> Option<&Rules> {
        match self {
            Self::Ruled(state) => Some(&state.rules),
            Self::Open | Self::Closed => None,
        }
    }

    /// Whether some clients may not use the route.
    pub(super) fn is_protected(&self) -> bool {
        matches!(self, Self::Closed) || self.rules().is_some_and(Rules::restricts_access)
    }
}
