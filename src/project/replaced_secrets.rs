//! Restores the secrets that a deployment has changed if it is rejected or rolled back.
//!
//! The cluster does not keep previous secret values, so the command that replaced a value remembers it and restores it.
//! Otherwise a wrong value would break the service at its next restart.

use mesita_api::projects::{ProjectChange, Release, Rollback, Verdict};
use mesita_api::secrets::SecretValue;
use mesita_client::services::client::{AwaitedRelease, MarathonClient};
use mesita_client::services::projects::ProjectClient;
use mesita_client::services::secrets::{decoded, path, store};
use mesita_client::{ClientError, Exit, Reporter, Result};

use crate::deployments::wait;

/// The secrets whose values a deployment has replaced.
#[derive(Debug, Default)]
pub(crate) struct ReplacedSecrets(Vec<ReplacedSecret>);

#[derive(Debug)]
struct ReplacedSecret {
    name: String,
    earlier: SecretValue,
    deployed: SecretValue,
}

/// What a failed release needs besides the earlier values.
#[derive(Debug, PartialEq, Eq)]
enum RollbackRepair {
    /// The cluster has returned to this release.
    ValuesOnly(u64),
    /// The cluster had no definition to undo, or its rollback has failed with the new values.
    RollBackTo(u64),
}

impl ReplacedSecrets {
    pub(crate) fn add(&mut self, name: &str, earlier: SecretValue, deployed: SecretValue) {
        self.0.push(ReplacedSecret { name: name.to_owned(), earlier, deployed });
    }

    /// Stores the earlier values again, if this is the error of a failed release that is to be rolled back. Its hint then says so.
    pub(crate) async fn put_back(
        &self,
        error: ClientError,
        services: &MarathonClient,
        release: &AwaitedRelease,
        reporter: &dyn Reporter,
    ) -> ClientError {
        if self.0.is_empty() {
            return error;
        }
        let names = Vec::from_iter(self.0.iter().map(|secret| secret.name.as_str())).join(", ");
        match self.repair(services, release, reporter).await {
            Ok(None) => error,
            Ok(Some(number)) => error.hint(format!(
                "this command has since restored the previous value of {names}; {} was rolled back to release {number}",
                release.project
            )),
            Err(problem) => error.hint(format!(
                "cannot restore the previous value of {names}: {problem}; deploy the correct value"
            )),
        }
    }

    /// Stores the earlier values again if `error` shows that the cluster has rejected the release. After other errors, such
    /// as a lost connection, the release may be running and need the new values.
    pub(crate) async fn undo_if_rejected(
        &self,
        mut error: ClientError,
        services: &MarathonClient,
    ) -> ClientError {
        let is_rejected = error.is_locked || error.is_unsupported || error.exit == Exit::NotAuthorized;
        if is_rejected && let Err(problem) = self.restore(services).await {
            error.message += &format!("\ncannot restore the previous values of the secrets: {problem}");
        }
        error
    }

    async fn restore(&self, services: &MarathonClient) -> Result<()> {
        for secret in &self.0 {
            let present = decoded(&services.get(&path(&secret.name)?).await?)?;
            if present != secret.deployed.bytes() {
                return Err(ClientError::new(format!(
                    "another command changed {} in the meantime",
                    secret.name
                )));
            }
        }
        for secret in &self.0 {
            store(services, &secret.name, secret.earlier.bytes()).await?;
        }
        Ok(())
    }

    /// Returns the release that runs again. `None` if the values stay.
    async fn repair(
        &self,
        services: &MarathonClient,
        release: &AwaitedRelease,
        reporter: &dyn Reporter,
    ) -> Result<Option<u64>> {
        let client = ProjectClient::new(services.target(), &release.project)?;
        let releases = client.status().await?.unwrap_or_default().releases;
        let Some(repair) = needed_repair(&releases, release.number) else { return Ok(None) };
        self.restore(services).await?;
        match repair {
            RollbackRepair::ValuesOnly(number) => Ok(Some(number)),
            RollbackRepair::RollBackTo(number) => {
                let receipt = client
                    .change(&ProjectChange::Rollback(Rollback { release: Some(number) }))
                    .await?
                    .receipt;
                wait::rolled_back(services, &release.project, &receipt, reporter).await?;
                Ok(Some(number))
            }
        }
    }
}

