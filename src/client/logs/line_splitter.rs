//! Splits the output of a task into lines.

/// Maximum size of an unfinished line that is kept back until its end arrives, in bytes. Longer lines are split, so that
/// a task that never ends its line does not fill the memory.
const MAX_LINE_BYTES: usize = 16 * 1024 * 1024;

/// Splits output into lines.
#[derive(Debug, Default)]
pub struct LineSplitter {
    /// The beginning of a line whose end has not arrived.
    partial: Vec<u8>,
    /// Number of bytes before `partial`.
    begin: u64,
}

impl LineSplitter {
    /// Splits the kept-back bytes and the new ones into whole lines, which keep their newlines. Returns each line with the
    /// number of bytes before it. `all` includes an unfinished last line.
    pub fn split(&mut self, bytes: &[u8], all: bool) -> Vec<(u64, Vec<u8>)> {
        let mut lines = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.partial.extend(piece);
            if piece.ends_with(b"\n") {
                lines.push(self.take(self.partial.len()));
            }
        }
        if all && !self.partial.is_empty() {
            lines.push(self.take(self.partial.len()));
        } else if self.partial.len() > MAX_LINE_BYTES {
            lines.push(self.take(whole_characters(&self.partial)));
        }
        lines
    }

    fn take(&mut self, length: usize) -> (u64, Vec<u8>) {
        let (begin, rest) = (self.begin, self.partial.split_off(length));
        self.begin += length as u64;
        (begin, std::mem::replace(&mut self.partial, rest))
    }
}

/// The number of bytes before a last character whose end has not arrived.
fn whole_characters(bytes: &[u8]) -> usize {
    let is_unfinished = |begin: &usize| {
        str::from_utf8(&bytes[*begin..])
            .is_err_and(|error| error.valid_up_to() == 0 && error.error_len().is_none())
    };
    // A character has at most four bytes.
    (bytes.len().saturating_sub(3)..bytes.len()).find(is_unfinished).unwrap_or(bytes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_whole() {
        let mut splitter = LineSplitter::default();
        let line = |begin: u64, bytes: &[u8]| (begin, bytes.to_vec());
        assert_eq!(splitter.split(b"a\r\n\xff\nc", false), [line(0, b"a\r\n"), line(3, b"\xff\n")]);
        assert_eq!(splitter.split(b"d\n\ne", false), [line(5, b"cd\n"), line(8, b"\n")]);
        assert_eq!(splitter.split(b"", true), [line(9, b"e")]);
        assert!(splitter.split("x".repeat(1_000_000).as_bytes(), false).is_empty());
        assert_eq!(splitter.split(b"\n", false).len(), 1);
    }

    #[test]
    fn a_line_above_the_limit_is_split_between_two_characters() {
        let mut splitter = LineSplitter::default();
        let (begin, end) = "日\n".as_bytes().split_at(2);
        let lines = splitter.split(&[&vec![b'x'; MAX_LINE_BYTES], begin].concat(), false);
        assert_eq!(lines.iter().map(|(_, line)| line.len()).collect::<Vec<_>>(), [MAX_LINE_BYTES]);
        assert_eq!(splitter.split(end, false), [(MAX_LINE_BYTES as u64, "日\n".as_bytes().to_vec())]);
    }
}
