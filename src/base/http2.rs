//! Settings that all HTTP/2 connections share.
//!
//! The `h2` crate closes a connection with `ENHANCE_YOUR_CALM` if too many small DATA frames wait to be read. Each such
//! frame uses up to 255 bytes of a budget, which is half of the connection window. A peer that obeys flow control can
//! fill a stream window with gRPC messages of 5 bytes, so the connection window must be about 100 times as large as the
//! stream window. The stream windows still bound the buffered data.

/// The connection window towards a peer that is trusted not to flood: the largest that HTTP/2 allows.
pub const TRUSTED_CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
