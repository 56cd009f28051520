//! Limits of a listener. Each bounds something that a client without a token could otherwise exhaust.

use holdfast_types::limits::{BODY_BYTES_MAX, REQUEST_TIME_MS_MAX};
use std::time::Duration;

/// Limits of one listener.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum number of connections that wait in the kernel to be accepted.
    pub backlog: u32,
    /// Maximum number of open connections. At the limit, a new connection replaces the one that has
    /// been idle longest.
    pub connections: usize,
    /// Maximum number of connections per IPv4 address or IPv6 /64 network. Clients behind NAT or
    /// an untrusted proxy share one address. The limit does not apply to trusted proxies, but to
    /// each client that a PROXY header names.
    pub connections_per_source: usize,
    /// Maximum number of event subscribers. Their WebSockets do not count as `connections`.
    pub subscribers: usize,
    /// No connection keeps a file descriptor with this number or a higher one.
    pub descriptor_ceiling: i32,
    /// Maximum number of requests in memory, at most half of them from one source. At the limit,
    /// the request that has waited longest, for example for its body, is rejected with 503.
    pub open_requests: usize,
    /// Maximum number of requests evaluated concurrently. Writes can take three quarters of these
    /// slots, and revocations have another quarter of their own.
    pub requests: usize,
    /// Maximum number of requests that wait for a slot. Beyond it, the newest request of the source
    /// with the most is rejected with 503.
    pub queued_requests: usize,
    /// Maximum number of concurrent requests to the reserved routes, which other requests cannot
    /// block: `sys/health`, `sys/seal-status`, `sys/unseal`, `sys/init`, `sys/leader` and
    /// `sys/recover`.
    pub reserved_requests: usize,
    /// Maximum number of reads that wait for the index in `X-Vault-Index`. At the limit, the read
    /// that has waited longest is rejected with 412.
    pub waiting_reads: usize,
    /// Maximum time that a read waits for its index before it is rejected with 412.
    pub index_time: Duration,
    /// Maximum time that a request is queued before it is rejected with 503.
    pub queue_time: Duration,
    /// Maximum size of a request body in bytes. A larger body is rejected with 413.
    pub body_bytes: usize,
    /// Maximum size of the body of a request without a token, in bytes.
    pub body_bytes_without_token: usize,
    /// Maximum size in bytes of a request body that, once it has arrived, is bounded like the
    /// headers: by the number of open requests.
    pub tiny_body_bytes: usize,
    /// Maximum size in bytes of a small request body. Small bodies have their own memory pool, and
    /// reserved routes accept only small bodies.
    pub small_body_bytes: usize,
    /// Maximum number of small request bodies in memory. At the limit, a new body replaces the one
    /// that has been arriving longest.
    pub small_bodies: usize,
    /// Maximum number of request bodies of reserved routes in memory. At the limit, a new body
    /// replaces the one that has been arriving longest.
    pub reserved_bodies: usize,
    /// Maximum total size in bytes of the large request bodies in memory. Beyond it, a request is
    /// rejected with 503.
    pub body_bytes_total: usize,
    /// Maximum time without data while a request body is received.
    pub body_silence: Duration,
    /// Minimum transfer rate of a request body or a response, in bytes per second.
    pub body_rate_min: u64,
    /// Maximum time for a client to receive a part of a response, in addition to the time that the
    /// minimum transfer rate allows. Then the connection is closed.
    pub response_time: Duration,
    /// Maximum total size in bytes of the responses that clients have not yet received. Beyond it,
    /// clients have only seconds to receive them.
    pub response_bytes_total: usize,
    /// Maximum duration of a request, from its headers to its response.
    pub request_time: Duration,
    /// Maximum time from a new connection to the headers of its first request, including the PROXY
    /// header and the TLS handshake.
    pub first_request_time: Duration,
    /// Maximum idle time between requests. It exceeds the 90 s idle timeout of common clients, so
    /// that the server does not close a connection that a client is about to use.
    pub idle_time: Duration,
    /// Maximum size of the request line and headers in bytes.
    pub head_bytes: u32,
    /// Maximum number of headers per request. HTTP/2 can repeat a header with a single byte, so the
    /// size limit alone does not bound memory.
    pub headers: usize,
    /// Maximum number of concurrent streams per HTTP/2 connection.
    pub streams: u32,
    /// Maximum time for in-flight requests to finish during a graceful shutdown.
    pub drain_time: Duration,
    /// Time for which idle connections stay open during a graceful shutdown. A response in that
    /// time tells the client to reconnect. Closing them immediately would leave a client that is
    /// sending unsure whether its request was executed.
    pub last_request_time: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            backlog: 4096,
            connections: 8192,
            connections_per_source: 4096,
            subscribers: 4096,
            descriptor_ceiling: i32::MAX,
            open_requests: 8192,
            requests: 1024,
            queued_requests: 1280,
            reserved_requests: 32,
            waiting_reads: 4096,
            index_time: Duration::from_secs(5),
            queue_time: Duration::from_secs(5),
            body_bytes: BODY_BYTES_MAX,
            body_bytes_without_token: 256 * 1024,
            tiny_body_bytes: 4 * 1024,
            small_body_bytes: 64 * 1024,
            small_bodies: 2048,
            reserved_bodies: 64,
            body_bytes_total: 8 * BODY_BYTES_MAX,
            body_silence: Duration::from_secs(15),
            body_rate_min: 16 * 1024,
            response_time: Duration::from_secs(30),
            response_bytes_total: 16 * BODY_BYTES_MAX,
            request_time: Duration::from_millis(REQUEST_TIME_MS_MAX),
            first_request_time: Duration::from_secs(10),
            idle_time: Duration::from_secs(100),
            head_bytes: 32 * 1024,
            headers: 100,
            streams: 128,
            drain_time: Duration::from_secs(10),
            last_request_time: Duration::from_millis(200),
        }
    }
}