/// What the release with this number needs. `None` unless it has failed, and no user has deployed since. Also `None` if the
/// cluster has left new definitions in place, because those may need the new values.
fn needed_repair(releases: &[Release], number: u64) -> Option<RollbackRepair> {
    let failed = releases.iter().find(|release| release.number == number)?;
    let is_later_deployment = |other: &Release| {
        other.number > number && other.is_deployment && Some(other.number) != failed.rolled_back_by
    };
    if !matches!(failed.verdict, Some(Verdict::Failed(_))) || releases.iter().any(is_later_deployment) {
        return None;
    }
    let is_good = |release: &&Release| release.is_restorable && release.verdict == Some(Verdict::Succeeded);
    let good = releases.iter().filter(|release| release.number < number).rfind(is_good)?.number;
    let Some(rollback) = failed.rolled_back_by else {
        let has_only_new_values = !releases.iter().any(|other| other.number > good && other.is_deployment);
        return has_only_new_values.then_some(RollbackRepair::RollBackTo(good));
    };
    match releases.iter().find(|release| release.number == rollback)?.verdict {
        Some(Verdict::Succeeded) => Some(RollbackRepair::ValuesOnly(good)),
        Some(Verdict::Failed(_)) => Some(RollbackRepair::RollBackTo(good)),
        Some(Verdict::Superseded) | None => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use axum::Router;
    use axum::http::Method;
    use serde_json::json;

    use super::*;
    use crate::fixtures_tests::serve;

    /// Releases from 1 on, each with its outcome and whether it has changed definitions. `rollback` follows release 2.
    fn repair_of_second(outcomes: &[(&str, bool)], rollback: Option<u64>) -> Option<RollbackRepair> {
        let release = |(&(outcome, is_deployment), number): (&(&str, bool), u64)| {
            let verdict = json!({ "outcome": outcome, "service": "web", "cause": "crashLoop", "message": "", "isDependency": false });
            Release {
                number,
                verdict: Some(serde_json::from_value(verdict).expect("a verdict")),
                is_deployment,
                is_restorable: is_deployment,
                rolled_back_by: rollback.filter(|_| number == 2),
                ..Release::default()
            }
        };
        needed_repair(&Vec::from_iter(outcomes.iter().zip(1..).map(release)), 2)
    }

    #[tokio::test]
    async fn a_rejected_release_gives_the_earlier_values_back() {
        let locked = ClientError { is_locked: true, ..ClientError::new("another deployment is in progress") };
        for (error, stored, expected) in [
            (locked.clone(), "new", 1),
            (ClientError::with(Exit::NotAuthorized, "needs an admin token"), "new", 1),
            (ClientError::new("the connection was lost"), "new", 0),
            (locked, "from another command", 0),
        ] {
            let writes = Arc::new(Mutex::new(Vec::new()));
            let recorded = Arc::clone(&writes);
            let answer = move |method: Method, body: String| {
                recorded.lock().expect("not poisoned").extend((method != Method::GET).then_some(body));
                std::future::ready(json!({ "value": stored }).to_string())
            };
            let services = serve(Router::new().fallback(answer)).await;
            let mut replaced = ReplacedSecrets::default();
            replaced.add("shop/key", SecretValue::new(b"old".to_vec()), SecretValue::new(b"new".to_vec()));
            let error = replaced.undo_if_rejected(error, &services).await;
            assert_eq!(writes.lock().expect("not poisoned").len(), expected, "{error}");
            assert_eq!(error.message.contains("cannot restore"), stored != "new", "{error}");
        }
    }

    const GOOD: (&str, bool) = ("succeeded", true);
    const BAD: (&str, bool) = ("failed", true);
    const BAD_SECRET: (&str, bool) = ("failed", false);

    #[test]
    fn the_command_rolls_back_where_the_cluster_could_not() {
        assert_eq!(repair_of_second(&[GOOD, BAD, GOOD], Some(3)), Some(RollbackRepair::ValuesOnly(1)));
        assert_eq!(repair_of_second(&[GOOD, BAD, BAD], Some(3)), Some(RollbackRepair::RollBackTo(1)));
        assert_eq!(repair_of_second(&[GOOD, BAD_SECRET], None), Some(RollbackRepair::RollBackTo(1)));
    }

    #[test]
    fn the_values_stay_while_definitions_may_need_them() {
        assert_eq!(repair_of_second(&[GOOD, GOOD], None), None, "the command has only lost the verdict");
        assert_eq!(repair_of_second(&[GOOD, BAD], None), None, "the cluster has refused the rollback");
        assert_eq!(repair_of_second(&[BAD, BAD_SECRET], None), None, "no release has succeeded");
        assert_eq!(repair_of_second(&[GOOD, BAD_SECRET, GOOD], None), None, "a user has deployed since");
        assert_eq!(repair_of_second(&[GOOD, BAD, GOOD, GOOD], Some(3)), None);
        assert_eq!(repair_of_second(&[GOOD, BAD, ("superseded", true)], Some(3)), None);
    }
}
