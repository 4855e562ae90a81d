//! The receiving side of a copy.

use std::path::Path;

use mesita_api::volume_orders::TransferError;

use crate::apply::Applier;
use crate::blocks::{BLOCK_BYTES, Blocks, digest};
use crate::entry::below;
use crate::error::unexpected;
use crate::link::Link;
use crate::read_ahead::ReadAhead;
use crate::records::{Record, RecordReader, RecordWriter};
use crate::walk::InodeTime;
use crate::write_back::WriteBack;
use crate::{Place, ProgressMeter, Result, Staging, failed};

/// Receives a copy for the order with this epoch, until the sender ends. `install` puts the complete copy in its place. Blocks.
///
/// # Errors
/// The volume has data and `may_replace` is false, a file cannot be written, or the link broke.
pub fn receive(
    link: Link,
    place: &Place,
    epoch: u64,
    may_replace: bool,
    install: impl FnOnce(&mut Staging) -> Result<()>,
) -> Result<()> {
    let Link { mut reader, mut writer } = link;
    let mut staging = place.claim(epoch)?;
    if staging.is_installed() {
        staging.install()?;
        return writer.send(&Record::Installed);
    }
    let root = staging.open(may_replace, false)?;
    let mut write_back = WriteBack::new(&root);
    writer.send(&Record::Done)?;
    loop {
        let request = reader.next()?;
        // The disk still writes the last pass while this listing reads it.
        if let Record::List(seed, true) = request {
            list(&root, seed, staging.compared_at()?, &mut writer, &ProgressMeter::default())?;
        }
        write_back.wait()?;
        match request {
            Record::List(_, true) => {
                staging.note_comparison()?;
                writer.send(&Record::Done)?;
            }
            Record::List(seed, false) => {
                staging.note_comparison()?;
                write_back = list_and_apply(&root, seed, &mut reader, &mut writer)?;
                writer.send(&Record::Done)?;
            }
            first @ Record::Entry(_) => {
                reader.put_back(first);
                write_back = apply_pass(&mut reader, &root)?;
                writer.send(&Record::Done)?;
            }
            Record::Install => {
                staging.seal()?;
                install(&mut staging)?;
                return writer.send(&Record::Done);
            }
            Record::End => return writer.send(&Record::Done),
            _ => return Err(unexpected()),
        }
    }
}

/// Lists all that an earlier attempt has left. The sender answers the beginning of the listing before it has its end.
fn list_and_apply(
    root: &Path,
    seed: u64,
    reader: &mut RecordReader,
    writer: &mut RecordWriter,
) -> Result<WriteBack> {
    let meter = ProgressMeter::default();
    std::thread::scope(|scope| {
        let listing = scope.spawn(|| {
            let listed = list(root, seed, (i64::MIN, 0), writer, &meter);
            // The sender waits for the rest of the listing, and the pass for the sender.
            listed.inspect_err(|error| {
                if error.is_lasting {
                    drop(writer.fail(error))
                }
            })
        });
        let applied = apply_pass(reader, root).inspect_err(|_| {
            meter.cancel();
            reader.close();
        });
        let listed =
            listing.join().unwrap_or_else(|_| Err(TransferError::lasting("the listing has crashed")));
        listed.or_else(|error| if error.is_lasting { Err(error) } else { Ok(()) }).and(applied)
    })
}

fn apply_pass(reader: &mut RecordReader, root: &Path) -> Result<WriteBack> {
    let mut applier = Applier::new(root);
    loop {
        match reader.next()? {
            Record::Entry(entry) => applier.put(*entry)?,
            Record::Block(offset, data) => applier.write(offset, &data)?,
            Record::Zero(offset) => applier.clear(offset)?,
            Record::Remove(path) => applier.remove(&path)?,
            Record::End => return applier.finish(),
            _ => return Err(unexpected()),
        }
    }
}

/// Lists all entries. Of the regular files, only those that have changed since a time have a stamp, extended attributes and
/// digests.
fn list(
    root: &Path,
    seed: u64,
    changed_since: InodeTime,
    writer: &mut RecordWriter,
    meter: &ProgressMeter,
) -> Result<()> {
    let (mut walk, mut buffer) = (ReadAhead::new(root), vec![0; BLOCK_BYTES]);
    while let Some(mut found) = walk.next(|found| found.changed >= changed_since)? {
        meter.advance(0)?;
        found.entry.stamp = Vec::from_iter(found.file.is_some().then_some(1));
        writer.entry(&found.entry)?;
        let Some(file) = found.file else { continue };
        let (mut blocks, unreadable) = (Blocks::new(&file, &found.entry), |error| {
            failed("read", &below(root, &found.entry.path), error)
        });
        while let Some((offset, length)) = blocks.next().map_err(unreadable)? {
            meter.advance(0)?;
            blocks.read(offset, &mut buffer[..length]).map_err(unreadable)?;
            if let Some(digest) = digest(seed, &buffer[..length]) {
                writer.write(&Record::Digest(offset, digest))?;
            }
        }
    }
    writer.send(&Record::End)
}
