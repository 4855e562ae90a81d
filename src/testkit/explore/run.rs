//! One run of a command: serves its ports, records its requests, and begins and ends its fault.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use mesita_api::faults::LinkPackets;
use mesita_base::time::Timestamp;
use tokio::sync::OnceCell;

use super::core::baseline::{Exchange, Run};
use super::core::plan::{Effect, Trial, is_awaited, may_heal};
use super::ports::{ObservedPort, RequestObserver};
use super::process::Process;
use super::stack::{BACKGROUND_TIME, Stack};
use crate::deployment::POLL_INTERVAL;
use crate::{Outage, ProjectError};

/// The time that a delay adds to each round trip.
const DELAY: Duration = Duration::from_millis(500);

/// What happens beside the command.
#[derive(Clone, Copy)]
pub(super) enum RunMode<'a> {
    Plain,
    /// Each request notes the links on which this fault has counted packets.
    Counting(&'a Outage),
    Faulty(&'a Trial),
    /// The command is ended when it asks for more than this many requests.
    Stopped(usize),
}

struct Recorder<'a> {
    stack: &'a Stack,
    mode: RunMode<'a>,
    run: RefCell<Run>,
    /// The counters at the beginning of each open request.
    counters: RefCell<BTreeMap<usize, Vec<LinkPackets>>>,
    /// When the fault began, and the fault unless it is a crash.
    fault: OnceCell<(Timestamp, Option<Outage>)>,
    /// Whether the fault is about to begin, or has begun.
    is_triggered: Cell<bool>,
    is_stopped: Cell<bool>,
    /// What has failed while a request waited. It ends the run.
    error: Cell<Option<ProjectError>>,
}

/// Runs a command. It is ended if it takes longer than `limit` before its fault, or after it.
pub(super) async fn run(
    stack: &Stack,
    words: &[String],
    mode: RunMode<'_>,
    limit: Duration,
) -> Result<Run, ProjectError> {
    let (run, counters, fault, is_triggered, is_stopped, error) = Default::default();
    let recorder = Recorder { stack, mode, run, counters, fault, is_triggered, is_stopped, error };
    tokio::select! {
        ended = Box::pin(recorder.supervise(words, limit)) => ended?,
        Err(error) = try_join_all(stack.ports.iter().map(|port| recorder.serve(port))) => {
            return Err(ProjectError::Request(format!("a connection of the command cannot be accepted: {error}")));
        }
    }
    Ok(recorder.run.take())
}

