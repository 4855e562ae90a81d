//! Compresses the body of a response while it is streamed.

use std::io::{self, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use mesita_definitions::route_rules::Encoding;
use tokio::sync::OwnedSemaphorePermit;

/// Maximum number of responses that are compressed concurrently. Each needs up to 1.5 MB. Others are sent uncompressed.
pub(super) const MAX_ENCODERS: usize = 256;
/// The fastest levels, because the same threads serve all other routes.
const GZIP_LEVEL: u32 = 1;
const ZSTD_LEVEL: i32 = 1;

/// The compression state of one response.
pub(super) struct Encoder {
    stream: Stream,
    /// Whether some input is not yet in the output.
    has_buffered_input: bool,
    _permit: OwnedSemaphorePermit,
}

enum Stream {
    Gzip(GzEncoder<Vec<u8>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Encoder {
    /// `length` is the size of the body, if it is known. zstd then allocates less for a small body.
    pub(super) fn new(
        encoding: Encoding,
        length: Option<u64>,
        permit: OwnedSemaphorePermit,
    ) -> io::Result<Self> {
        let stream = match encoding {
            Encoding::Gzip => Stream::Gzip(GzEncoder::new(Vec::new(), Compression::new(GZIP_LEVEL))),
            Encoding::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                encoder.set_pledged_src_size(length)?;
                Stream::Zstd(encoder)
            }
        };
        Ok(Self { stream, has_buffered_input: false, _permit: permit })
    }

    /// Adds input, and returns the output that is complete so far.
    pub(super) fn write(&mut self, input: &[u8]) -> io::Result<Bytes> {
        self.has_buffered_input |= !input.is_empty();
        self.writer().write_all(input)?;
        Ok(self.take_output())
    }

    /// Returns the output with which the client can decode all input so far.
    pub(super) fn flush(&mut self) -> io::Result<Bytes> {
        if std::mem::take(&mut self.has_buffered_input) {
            self.writer().flush()?;
        }
        Ok(self.take_output())
    }

    /// Adds the last input, and returns the rest of the output.
    pub(super) fn finish(mut self, input: &[u8]) -> io::Result<Bytes> {
        self.writer().write_all(input)?;
        let output = match self.stream {
            Stream::Gzip(encoder) => encoder.finish()?,
            Stream::Zstd(encoder) => encoder.finish()?,
        };
        Ok(output.into())
    }

    fn writer(&mut self) -> &mut dyn Write {
        match &mut self.stream {
            Stream::Gzip(encoder) => encoder,
            Stream::Zstd(encoder) => encoder,
        }
    }

    fn take_output(&mut self) -> Bytes {
        let output = match &mut self.stream {
            Stream::Gzip(encoder) => encoder.get_mut(),
            Stream::Zstd(encoder) => encoder.get_mut(),
        };
        std::mem::take(output).into()
    }
}
