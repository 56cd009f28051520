//! Tests of the QUIC transport and of the one in memory.

mod contract;
mod memory;
mod quic;
