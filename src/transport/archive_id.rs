//! The digest by which the sender and the receiver of an archive know it.

use std::io::{self, Read};

use mesita_api::archives::ArchiveId;
use ring::digest::{Context, SHA256};

/// Bytes that are read at once to compute a digest.
const DIGEST_BUFFER_BYTES: usize = 256 << 10;

/// Reads a file to its end, and returns the ID that it has as an archive. `None` if it is empty. Blocks.
///
/// # Errors
/// The file cannot be read.
pub fn identify_archive(file: &mut impl Read) -> io::Result<Option<ArchiveId>> {
    let mut context = Context::new(&SHA256);
    let mut size_bytes = 0;
    let mut buffer = vec![0; DIGEST_BUFFER_BYTES];
    loop {
        let length = file.read(&mut buffer)?;
        if length == 0 {
            break;
        }
        context.update(&buffer[..length]);
        size_bytes += u64::try_from(length).map_err(io::Error::other)?;
    }
    let mut digest = [0; 32];
    digest.copy_from_slice(context.finish().as_ref());
    Ok((size_bytes > 0).then_some(ArchiveId { digest, size_bytes }))
}
