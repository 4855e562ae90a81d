//! Communicates with a running relay over Docker's attach stream.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bollard::container::AttachContainerResults;
use futures_util::{Stream, StreamExt as _};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::RelayError;
use super::protocol::{
    ANSWER, DONE, FAILURE, HEADER_BYTES, LIST_ATTRIBUTES, PACKET, ROUTE, SET_ATTRIBUTE, SOCK_DIAG, SYNC,
    header, parse_header,
};
use crate::core::connections::{Connection, connections, list_connections};
use crate::core::netlink::{self, RouteChange};
use crate::core::packet::Packet;
use crate::core::plan::Route;
use crate::traffic::PacketSink;

/// How long a relay may take to answer. It takes a millisecond unless the engine hangs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Bytes that wait for a relay, which is more than a heal releases. Beyond this, packets are lost.
const MAX_BACKLOG_BYTES: usize = 64 << 20;
/// Frames that are written at once.
const BATCH_FRAMES: usize = 64;
const ENOENT: i32 = 2;
const EINVAL: i32 = 22;

type Answer = Result<Vec<u8>, RelayError>;

/// The purpose of a request to a relay.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    BringUp,
    AddRoute,
    RemoveRoute,
    Sync,
    ListConnections,
    AddPolicyRules,
}

impl Action {
    /// Completes "a relay cannot".
    fn words(self) -> &'static str {
        match self {
            Self::BringUp => "bring its device up",
            Self::AddRoute => "add a route",
            Self::RemoveRoute => "remove a route",
            Self::Sync => "forward packets",
            Self::ListConnections => "list connections with the tcp_diag kernel module",
            Self::AddPolicyRules => "add policy rules",
        }
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum AddressFamily {
    V4,
    V6,
}

/// A running relay. Its program exits when this value is dropped.
pub(crate) struct Relay {
    container: String,
    /// The index of its TUN device.
    device: u32,
    /// The name of that device, filled up with zeros.
    device_name: Vec<u8>,
    routes: BTreeSet<Route>,
    /// The families that are prepared for outside hosts.
    outside_families: BTreeSet<AddressFamily>,
    sink: RelaySink,
    answers: mpsc::UnboundedReceiver<Answer>,
    /// The purposes of the requests whose answers [`Relay::confirm`] has yet to check.
    unconfirmed: Vec<Action>,
    /// The tasks that write and read the stream.
    _tasks: JoinSet<()>,
}

/// Gives packets to the container of a relay.
#[derive(Clone)]
struct RelaySink {
    frames: mpsc::UnboundedSender<Vec<u8>>,
    backlog_bytes: Arc<AtomicUsize>,
}

impl PacketSink for RelaySink {
    fn deliver(&self, packet: &Packet) {
        if self.backlog_bytes.load(Ordering::Relaxed) < MAX_BACKLOG_BYTES {
            self.send(PACKET, &packet.bytes);
        }
    }
}

impl RelaySink {
    fn send(&self, kind: u8, body: &[u8]) {
        self.backlog_bytes.fetch_add(HEADER_BYTES + body.len(), Ordering::Relaxed);
        // If the stream has ended, its reader reports that.
        let _ = self.frames.send([&header(kind, body.len()), body].concat());
    }
}

impl Relay {
    /// Waits for the program to fill its volume or to create its device, and brings that up.
    pub(super) async fn connect(
        container: String,
        streams: AttachContainerResults,
        on_packets: impl FnMut(Vec<Vec<u8>>) + Send + 'static,
    ) -> Result<Self, RelayError> {
        let (frames, unwritten) = mpsc::unbounded_channel();
        let (answering, answers) = mpsc::unbounded_channel();
        let sink = RelaySink { frames, backlog_bytes: Arc::default() };
        let mut tasks = JoinSet::new();
        tasks.spawn(write_frames(streams.input, unwritten, Arc::clone(&sink.backlog_bytes)));
        tasks.spawn(read_frames(streams.output, answering, on_packets));
        let mut relay = Self {
            container,
            device: 0,
            device_name: Vec::new(),
            routes: BTreeSet::new(),
            outside_families: BTreeSet::new(),
            sink,
            answers,
            unconfirmed: Vec::new(),
            _tasks: tasks,
        };
        let greeting = relay.answer().await?;
        // The relay of a volume has no device.
        let Some((index, name)) = greeting.split_first_chunk() else { return Ok(relay) };
        relay.device = u32::from_le_bytes(*index);
        relay.device_name = name.to_vec();
        relay.sink.send(ROUTE, &netlink::forbid_own_address(relay.device));
        // A kernel without IPv6 refuses that, and has no need for it.
        relay.answer().await?;
        relay.request(Action::BringUp, ROUTE, &[netlink::bring_up(relay.device)]);
        relay.confirm().await?;
        Ok(relay)
    }

