//! Tests of what only QUIC provides: certificate checks, limits on handshakes and malformed input, and release of the
//! port.

#![expect(clippy::unwrap_used, reason = "in a test, a failure to get that far is a failure")]

mod connections;
mod handshake_flood;
