//! The loop on the leader: observes the cluster, stores the records, and sends what is due.

mod webhook;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesita_api::ingress::IngressState;
use mesita_api::interfaces::cluster::ClusterStatus;
use mesita_api::marathon::{MarathonError, Request, Response, SecretRequest};
use mesita_api::secrets::SecretValue;
use mesita_base::time::{Clock, Now};
use mesita_crypto::secrets::SecretKeys;
use mesita_definitions::{SealedSecret, State};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::core::incidents::{Incidents, Observation};
use crate::core::outbox::{Failure, Outbox, Record};
use crate::core::receiver::{Format, MAX_RECEIVERS, RECEIVERS, RECORDS, Receiver};

/// Interval between observations, and between the messages to a receiver. Slack takes one in a second.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time in which the master must answer. The loop then goes on without the answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Time in which a receiver must answer.
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(10);

/// What the alerts need from the master on which they run.
#[async_trait]
pub trait Cluster: Send + Sync {
    /// The replicated state of the services, with the secrets.
    fn state(&self) -> Arc<State>;

    /// What the ingress serves.
    fn ingress(&self) -> Arc<IngressState>;

    /// The status with all nodes. `None` unless a majority confirms that this master leads.
    async fn status(&self) -> Option<ClusterStatus>;

    /// Asks the service framework.
    async fn call(&self, request: Request) -> Result<Response, MarathonError>;
}

struct Alerts<'a> {
    cluster: &'a dyn Cluster,
    keys: &'a SecretKeys,
    incidents: Incidents,
    /// By the secrets of their records.
    outboxes: BTreeMap<String, Outbox>,
    requests: JoinSet<(String, Option<Failure>)>,
}

/// Sends the alerts of one term. Drop the future at its end.
pub async fn run(cluster: &dyn Cluster, keys: &SecretKeys, clock: &dyn Clock) {
    let (incidents, outboxes, requests) = Default::default();
    let mut alerts = Alerts { cluster, keys, incidents, outboxes, requests };
    loop {
        alerts.check(clock.now()).await;
        let next_check = Instant::now() + CHECK_INTERVAL;
        while let Ok(Some(Ok((secret, failure)))) = timeout_at(next_check, alerts.requests.join_next()).await
        {
            let Some(outbox) = alerts.outboxes.get_mut(&secret) else { continue };
            outbox.finish(failure, clock.now().mono);
            alerts.store(&secret).await;
        }
        sleep_until(next_check).await;
    }
}

impl Alerts<'_> {
    async fn check(&mut self, now: Now) {
        let receivers = self.receivers().await;
        if receivers.is_empty() {
            self.incidents = Incidents::default();
            return;
        }
        // A leader that is cut off must send no heartbeat, and leave the messages to its successor.
        let Ok(Some(status)) = timeout(CALL_TIMEOUT, self.cluster.status()).await else { return };
        let summaries = self.call(Request::ServiceSummaries).await;
        let (state, mut observation) = (self.cluster.state(), Observation::default());
        observation.add_machines(&status);
        observation.add_records(&state);
        observation.add_services(&summaries, &state);
        observation.add_certificates(&self.cluster.ingress().certificates, now.wall);
        self.incidents.update(observation, now.mono);
        for (secret, (name, receiver)) in receivers {
            let Some(stored) = self.stored(&secret) else { continue };
            let outbox = self.outboxes.entry(secret.clone()).or_insert_with(|| Outbox::new(stored));
            if receiver.format != Format::Heartbeat {
                outbox.announce(&self.incidents, now.wall);
            }
            let (text, known) = (outbox.next_request(&receiver, now.mono), outbox.record().failure.clone());
            // The message goes out even if this fails: a master with a full disk stores nothing, and must say so.
            self.store(&secret).await;
            let Some(text) = text.map(|text| format!("[{name}] {text}")) else { continue };
            self.requests.spawn(async move {
                let failure = webhook::send(&receiver, text, WEBHOOK_TIMEOUT).await.err();
                if let Some(new) = failure.as_ref().filter(|new| known.as_ref() != Some(&new.reason)) {
                    tracing::warn!("alerts do not reach the receiver {name}: {}", new.reason);
                }
                (secret, failure)
            });
        }
    }

    /// The receivers with their names, by the secrets of their records. Also cleans up after removed ones.
    async fn receivers(&mut self) -> BTreeMap<String, (String, Receiver)> {
        let (state, mut receivers, mut knows_all) = (self.cluster.state(), BTreeMap::new(), true);
        for secret in state.secrets().iter() {
            let Some(name) = secret.name.strip_prefix(RECEIVERS) else { continue };
            let read = self.open(secret).and_then(|value| serde_json::from_slice::<Receiver>(&value).ok());
            let read = read.filter(|_| receivers.len() < MAX_RECEIVERS);
            knows_all &= read.is_some();
            receivers.extend(read.map(|receiver| (receiver.record_secret(), (name.to_owned(), receiver))));
        }
        self.outboxes.retain(|secret, _| receivers.contains_key(secret));
        let is_orphan =
            |name: &&String| knows_all && name.starts_with(RECORDS) && !receivers.contains_key(*name);
        let orphan = state.secrets().iter().map(|secret| &secret.name).find(is_orphan).cloned();
        if let Some(name) = orphan {
            self.call(Request::Secrets(SecretRequest::Remove { name, force: true })).await;
        }
        receivers
    }

    fn open(&self, secret: &SealedSecret) -> Option<Vec<u8>> {
        self.keys.get(&secret.key_id)?.open(&secret.name, &secret.sealed).ok()
    }

    /// The record in the registry. `None` while this master lacks its key. One that is missing or damaged counts as empty.
    fn stored(&self, secret: &str) -> Option<Record> {
        let state = self.cluster.state();
        let Some(sealed) = state.secrets().get(secret) else { return Some(Record::default()) };
        Some(serde_json::from_slice(&self.open(sealed)?).unwrap_or_default())
    }

    /// Stores a record that differs from the one in the registry.
    async fn store(&self, secret: &str) {
        let record = self.outboxes.get(secret).map(Outbox::record);
        if record != self.stored(secret).as_ref() {
            let (name, value) = (secret.to_owned(), SecretValue::new(json!(record).to_string().into_bytes()));
            let is_new = self.cluster.state().secrets().get(secret).is_none();
            self.call(Request::Secrets(SecretRequest::Set { name, value, is_new })).await;
        }
    }

    /// Returns null after a failure. The next check asks again.
    async fn call(&self, request: Request) -> Value {
        let answer = timeout(CALL_TIMEOUT, self.cluster.call(request)).await;
        answer.ok().and_then(Result::ok).map(|response| response.body).unwrap_or_default()
    }
}
