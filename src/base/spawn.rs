//! Runs a node's background jobs. If a job fails or panics, the node receives a [`Fatal`] error and exits. At shutdown,
//! all jobs stop together within a deadline.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// An error that ends a node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}. {remedy}")]
pub struct Fatal {
    /// What failed.
    pub what: String,
    /// What the operator can do about it.
    pub remedy: String,
    /// The node was removed from its cluster, so all its parts must end.
    pub is_removal: bool,
    /// The part of the node that failed, if that part can end without the others.
    pub part: Option<String>,
}

impl Fatal {
    /// An error from its cause and what the operator can do about it.
    #[must_use]
    pub fn new(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { what: what.into(), remedy: remedy.into(), is_removal: false, part: None }
    }

    /// The error of a node that was removed from its cluster.
    #[must_use]
    pub fn removed(what: impl Into<String>) -> Self {
        let remedy =
            "Move its data directory aside, because it may contain persistent volumes and backups, and \
                      rejoin with a new token"
                .to_owned();
        Self { what: what.into(), remedy, is_removal: true, part: None }
    }
}

/// The progress of a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Running,
    /// Jobs finish their work.
    Stopping,
    /// Jobs end without finishing their work.
    SkippingGrace,
}

/// The shutdown signal for jobs. It has two stages: a request to stop, then a request to skip the grace period.
#[derive(Clone, Debug)]
pub struct Shutdown {
    receiver: watch::Receiver<Stage>,
}

impl Shutdown {
    /// Completes when the jobs must stop, or when [`BackgroundJobs`] was dropped.
    pub async fn requested(&mut self) {
        // An error means that the sender was dropped.
        let _ = self.receiver.wait_for(|stage| *stage >= Stage::Stopping).await;
    }

    /// Completes when the jobs must end at once, or when [`BackgroundJobs`] was dropped.
    pub async fn grace_skipped(&mut self) {
        // An error means that the sender was dropped.
        let _ = self.receiver.wait_for(|stage| *stage == Stage::SkippingGrace).await;
    }
}

/// Name of the tracing span around the jobs of a part, and of the span's field that holds the part's name.
pub const PART: &str = "part";

/// Whether the jobs may run.
#[derive(Debug, Default)]
enum GateState {
    /// They run.
    #[default]
    Open,
    /// They are paused. Holds the wakers of those that must continue later.
    Paused(Mutex<Vec<Waker>>),
    /// They end at their next poll.
    Ended,
}

/// Pauses or ends jobs. Each job holds the read lock while it is polled, so no job still runs in the old state
/// after `set` returns.
#[derive(Clone, Debug, Default)]
struct Gate(Arc<RwLock<GateState>>);

impl Gate {
    fn set(&self, state: GateState) {
        let before = std::mem::replace(&mut *self.0.write().unwrap_or_else(PoisonError::into_inner), state);
        if let GateState::Paused(waiting) = before {
            waiting.into_inner().unwrap_or_else(PoisonError::into_inner).into_iter().for_each(Waker::wake);
        }
    }

    /// Lets paused jobs continue.
    fn release(&self) {
        let is_paused =
            matches!(*self.0.read().unwrap_or_else(PoisonError::into_inner), GateState::Paused(_));
        if is_paused {
            self.set(GateState::Open);
        }
    }
}

/// A job that the gate can pause or end at any `await`.
struct Gated {
    work: Pin<Box<dyn Future<Output = Result<(), Fatal>> + Send>>,
    gate: Gate,
    /// The span of the job's part, for logs.
    span: tracing::Span,
}

impl Future for Gated {
    type Output = Result<(), Fatal>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { work, gate, span } = self.get_mut();
        let _entered = span.enter();
        match &*gate.0.read().unwrap_or_else(PoisonError::into_inner) {
            GateState::Open => work.as_mut().poll(context),
            GateState::Ended => Poll::Ready(Ok(())),
            GateState::Paused(waiting) => {
                let mut waiting = waiting.lock().unwrap_or_else(PoisonError::into_inner);
                if !waiting.iter().any(|waker| waker.will_wake(context.waker())) {
                    waiting.push(context.waker().clone());
                }
                Poll::Pending
            }
        }
    }
}

/// The background jobs of a node, or of a part of it.
#[derive(Debug)]
pub struct BackgroundJobs {
    set: JoinSet<()>,
    stop: watch::Sender<Stage>,
    fatal: mpsc::UnboundedSender<Fatal>,
    part: Option<String>,
    gate: Gate,
}

impl BackgroundJobs {
    /// Creates an empty set, and the channel that receives its errors. The channel is unbounded, because each job
    /// sends at most one.
    #[must_use]
    pub fn new() -> (Self, mpsc::UnboundedReceiver<Fatal>) {
        let (fatal, failures) = mpsc::unbounded_channel();
        (Self::reporting_to(fatal), failures)
    }

    /// Creates an empty set that sends its errors to the channel of another set. It stops independently of that set.
    #[must_use]
    pub fn reporting_to(fatal: mpsc::UnboundedSender<Fatal>) -> Self {
        let (stop, _) = watch::channel(Stage::Running);
        Self { set: JoinSet::new(), stop, fatal, part: None, gate: Gate::default() }
    }

    /// Like [`BackgroundJobs::reporting_to`], for a part of the node. The errors carry the part's name.
    #[must_use]
    pub fn of_part(fatal: mpsc::UnboundedSender<Fatal>, part: impl Into<String>) -> Self {
        Self { part: Some(part.into()), ..Self::reporting_to(fatal) }
    }

