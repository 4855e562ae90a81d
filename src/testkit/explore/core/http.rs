//! Recognises HTTP/1 in the bytes of a connection, and the addresses of a project in the words of a command.

/// The method and the target, if these bytes begin a request.
pub(crate) fn request_line(bytes: &[u8]) -> Option<(&str, &str)> {
    let mut words = bytes.splitn(3, |byte| *byte == b' ');
    let (method, target, version) = (words.next()?, words.next()?, words.next()?);
    let is_request = method.iter().all(u8::is_ascii_uppercase)
        && target.starts_with(b"/")
        && version.starts_with(b"HTTP/1.");
    is_request.then_some((str::from_utf8(method).ok()?, str::from_utf8(target).ok()?))
}

/// Reads the status of an answer from its first bytes, in whichever pieces they arrive.
#[derive(Default)]
pub(crate) struct StatusReader(Vec<u8>);

impl StatusReader {
    /// Returns the final status once it is known. An answer that is not HTTP has the status 0.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Option<u16> {
        self.0.extend_from_slice(bytes);
        loop {
            let digits = self.0.get("HTTP/1.1 ".len().."HTTP/1.1 200".len())?;
            let status = String::from_utf8_lossy(digits).parse().unwrap_or(0);
            // After 101, the connection speaks another protocol.
            if status / 100 != 1 || status == 101 {
                self.0.clear();
                return Some(status);
            }
            self.0.drain(..self.0.windows(4).position(|window| window == b"\r\n\r\n")? + 4);
        }
    }
}

/// Replaces a port of this machine in the addresses that a text has.
pub(crate) fn replace_port(text: &str, old: u16, new: u16) -> String {
    ["localhost", "127.0.0.1"].iter().fold(text.to_owned(), |text, host| {
        let address = format!("{host}:{old}");
        let port_before =
            |rest: &str| if rest.starts_with(|next: char| next.is_ascii_digit()) { old } else { new };
        let joined = text
            .split(&address)
            .map(str::to_owned)
            .reduce(|done, rest| format!("{done}{host}:{}{rest}", port_before(&rest)));
        joined.unwrap_or_default()
    })
}