    /// Closes the stream, and returns the id of the container.
    pub(super) fn into_container(self) -> String {
        self.container
    }

    pub(crate) fn sink(&self) -> Arc<dyn PacketSink> {
        Arc::new(self.sink.clone())
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.answers.is_closed()
    }

    /// The outside hosts whose packets it takes.
    pub(crate) fn outside_peers(&self) -> impl Iterator<Item = std::net::IpAddr> {
        self.routes.iter().filter(|route| route.is_outside).map(|route| route.peer)
    }

    /// Whether it has other routes than these.
    pub(crate) fn has_routes_beyond(&self, wanted: &BTreeSet<Route>) -> bool {
        !self.routes.is_subset(wanted)
    }

    /// Requests the routes that are missing. They are in effect for all packets that are delivered after this call.
    pub(crate) fn add_routes(&mut self, wanted: &BTreeSet<Route>) {
        for &route in wanted {
            let family = if route.peer.is_ipv4() { AddressFamily::V4 } else { AddressFamily::V6 };
            if route.is_outside && self.outside_families.insert(family) {
                self.request(
                    Action::AddPolicyRules,
                    ROUTE,
                    &netlink::prepare_outside(self.device, &self.device_name, route),
                );
            }
            if self.routes.insert(route) {
                self.request(Action::AddRoute, ROUTE, &netlink::detour(self.device, route, RouteChange::Add));
            }
        }
    }

    /// Requests that all other routes go.
    pub(crate) fn retain_routes(&mut self, wanted: &BTreeSet<Route>) {
        for route in &self.routes - wanted {
            self.routes.remove(&route);
            self.request(
                Action::RemoveRoute,
                ROUTE,
                &netlink::detour(self.device, route, RouteChange::Remove),
            );
        }
    }

    /// Requests the packets that the container has sent, including its kernel's answers to all delivered ones.
    pub(crate) fn sync(&mut self) {
        self.request(Action::Sync, SYNC, &[Vec::new()]);
    }

    /// Waits until all requests are carried out.
    pub(crate) async fn confirm(&mut self) -> Result<(), RelayError> {
        for action in std::mem::take(&mut self.unconfirmed) {
            self.netlink_answer(action).await?;
        }
        Ok(())
    }

    /// The open TCP connections of the container.
    pub(crate) async fn connections(&mut self) -> Result<Vec<Connection>, RelayError> {
        self.confirm().await?;
        let mut found = Vec::new();
        for message in list_connections() {
            self.sink.send(SOCK_DIAG, &message);
            let answer = self.netlink_answer(Action::ListConnections).await?;
            found.extend(connections(&answer));
        }
        Ok(found)
    }

    /// Returns the frames that set the extended attributes of the relay's volumes.
    pub(super) async fn list_attributes(&mut self) -> Answer {
        self.sink.send(LIST_ATTRIBUTES, &[]);
        // The time depends on the number of files, so the caller limits it.
        self.answers.recv().await.ok_or(RelayError::Ended)?
    }

