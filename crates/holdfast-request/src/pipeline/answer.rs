//! The result of a request, for the HTTP layer.

use holdfast_contract::{Refusal, Reply};

/// The response to a request, before it is serialized.
pub struct Answer {
    /// The content, or an error.
    pub result: Result<Reply, Refusal>,
    /// The request's id.
    pub request_id: String,
    /// Kind of the request's mount; empty if no mount was found.
    pub mount_type: String,
    /// The index of the state that the response was read from, for `X-Vault-Index`; `None` if it was not read from
    /// stored state.
    pub index: Option<u64>,
    /// Maximum age of that state in milliseconds. `None` for linearizable reads, or if the age is unknown.
    pub age_ms: Option<u64>,
    /// What a rate limit quota allows the client, if the response shows it.
    pub rate: Option<RateState>,
}

/// What a rate limit quota allows a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateState {
    /// Number of requests per interval.
    pub limit: u64,
    /// Number of requests left.
    pub remaining: u64,
    /// Seconds until the client can send `limit` requests again.
    pub reset_s: u64,
}
