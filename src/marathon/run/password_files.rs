//! Rejects changes that would leave a route with an unusable htpasswd file. The ingress would close such a route.

use mesita_api::marathon::{App, MarathonError};
use mesita_api::projects::Apply;
use mesita_crypto::secrets::SecretKeys;
use mesita_definitions::AppSpec;
use mesita_definitions::route_rules::htpasswd;
use mesita_definitions::routes::{RequestedRoutes, is_rules_label};
use mesita_state::State;

/// Checks the new value of a secret, if a route uses it as its htpasswd file.
pub(super) fn check_new_value(name: &str, value: &[u8], state: &State) -> Result<(), MarathonError> {
    let Err(problem) = htpasswd::parse(&String::from_utf8_lossy(value)) else { return Ok(()) };
    let mut apps = state.apps().iter();
    match apps
        .find(|(_, entry)| RequestedRoutes::of_version(&entry.current).password_secrets().contains(name))
    {
        Some((id, _)) => {
            Err(MarathonError::BadRequest(format!("{id} uses {name} for basic_auth, but {problem}")))
        }
        None => Ok(()),
    }
}

/// Checks the stored htpasswd files that the routes of a release use. `may_read` tells whether the caller may learn
/// anything about a secret.
pub(super) fn check_release(
    apply: &Apply,
    state: &State,
    keys: &SecretKeys,
    may_read: impl Fn(&str) -> bool,
) -> Result<(), MarathonError> {
    for service in &apply.services {
        let mut labels = service.app["labels"].as_object().into_iter().flatten();
        if !labels.any(|(name, _)| is_rules_label(name)) {
            continue;
        }
        // The planning of the release reports an app that cannot be read, and waits for a missing secret.
        let Ok(app) = serde_json::from_value::<App>(service.app.clone()).map(AppSpec::new) else { continue };
        for name in RequestedRoutes::of(&app).password_secrets().into_iter().filter(|name| may_read(name)) {
            if let Ok(value) = super::secrets::open(state.secrets(), keys, name)
                && let Err(problem) = htpasswd::parse(&String::from_utf8_lossy(value.bytes()))
            {
                return Err(MarathonError::BadRequest(format!(
                    "{} cannot use the secret {name} for basic_auth: {problem}",
                    app.id()
                )));
            }
        }
    }
    Ok(())
}
