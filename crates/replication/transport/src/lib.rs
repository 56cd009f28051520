//! Connections between the nodes of a cluster: QUIC with mutual TLS, and an in-memory replacement for tests.
//!
//! - [`Transport`] and [`Handler`] are the interface. Code above this crate does not use `quinn`.
//! - [`QuicTransport`] connects real nodes. Both sides check the other's certificate and membership.
//! - [`MemoryNetwork`] connects nodes inside one process. Its links can be cut, delayed and made lossy.
//! - [`ClusterAuthority`] issues node certificates. [`Identity`] is one node's certificate and key, checked.
//!
//! This crate handles only ciphertext and does not link `holdfast-crypto`. Decisions: `DESIGN.md`.

mod certs;
mod contract;
mod frames;
#[cfg(feature = "fuzzing")]
pub mod fuzz;
mod inbound_limits;
mod memory;
mod quic;
mod settings;
#[cfg(feature = "testing")]
pub mod testing;
mod wire;

pub use certs::{
    AuthorityError, CertificateRequest, ClusterAuthority, ClusterName, ClusterNameError, Identity,
    IdentityError, Invitation, IssuedCertificate, NodeKey, certificate_expires_at,
    is_signed_by_authority, normal_name, replace_public_file, replace_secret_file,
    write_secret_file,
};
pub use contract::{CallError, Channel, Handler, Part, PeerState, PeerStatus, Refused, Transport};
pub use frames::{FrameSink, FrameSource, Frames, OpenError, StreamError};
pub use memory::{MemoryNetwork, MemoryTransport, Packet, Verdict};
pub use quic::{BindError, QuicTransport};
pub use settings::Settings;
