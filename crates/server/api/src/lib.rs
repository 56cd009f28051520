//! HTTP, gRPC and the web UI on one listener: TLS, limits, status codes.
//!
//! ```text
//! listener ── connection ── router ─┬─ ui ── http_front ─┬─ dispatch ── Pipeline (the node's NodeService)
//!                                   ├─────── http_front ─┤
//!                                   ├ grpc ─ http_front ─┤
//!                                   └─────── grpc ───────┘
//! ```
//! All input is parsed and limited here ([`Limits`]) and nowhere else. One table (`status`) maps errors to HTTP and
//! gRPC codes. Error texts name the field that is wrong and never repeat its value. Behind a load balancer, `proxies`
//! finds the client's address before a request is admitted.
//!
//! # Limits against clients without a token
//! - Connections, small bodies and waiting reads take slots (`slots`). When none is free, a new client takes the one
//!   that has been idle longest, so slow clients cannot keep others out.
//! - Larger bodies share memory of their own and must arrive at a minimum rate (`body`).
//! - Responses must be received in time, and share a limited memory until then (`unsent`).
//! - Streams of events have limits of their own, and take no place of requests; over WebSockets, also none of connections
//!   (`events`).
//! - Snapshots are sent and received in parts (`transfer`), never as a whole in memory.
//! - Reads wait for a log index before they take a place in the general pool (`dispatch`).
//! - Requests that show a node's state, unseal it or recover the cluster have their own pools, also for bodies.

mod body;
mod connection;
mod cors;
mod dispatch;
mod events;
mod form_file;
mod grpc;
mod headers;
mod help;
mod http_front;
mod inline_auth;
mod json_limits;
mod limits;
mod listener;
mod proxies;
mod render;
mod request_task;
mod router;
mod slots;
mod status;
mod throttle;
mod tls;
mod transfer;
mod ui;
mod unread_bodies;
mod unsent_responses;
mod verb;

pub use dispatch::Pipeline;
pub use limits::Limits;
pub use listener::{BindError, Listener, ListenerOptions, Security};
pub use proxies::{ForwardedFor, Proxies, ProxyProtocol, TrustedProxies};
pub use render::response;
pub use tls::{ClientCerts, LiveTls, TlsError, TlsFiles};