impl Recorder<'_> {
    async fn serve(&self, port: &ObservedPort) -> std::io::Result<()> {
        let accepted = stream::repeat(()).then(|()| port.listener.accept());
        let passing = accepted.try_for_each_concurrent(None, |(mut near, _)| async move {
            self.run.borrow_mut().used_ports.insert(port.address.port());
            // The client gets the error as a reset.
            Box::pin(port.pass(&mut near, self)).await.or_else(|_| near.set_zero_linger())
        });
        passing.await
    }

    async fn supervise(&self, words: &[String], limit: Duration) -> Result<(), ProjectError> {
        let (stack, baseline) = (self.stack, &self.stack.baseline);
        if let RunMode::Faulty(trial) = self.mode {
            self.prepare_fault(trial).await?;
        }
        let unusable = |error| ProjectError::Request(format!("{} cannot be run: {error}", words[0]));
        let (began, mut process) =
            (stack.now(), Process::start(&mut stack.command(words)).map_err(unusable)?);
        let (mut deadline, mut ended) = (began.after(limit), began);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.error.take().map_or(Ok(()), Err)?;
            let (now, code) = (stack.now(), process.code().map_err(unusable)?);
            if std::mem::replace(&mut self.run.borrow_mut().code, code).is_none() {
                ended = now;
            }
            if !self.is_triggered.get() || self.run.borrow().fault_time.is_some() {
                if code.is_some() || now > deadline || self.is_stopped.get() {
                    break;
                }
            } else if let Some((since, outage)) =
                self.fault.get().filter(|(since, _)| may_heal(baseline, &self.run.borrow(), *since, now))
            {
                self.run.borrow_mut().fault_time = Some(*since..now);
                self.heal(outage.as_ref()).await?;
                deadline = stack.now().after(limit);
            }
        }
        self.is_stopped.set(true);
        let output = process.finish().map_err(unusable)?;
        while self.run.borrow().exchanges.iter().any(|one| is_awaited(baseline, one, stack.now())) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.run.replace(Run { output, began, took: ended.since(began), ..self.run.take() });
        Ok(())
    }

    async fn prepare_fault(&self, trial: &Trial) -> Result<(), ProjectError> {
        match (&trial.at, &trial.services[..]) {
            // This starts the relays, so that the request does not wait for them.
            (Some(_), [client, server]) => self.stack.count(client, server).await?.heal().await?,
            (Some(_), _) => {}
            (None, [_]) => self.begin_fault(trial).await?,
            (None, _) => {
                self.begin_fault(trial).await?;
                tokio::time::sleep(BACKGROUND_TIME).await;
            }
        }
        Ok(())
    }

    /// Returns when the fault is in effect, or has been.
    async fn begin_fault(&self, trial: &Trial) -> Result<(), ProjectError> {
        self.is_triggered.set(true);
        let (project, first) = (&self.stack.project, &trial.services[0]);
        let link = || project.link(first, &trial.services[1]);
        let beginning = self.fault.get_or_try_init(|| async {
            let outage = match trial.effect {
                Effect::Hang => Some(link()?.hang().await?),
                Effect::Reset => Some(link()?.reset().await?),
                Effect::Delay => Some(link()?.delay(DELAY).await?),
                Effect::Crash => project.service(first)?.kill_until_started().await.map(|()| None)?,
            };
            Ok((self.stack.now(), outage))
        });
        Box::pin(beginning).await.map(drop)
    }

    async fn heal(&self, outage: Option<&Outage>) -> Result<(), ProjectError> {
        if let Some(outage) = outage {
            outage.heal().await?;
            let packets = outage.packets().await?;
            self.run.borrow_mut().packets = Some(packets);
        } else if let RunMode::Faulty(trial) = self.mode {
            match self.stack.project.service(&trial.services[0])?.start().await {
                // The trial finds that again when it waits for the health of all services.
                Err(ProjectError::Failed { .. } | ProjectError::Timeout { .. }) => {}
                other => other?,
            }
        }
        Ok(())
    }

    async fn read_counters(&self) -> Vec<LinkPackets> {
        let RunMode::Counting(outage) = self.mode else { return Vec::new() };
        self.or_end_run(outage.counted().await.map(|fault| fault.links))
    }

    fn or_end_run<T: Default>(&self, result: Result<T, ProjectError>) -> T {
        result.map_err(|error| self.error.set(Some(error))).unwrap_or_default()
    }
}

impl RequestObserver for Recorder<'_> {
    async fn on_request(&self, service: &str, method: &str, target: &str) -> usize {
        let (service, method, target) = (service.to_owned(), method.to_owned(), target.to_owned());
        let exchange = Exchange { service, method, target, ..Exchange::default() };
        let is_beyond =
            matches!(self.mode, RunMode::Stopped(count) if self.run.borrow().exchanges.len() >= count);
        if is_beyond || self.is_stopped.get() {
            self.is_stopped.set(true);
            return std::future::pending().await;
        }
        if let RunMode::Faulty(trial) = self.mode
            && trial.at == Some(self.stack.baseline.route_name(&exchange))
        {
            self.or_end_run(self.begin_fault(trial).await);
        }
        let counters = self.read_counters().await;
        let exchanges = &mut self.run.borrow_mut().exchanges;
        self.counters.borrow_mut().insert(exchanges.len(), counters);
        exchanges.push(Exchange { began: self.stack.now(), ..exchange });
        exchanges.len() - 1
    }

    async fn on_answer(&self, request: usize, status: Option<u16>) {
        let (now, after) = (self.stack.now(), self.read_counters().await);
        let before = self.counters.borrow_mut().remove(&request).unwrap_or_default();
        let exchange = &mut self.run.borrow_mut().exchanges[request];
        (exchange.took, exchange.status) = (Some(now.since(exchange.began)), status);
        exchange.links.extend(
            after.into_iter().filter(|link| !before.contains(link)).map(|link| [link.client, link.server]),
        );
    }
}
