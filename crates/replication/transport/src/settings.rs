//! Timeouts and limits of a transport. [`Settings::default`] suits both a LAN and a WAN.

use std::time::Duration;

/// Timeouts and limits of one transport. [`crate::MemoryTransport`] ignores those that concern packets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// A connection that receives nothing for this long is closed. A longer time would delay the recovery from a
    /// partition, because QUIC's retransmissions back off.
    pub idle_timeout: Duration,
    /// How often the dialling side sends a keep-alive: four times within [`Self::idle_timeout`].
    pub keep_alive: Duration,
    /// Longest time for one dial, including the handshake and admission by the peer. Also limits how long an incoming
    /// handshake is kept.
    pub dial_timeout: Duration,
    /// Pause after the first failed dial. It doubles with each refusal, with jitter.
    pub backoff_min: Duration,
    /// Longest pause between dials.
    pub backoff_max: Duration,
    /// How long a call to a peer that is not connected waits for a dial in progress.
    pub connect_wait: Duration,
    /// Uses generic segmentation offload (GSO): 3.6 times the throughput on loopback. Some network cards and containers
    /// report support for it and then fail. Turn it off there.
    pub segmentation_offload: bool,
    /// How long a framed stream may make no progress. Long enough for a disk that is busy compacting. In memory, a lost
    /// frame is not sent again, so a stream there stalls for at most [`Self::idle_timeout`].
    pub stream_stall: Duration,
    /// How long [`crate::Transport::close`] waits for running handlers.
    pub drain: Duration,
    /// Most messages of one peer on one channel handled at the same time. More are refused.
    pub inbound_calls_max: usize,
    /// The same for [`crate::Channel::Plugin`]. It exceeds the number of requests that wait on a node by default, so
    /// plugins that hang leave room for the others.
    pub inbound_plugin_calls_max: usize,
    /// Most bytes of one peer's messages held at the same time. More are refused. Messages up to
    /// [`Self::SMALL_MESSAGE_BYTES`] are not counted, so that large messages cannot block heartbeats. Calls of
    /// plugins have a second such limit.
    pub inbound_bytes_max: usize,
    /// Most framed streams of one peer at the same time. More are refused.
    pub inbound_streams_max: usize,
}

impl Settings {
    /// Messages up to this size do not count against [`Self::inbound_bytes_max`].
    pub const SMALL_MESSAGE_BYTES: usize = 16 * 1024;
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            idle_timeout: Duration::from_secs(3),
            keep_alive: Duration::from_millis(700),
            dial_timeout: Duration::from_secs(2),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(1),
            connect_wait: Duration::from_millis(100),
            segmentation_offload: true,
            stream_stall: Duration::from_secs(10),
            drain: Duration::from_secs(5),
            inbound_calls_max: 512,
            inbound_plugin_calls_max: 3072,
            inbound_bytes_max: 128 * 1024 * 1024,
            inbound_streams_max: 4,
        }
    }
}
