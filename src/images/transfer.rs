//! Sends the files of a folder that the engine lacks (github.com/tonistiigi/fsutil, `send.go`).
//!
//! Two jobs run at the same time: one describes all files, and the other sends the content of those that the engine
//! asks for. The engine has the others from an earlier build. Only a few pieces of content are in memory at any time.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::mpsc::Sender;
use tonic::{Status, Streaming};

use super::context::{Selection, SendError, describe_files};
use super::proto::{FileDescription, Packet, PacketKind};

/// Number of packets that wait until the engine takes them.
pub(super) const QUEUED_PACKETS: usize = 16;
/// Bytes of content in a packet. The engine accepts up to 4 MiB.
const CONTENT_BYTES: u64 = 256 << 10;

/// The files that the engine wants.
pub(super) struct Files {
    pub(super) folder: PathBuf,
    /// Patterns of the files; empty for all.
    pub(super) included: Vec<String>,
    /// Further paths, with the targets of links in them.
    pub(super) followed: Vec<String>,
    /// Patterns of files that are left out.
    pub(super) excluded: Vec<String>,
}

type Packets = Sender<Result<Packet, Status>>;

/// The paths of the files in the order of their descriptions.
type Paths = Arc<Mutex<Vec<String>>>;

/// Sends files until the engine has all of them. Reports a failure to the engine, which then ends the build with it.
pub(super) async fn send(files: Files, requests: Streaming<Packet>, packets: Packets) {
    let folder = files.folder.clone();
    let paths = Paths::default();
    let describe = {
        let paths = Arc::clone(&paths);
        let packets = packets.clone();
        blocking(move || describe(&files, &paths, &packets))
    };
    let sent = tokio::try_join!(describe, answer(&folder, &paths, requests, &packets));
    if let Err(problem) = sent {
        let error = Packet { kind: PacketKind::Error.into(), data: problem.into(), ..Packet::default() };
        // If the engine has ended the transfer, it knows why.
        let _ = packets.send(Ok(error)).await;
    }
}

/// Runs work that reads files.
async fn blocking(work: impl FnOnce() -> Result<(), String> + Send + 'static) -> Result<(), String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

fn put(packets: &Packets, packet: Packet) -> Result<(), SendError> {
    packets.blocking_send(Ok(packet)).map_err(|_| SendError::Ended)
}

/// Describes all files, and marks the end with an empty description.
fn describe(files: &Files, paths: &Paths, packets: &Packets) -> Result<(), String> {
    let selection = Selection::new(&files.folder, files.included.clone(), &files.followed, &files.excluded)
        .map_err(|error| error.to_string())?;
    let mut send = |file: FileDescription| {
        paths.lock().unwrap_or_else(PoisonError::into_inner).push(file.path.clone());
        put(packets, Packet { file: Some(file), ..Packet::default() })
    };
    let described = describe_files(&files.folder, &selection, &mut send);
    described.and_then(|()| put(packets, Packet::default())).map_err(|error| error.to_string())
}

/// Sends the content of the files that the engine asks for.
async fn answer(
    folder: &Path,
    paths: &Paths,
    mut requests: Streaming<Packet>,
    packets: &Packets,
) -> Result<(), String> {
    while let Some(request) = requests.message().await.map_err(|status| status.message().to_owned())? {
        match request.kind() {
            PacketKind::Request => {
                let id = request.id;
                let place = usize::try_from(id).unwrap_or(usize::MAX);
                let path = paths.lock().unwrap_or_else(PoisonError::into_inner).get(place).cloned();
                let path = path.ok_or_else(|| format!("there is no file with the number {id}"))?;
                let file = folder.join(&path);
                let packets = packets.clone();
                blocking(move || send_content(&file, &path, id, &packets).map_err(|error| error.to_string()))
                    .await?;
            }
            PacketKind::End => {
                let end = Packet { kind: PacketKind::End.into(), ..Packet::default() };
                return packets.send(Ok(end)).await.map_err(|_| SendError::Ended.to_string());
            }
            PacketKind::Error => return Err(String::from_utf8_lossy(&request.data).into_owned()),
            PacketKind::Description | PacketKind::Content => {}
        }
    }
    Ok(())
}

/// Sends the content of a file in pieces, and an empty one at the end.
fn send_content(file: &Path, path: &str, id: u32, packets: &Packets) -> Result<(), SendError> {
    let unreadable = |error| SendError::Unreadable { path: path.to_owned(), error };
    let mut file = File::open(file).map_err(unreadable)?;
    loop {
        let mut data = Vec::new();
        file.by_ref().take(CONTENT_BYTES).read_to_end(&mut data).map_err(unreadable)?;
        let is_last = data.is_empty();
        put(
            packets,
            Packet { kind: PacketKind::Content.into(), id, data: data.into(), ..Packet::default() },
        )?;
        if is_last {
            return Ok(());
        }
    }
}
