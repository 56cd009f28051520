//! What the cluster and each of its nodes say about themselves.

use serde_json::Value as Json;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// A fact, or why it could not be read.
pub type Part<T> = Result<T, String>;

/// Responses of the API, without their envelopes.
pub struct Facts {
    /// This machine's time, in seconds since the Unix epoch.
    pub now_s: i64,
    pub seal: Json,
    pub members: Part<Vec<Json>>,
    /// The answers of the members themselves, in the order of `members`.
    pub nodes: Vec<Node>,
    pub audit: Part<Json>,
    /// The accessor of the token that asks.
    pub own_accessor: String,
    /// Who has access to everything.
    pub access: Part<Json>,
    pub schedules: Part<Vec<Json>>,
    /// The numbers of leases.
    pub leases: Part<Json>,
    /// The background jobs that are parked.
    pub jobs: Part<Vec<Json>>,
    /// The key holders and their proofs of custody; null if the server is too old for them.
    pub holders: Part<Json>,
    /// The results of game days; null if the server is too old for them.
    pub game_days: Part<Json>,
    /// The status of a migration from Vault; null if the server does not say.
    pub migration: Json,
}

/// One member.
pub struct Node {
    pub id: u64,
    /// What only this node knows.
    pub own: Part<Json>,
    pub health: Part<Json>,
    pub seals: Part<Vec<Json>>,
}

impl Node {
    /// A member that could not be asked.
    #[must_use]
    pub fn silent(id: u64, why: &str) -> Self {
        Self {
            id,
            own: Err(why.to_owned()),
            health: Err(why.to_owned()),
            seals: Err(why.to_owned()),
        }
    }
}

/// A time in a response, in seconds since the Unix epoch.
pub(crate) fn seconds(time: &Json) -> Option<i64> {
    let time = OffsetDateTime::parse(time.as_str()?, &Rfc3339).ok()?;
    Some(time.unix_timestamp())
}
