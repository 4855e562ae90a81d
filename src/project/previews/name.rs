//! Derives the name of a preview from a branch name or a pull request number.

use mesita_client::{ClientError, Result};
use mesita_messages::previews::{MAX_NAME_BYTES, is_valid_name};

/// Length of the dash and the checksum that follow a changed name.
const SUFFIX_BYTES: usize = 9;

/// Returns `text` if it is a valid name. Otherwise, returns a readable part of it with a checksum, so that `fix/login`
/// and `Fix_Login` get different previews.
///
/// # Errors
/// The text is empty, as an unset variable would be.
pub fn preview_name(text: &str) -> Result<String> {
    if is_valid_name(text) {
        return Ok(text.to_owned());
    }
    if text.trim().is_empty() {
        return Err(ClientError::usage("the name of the preview is empty").hint("use a name such as pr-12"));
    }
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut readable = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
    readable.truncate(MAX_NAME_BYTES - SUFFIX_BYTES);
    let name = format!("{}-{:08x}", readable.trim_end_matches('-'), crc32c::crc32c(text.as_bytes()));
    Ok(name.trim_start_matches('-').to_owned())
}