    /// Sends the frames that [`Relay::list_attributes`] has returned.
    pub(super) async fn set_attributes(&mut self, mut frames: &[u8]) -> Result<(), RelayError> {
        let mut count = 0;
        while !frames.is_empty() {
            let Some((SET_ATTRIBUTE, body)) = take_frame(&mut frames) else {
                return Err(RelayError::Kernel {
                    action: "read the saved attributes".to_owned(),
                    errno: EINVAL,
                });
            };
            self.sink.send(SET_ATTRIBUTE, body);
            count += 1;
        }
        for _ in 0..count {
            self.answer().await?;
        }
        Ok(())
    }

    fn request(&mut self, action: Action, kind: u8, bodies: &[Vec<u8>]) {
        for body in bodies {
            self.sink.send(kind, body);
            self.unconfirmed.push(action);
        }
    }

    async fn netlink_answer(&mut self, action: Action) -> Answer {
        let answer = self.answer().await?;
        match netlink::refusal(&answer) {
            // An earlier relay has moved the rule for local addresses.
            Some(ENOENT) if action == Action::AddPolicyRules => Ok(answer),
            Some(errno) => Err(RelayError::Kernel { action: action.words().to_owned(), errno }),
            None => Ok(answer),
        }
    }

    async fn answer(&mut self) -> Answer {
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, self.answers.recv()).await;
        answer.map_err(|_| RelayError::Silent)?.ok_or(RelayError::Ended)?
    }
}

async fn write_frames(
    mut input: Pin<Box<dyn AsyncWrite + Send>>,
    mut frames: mpsc::UnboundedReceiver<Vec<u8>>,
    backlog_bytes: Arc<AtomicUsize>,
) {
    let mut batch = Vec::new();
    while frames.recv_many(&mut batch, BATCH_FRAMES).await > 0 {
        let bytes = std::mem::take(&mut batch).concat();
        if let Err(problem) = async { input.write_all(&bytes).await.and(input.flush().await) }.await {
            return tracing::debug!(%problem, "cannot write to a relay");
        }
        backlog_bytes.fetch_sub(bytes.len(), Ordering::Relaxed);
    }
}

/// Passes on an answer only after the packets that came before it.
async fn read_frames(
    mut output: impl Stream<Item = Result<bollard::container::LogOutput, bollard::errors::Error>> + Unpin,
    answers: mpsc::UnboundedSender<Answer>,
    mut on_packets: impl FnMut(Vec<Vec<u8>>),
) {
    let mut received = Vec::new();
    let mut answer = Vec::new();
    // An error of the stream closes `answers`, so the run loop finds the relay ended and replaces it.
    while let Some(Ok(chunk)) = output.next().await {
        received.extend_from_slice(chunk.as_ref());
        let mut rest = received.as_slice();
        let mut packets = Vec::new();
        let mut complete = Vec::new();
        while let Some((kind, body)) = take_frame(&mut rest) {
            match (kind, body) {
                (PACKET, _) => packets.push(body.to_vec()),
                (ANSWER, _) => answer.extend_from_slice(body),
                (DONE, _) => complete.push(Ok(std::mem::take(&mut answer))),
                (FAILURE, [errno, action @ ..]) => {
                    let action = String::from_utf8_lossy(action).into_owned();
                    complete.push(Err(RelayError::Kernel { action, errno: (*errno).into() }));
                }
                _ => return tracing::warn!(kind, "a relay sent an unknown frame"),
            }
        }
        received.drain(..received.len() - rest.len());
        on_packets(packets);
        if complete.into_iter().any(|answer| answers.send(answer).is_err()) {
            return;
        }
    }
}

/// Takes the kind and the body of the first frame, if it is complete.
fn take_frame<'a>(bytes: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let (head, rest) = bytes.split_first_chunk()?;
    let (kind, length) = parse_header(*head);
    let (body, rest) = rest.split_at_checked(length)?;
    *bytes = rest;
    Some((kind, body))
}