    /// Pauses every job at its next `await`, like a process that gets SIGSTOP, until [`BackgroundJobs::resume`]. Jobs
    /// that they started with `tokio::spawn` continue.
    pub fn pause(&self) {
        self.gate.set(GateState::Paused(Mutex::default()));
    }

    /// Lets paused jobs continue.
    pub fn resume(&self) {
        self.gate.set(GateState::Open);
    }

    /// Ends every job at its next `await` without any cleanup, like a crash. Waits at most `deadline`. Returns
    /// whether all jobs have ended.
    pub async fn crash(self, deadline: Duration) -> bool {
        self.gate.set(GateState::Ended);
        // The shutdown signal wakes the jobs, so that the gate can end them.
        self.stop(deadline, std::future::ready(())).await
    }

    /// The signal that [`BackgroundJobs::stop`] sends.
    #[must_use]
    pub fn shutdown(&self) -> Shutdown {
        Shutdown { receiver: self.stop.subscribe() }
    }

    /// The channel for errors that end the node.
    #[must_use]
    pub fn fatal(&self) -> mpsc::UnboundedSender<Fatal> {
        self.fatal.clone()
    }

    /// Starts a job. Reports its error or panic to the error channel.
    pub fn spawn<F>(&mut self, name: &'static str, work: F)
    where
        F: Future<Output = Result<(), Fatal>> + Send + 'static,
    {
        let (fatal, part) = (self.fatal.clone(), self.part.clone());
        let span = part.as_ref().map_or_else(tracing::Span::none, |part| tracing::trace_span!(PART, part));
        let job = tokio::spawn(Gated { work: Box::pin(work), gate: self.gate.clone(), span });
        self.set.spawn(async move {
            let mut failure = match job.await {
                Ok(Ok(())) => return,
                Ok(Err(failure)) => failure,
                Err(error) if error.is_cancelled() => return,
                Err(error) => Fatal::new(
                    format!("the background job {name:?} panicked: {error}"),
                    "This is a bug in mesita; please report it and include the log",
                ),
            };
            failure.part = part;
            // Fails if the node is being dropped.
            let _ = fatal.send(failure);
        });
    }

    /// Starts a job that has nothing to clean up: the shutdown ends it at its next `await`.
    pub fn spawn_until_shutdown<F>(&mut self, name: &'static str, work: F)
    where
        F: Future<Output = Result<(), Fatal>> + Send + 'static,
    {
        let (work, mut shutdown) = (Box::pin(work), self.shutdown());
        self.spawn(name, async move {
            tokio::select! {
                outcome = work => outcome,
                () = shutdown.requested() => Ok(()),
            }
        });
    }

    /// Asks every job to stop, and waits for them at most `deadline`. When `skip_grace` completes, asks them to end
    /// at once. Returns whether all jobs have ended.
    pub async fn stop(mut self, deadline: Duration, skip_grace: impl Future<Output = ()>) -> bool {
        self.gate.release();
        self.stop.send_replace(Stage::Stopping);
        let set = &mut self.set;
        let all = async { while set.join_next().await.is_some() {} };
        let skipping = async {
            skip_grace.await;
            self.stop.send_replace(Stage::SkippingGrace);
            std::future::pending::<()>().await;
        };
        let ended = async {
            tokio::select! {
                () = all => {}
                () = skipping => {}
            }
        };
        tokio::time::timeout(deadline, ended).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a job that sends increasing numbers. Returns their receiver.
    fn counting(jobs: &mut BackgroundJobs) -> mpsc::UnboundedReceiver<u32> {
        let (count, counted) = mpsc::unbounded_channel();
        let mut shutdown = jobs.shutdown();
        jobs.spawn("counting", async move {
            for number in 0.. {
                let sleep = tokio::time::sleep(Duration::from_millis(1));
                tokio::select! {
                    () = sleep => {
                        let _ = count.send(number);
                    }
                    () = shutdown.requested() => break,
                }
            }
            // Fails if the test has dropped the receiver.
            let _ = count.send(u32::MAX);
            Ok(())
        });
        counted
    }

    #[tokio::test]
    async fn paused_jobs_continue_after_resume() {
        let (mut jobs, _failures) = BackgroundJobs::new();
        let mut counted = counting(&mut jobs);
        let first = counted.recv().await.expect("it counts");
        jobs.pause();
        // Discard the numbers that the job sent before the pause.
        tokio::task::yield_now().await;
        while counted.try_recv().is_ok() {}
        let waited = tokio::time::timeout(Duration::from_millis(20), counted.recv()).await;
        assert!(waited.is_err(), "{waited:?} while it is paused");
        jobs.resume();
        assert!(counted.recv().await.expect("it goes on") > first);
        jobs.pause();
        assert!(jobs.stop(Duration::from_secs(10), std::future::pending()).await, "paused, and stopped");
    }

    #[tokio::test]
    async fn jobs_do_nothing_after_a_crash() {
        for is_paused in [false, true] {
            let (mut jobs, mut failures) = BackgroundJobs::new();
            let mut counted = counting(&mut jobs);
            counted.recv().await.expect("it counts");
            if is_paused {
                jobs.pause();
            }
            assert!(jobs.crash(Duration::from_secs(10)).await);
            while let Some(number) = counted.recv().await {
                assert_ne!(number, u32::MAX, "the job noticed the shutdown");
            }
            assert_eq!(failures.recv().await, None);
        }
    }
}
