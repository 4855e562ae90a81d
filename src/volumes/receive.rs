//! The receiving side of a copy.

use std::path::Path;
use std::time::Duration;

use mesita_api::volume_orders::TransferError;

use crate::apply::Applier;
use crate::blocks::{BLOCK_BYTES, Blocks, digest};
use crate::entry::below;
use crate::error::unexpected;
use crate::link::Link;
use crate::records::{Record, RecordReader, RecordWriter};
use crate::walk::{Walk, seconds_before_now};
use crate::{Meter, Place, Result, failed};

/// The times of files may lag behind the clock by this much.
pub(crate) const TIME_MARGIN: Duration = Duration::from_secs(2);

/// Receives a copy for the order with this epoch, until the sender ends. Blocks.
///
/// # Errors
/// The volume has data and `may_replace` is false, a file cannot be written, or the link broke.
pub fn receive(link: Link, place: &Place, epoch: u64, may_replace: bool) -> Result<()> {
    let Link { mut reader, mut writer } = link;
    let mut staging = place.claim(epoch)?;
    if staging.is_installed() {
        staging.install()?;
        return writer.send(&Record::Installed);
    }
    let root = staging.open(may_replace, false)?;
    let began = seconds_before_now(TIME_MARGIN);
    writer.send(&Record::Done)?;
    loop {
        match reader.next()? {
            Record::List(seed, true) => list(&root, seed, began, &mut writer, &Meter::default())?,
            Record::List(seed, false) => {
                // The sender answers the beginning of the listing before it has its end.
                let meter = Meter::default();
                std::thread::scope(|scope| {
                    let listing = scope.spawn(|| {
                        let listed = list(&root, seed, i64::MIN, &mut writer, &meter);
                        // The sender waits for the rest of the listing, and the pass for the sender.
                        listed.inspect_err(|error| {
                            if error.is_lasting {
                                drop(writer.fail(error))
                            }
                        })
                    });
                    let applied = apply_pass(&mut reader, &root).inspect_err(|_| {
                        meter.cancel();
                        reader.close();
                    });
                    let listed = listing
                        .join()
                        .unwrap_or_else(|_| Err(TransferError::lasting("the listing has crashed")));
                    listed.or_else(|error| if error.is_lasting { Err(error) } else { Ok(()) }).and(applied)
                })?;
                writer.send(&Record::Done)?;
            }
            first @ Record::Entry(_) => {
                reader.put_back(first);
                apply_pass(&mut reader, &root)?;
                writer.send(&Record::Done)?;
            }
            Record::Install => {
                staging.seal()?;
                staging.install()?;
                return writer.send(&Record::Done);
            }
            Record::End => return Ok(()),
            _ => return Err(unexpected()),
        }
    }
}

fn apply_pass(reader: &mut RecordReader, root: &Path) -> Result<()> {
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

/// Lists all entries, with the digests of the files that have changed since a time. Only these keep a stamp.
fn list(root: &Path, seed: u64, changed_since: i64, writer: &mut RecordWriter, meter: &Meter) -> Result<()> {
    let (mut walk, mut buffer) = (Walk::new(root), vec![0; BLOCK_BYTES]);
    while let Some(mut found) = walk.next()? {
        meter.advance(0)?;
        let file = found.file.filter(|_| found.changed_seconds >= changed_since);
        found.entry.stamp = Vec::from_iter(file.is_some().then_some(1));
        writer.entry(&found.entry)?;
        let Some(file) = file else { continue };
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
