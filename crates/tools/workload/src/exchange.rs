//! Requests to the nodes, and what their responses prove. All checkers depend on [`judge`].
//!
//! A refusal proves that a write had no effect only if the API guarantees it: by a status that is returned before
//! anything is committed (400, 403, 404, 405, 412, 413, 415, 429), or by `Retry-After` with a 503. Reads have no
//! effect, so their outcome is never unknown.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use holdfast_check::{Consistency, Outcome, Seen};
use reqwest::header::{HeaderMap, RETRY_AFTER};
use serde_json::Value as Json;
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

/// A token, share or other secret, without `Debug`, `Display` and `Serialize`. Clones share one copy, which is zeroized
/// in the end.
#[derive(Clone)]
pub struct Secret(Arc<Zeroizing<String>>);

impl Secret {
    /// Wraps a string.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self(Arc::new(Zeroizing::new(text.into())))
    }

    /// The string.
    #[must_use]
    pub fn expose(&self) -> &str {
        self.0.as_str()
    }

    /// The bytes that must not appear anywhere: a token without its prefix, or the decoded bytes of a share.
    #[must_use]
    pub fn canary(&self) -> Vec<u8> {
        let text = self.expose();
        if let Some((_, token)) = text.split_once('.') {
            return token.as_bytes().to_vec();
        }
        let share = hex::decode(text).or_else(|_| STANDARD.decode(text));
        share.unwrap_or_else(|_| text.as_bytes().to_vec())
    }
}

/// The nodes of a cluster: real processes, or simulated ones.
pub trait Nodes: Send + Sync + 'static {
    /// The ids of the nodes. There is at least one.
    fn ids(&self) -> Vec<u64>;

    /// The root token.
    fn root_token(&self) -> Secret;

    /// Sends a request to a node, at most once.
    fn exchange(&self, node: u64, request: Request) -> BoxFuture<'_, Exchange>;
}

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names explain themselves")]
pub enum Verb {
    Read,
    List,
    Write,
    Delete,
}

/// A request.
#[derive(Clone)]
pub struct Request {
    /// What it does.
    pub verb: Verb,
    /// Path after `/v1/`.
    pub path: String,
    /// The token; `None` for requests that need none.
    pub token: Option<Secret>,
    /// The JSON body, or null.
    pub body: Json,
    /// How fresh a read must be.
    pub consistency: Consistency,
    /// The version of a secret; `None`: the latest.
    pub version: Option<u64>,
    /// Time to live of the wrapped response, if it must be wrapped.
    pub wrap_ttl: Option<Duration>,
}

impl Request {
    /// A request without body.
    #[must_use]
    pub fn new(verb: Verb, path: impl Into<String>, token: Option<&Secret>) -> Self {
        Self {
            verb,
            path: path.into(),
            token: token.cloned(),
            body: Json::Null,
            consistency: Consistency::Linearizable,
            version: None,
            wrap_ttl: None,
        }
    }

    /// A write.
    #[must_use]
    pub fn write(path: impl Into<String>, token: Option<&Secret>, body: Json) -> Self {
        Self { body, ..Self::new(Verb::Write, path, token) }
    }
}

/// The result of sending a request once.
pub enum Exchange {
    /// The request was not sent.
    NotSent,
    /// The request was or may have been sent, but no complete response arrived.
    Lost,
    /// A complete response arrived.
    Answered(Response),
}

/// A complete response.
pub struct Response {
    /// HTTP status.
    pub status: u16,
    /// Whether it has `Retry-After`, which guarantees that the request had no effect.
    retry_after: bool,
    index: Option<u64>,
    age_ms: Option<u64>,
    /// Whether the node relied on its read lease.
    local: bool,
    /// The JSON body, or null.
    pub body: Json,
}

impl Response {
    /// Reads a response.
    #[must_use]
    pub fn new(status: u16, headers: &HeaderMap, body: &[u8]) -> Self {
        let text = |name: &str| headers.get(name)?.to_str().ok();
        Self {
            status,
            retry_after: headers.contains_key(RETRY_AFTER),
            index: text("x-vault-index").and_then(decode_index),
            age_ms: text("x-holdfast-age-ms").and_then(|age| age.parse().ok()),
            local: text("x-holdfast-read") == Some("local"),
            body: serde_json::from_slice(body).unwrap_or(Json::Null),
        }
    }

    /// Whether the request succeeded.
    #[must_use]
    pub const fn is_ok(&self) -> bool {
        matches!(self.status, 200 | 204)
    }

    /// The content: `data`, or the whole body if the response has no envelope.
    #[must_use]
    pub fn data(&self) -> &Json {
        self.body.get("data").unwrap_or(&self.body)
    }

    /// Whether one of its error messages contains this text.
    #[must_use]
    pub fn says(&self, words: &str) -> bool {
        let errors = self.body["errors"].as_array().into_iter().flatten();
        errors.filter_map(Json::as_str).any(|text| text.contains(words))
    }

    /// Whether a 404 is a valid result of reading a secret. It then has no error message, unless the state is older than
    /// the mount, as on a new node that replays the log. The checker of stale reads decides whether it may be that old.
    pub(crate) fn is_valid_miss(&self, consistency: Consistency) -> bool {
        let may_lag = consistency != Consistency::Linearizable;
        !self.says("") || may_lag && self.says("no handler for route")
    }

    /// A text in the body that is not empty.
    pub(crate) fn text(&self, pointer: &str) -> Option<String> {
        let text = self.body.pointer(pointer)?.as_str()?;
        (!text.is_empty()).then(|| text.to_owned())
    }

    /// The values of its headers, for the history.
    pub(crate) fn seen(&self) -> Seen {
        Seen { index: self.index, age_ms: self.age_ms, local: self.local, ..Seen::default() }
    }
}

/// The log index in the header `X-Vault-Index`: base64 of `v1:hf:<index>:<index>:`, as Vault's Go client expects it.
fn decode_index(header: &str) -> Option<u64> {
    let text = String::from_utf8(STANDARD.decode(header).ok()?).ok()?;
    let index = text.split(':').nth(2)?.parse().ok()?;
    (encode_index(index) == header).then_some(index)
}

pub(crate) fn encode_index(index: u64) -> String {
    STANDARD.encode(format!("v1:hf:{index}:{index}:"))
}

/// The kind of a request, as far as it matters for its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Changes nothing. A 404 is a valid result.
    Read,
    /// Changes something.
    Write,
    /// A write with a version that must match.
    Cas,
    /// A write with a credential in its body. A 400 means that it is not valid.
    Credential,
    /// Seals the cluster. A node seals itself even if it cannot seal the others, and then also returns 503 with
    /// `Retry-After`. So here the header does not guarantee that nothing happened.
    Seal,
}

impl Kind {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Cas => "check-and-set",
            Self::Credential => "write with a credential",
            Self::Seal => "seal",
        }
    }
}

/// How a response contradicts the API documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    Status,
    Body,
}

/// The outcome of a request. `read` extracts the result from a successful response or the 404 of a read, and returns
/// `None` if the body is invalid.
pub(crate) fn judge(
    kind: Kind,
    exchange: &Exchange,
    read: impl FnOnce(&Response) -> Option<Seen>,
) -> (Outcome, Option<Flaw>) {
    let no_proof = match kind {
        Kind::Read => Outcome::Unavailable,
        _ => Outcome::Unknown,
    };
    let response = match exchange {
        Exchange::NotSent => return (Outcome::Unavailable, None),
        Exchange::Lost => return (no_proof, None),
        Exchange::Answered(response) => response,
    };
    let outcome = match (response.status, kind) {
        (200 | 204, _) | (404, Kind::Read) => {
            return match read(response) {
                Some(seen) => (Outcome::Ok(seen), None),
                None => (no_proof, Some(Flaw::Body)),
            };
        }
        (400, Kind::Cas) if response.says("check-and-set parameter did not match") => {
            Outcome::CasMismatch
        }
        (400, Kind::Credential) | (403, _) => Outcome::Denied,
        (400 | 404 | 405 | 413 | 415, _) => return (Outcome::Unavailable, Some(Flaw::Status)),
        (503, Kind::Seal) => no_proof,
        (503, _) if response.retry_after && response.says("Vault is sealed") => Outcome::Sealed,
        (412 | 429 | 503, _) if response.retry_after => Outcome::Unavailable,
        (503, _) => no_proof,
        _ => return (no_proof, Some(Flaw::Status)),
    };
    (outcome, None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use Kind::{Cas, Credential, Read, Seal, Write};
    use Outcome::{CasMismatch, Denied, Sealed, Unavailable, Unknown};
    use reqwest::header::HeaderValue;
    use serde_json::json;

    const DONE: Outcome = Outcome::Ok(Seen {
        index: None,
        version: None,
        value: None,
        keys: Vec::new(),
        age_ms: None,
        local: false,
    });

    fn judged(kind: Kind, status: u16, retry: bool, text: &str) -> (Outcome, bool) {
        let mut headers = HeaderMap::new();
        if retry {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        let body = json!({ "errors": [text] }).to_string();
        let exchange = Exchange::Answered(Response::new(status, &headers, body.as_bytes()));
        let (outcome, flaw) = judge(kind, &exchange, |_| Some(Seen::default()));
        assert_ne!(flaw, Some(Flaw::Body));
        (outcome, flaw.is_some())
    }

    #[test]
    fn write_without_response_is_unknown_unless_unsent() {
        for kind in [Read, Write, Cas, Credential, Seal] {
            let outcome = |exchange| judge(kind, &exchange, |_| None).0;
            assert_eq!(outcome(Exchange::NotSent), Unavailable);
            let lost = if kind == Read { Unavailable } else { Unknown };
            assert_eq!(outcome(Exchange::Lost), lost, "{kind:?}");
        }
    }

    #[test]
    fn only_a_read_that_may_lag_can_miss_the_mount() {
        let valid = |errors: &[&str], consistency| {
            let body = json!({ "errors": errors }).to_string();
            Response::new(404, &HeaderMap::new(), body.as_bytes()).is_valid_miss(consistency)
        };
        let no_mount = ["no handler for route: route entry not found"];
        assert!(valid(&[], Consistency::Linearizable));
        assert!(valid(&no_mount, Consistency::Stale));
        assert!(!valid(&no_mount, Consistency::Linearizable));
        assert!(!valid(&["unsupported path"], Consistency::Stale));
    }

    #[test]
    fn invalid_body_proves_nothing() {
        for (kind, expected) in [(Read, Unavailable), (Write, Unknown)] {
            let response = Response::new(200, &HeaderMap::new(), b"");
            let found = judge(kind, &Exchange::Answered(response), |_| None);
            assert_eq!(found, (expected, Some(Flaw::Body)));
        }
    }

    #[test]
    fn status_codes_map_to_documented_outcomes() {
        const CAS: &str = "check-and-set parameter did not match the current version";
        for (kind, status, text, expected, unexpected) in [
            (Read, 200, "", DONE, false),
            (Write, 204, "", DONE, false),
            (Cas, 400, CAS, CasMismatch, false),
            (Cas, 400, "no data provided", Unavailable, true),
            (Write, 400, CAS, Unavailable, true),
            (Credential, 400, "invalid accessor", Denied, false),
            (Read, 403, "permission denied", Denied, false),
            (Write, 403, "permission denied", Denied, false),
            (Read, 404, "", DONE, false),
            (Write, 404, "", Unavailable, true),
            (Write, 429, "slow down", Unknown, true),
            (Write, 503, "Vault is sealed", Unknown, false),
            (Read, 503, "no answer in time", Unavailable, false),
            (Write, 500, "internal error", Unknown, true),
            (Read, 500, "internal error", Unavailable, true),
            (Write, 307, "", Unknown, true),
        ] {
            let found = judged(kind, status, false, text);
            assert_eq!(found, (expected, unexpected), "{kind:?} {status} {text}");
        }
    }

    #[test]
    fn retry_after_proves_no_effect_except_for_seals() {
        for (kind, status, text, expected, unexpected) in [
            (Read, 412, "behind", Unavailable, false),
            (Write, 429, "slow down", Unavailable, false),
            (Write, 503, "no leader", Unavailable, false),
            (Read, 503, "Vault is sealed", Sealed, false),
            (Cas, 503, "Vault is sealed", Sealed, false),
            (Seal, 503, "Vault is sealed", Unknown, false),
            (Write, 502, "a proxy", Unknown, true),
        ] {
            let found = judged(kind, status, true, text);
            assert_eq!(found, (expected, unexpected), "{kind:?} {status} {text}");
        }
    }

    #[test]
    fn canaries_are_the_secret_bytes() {
        let canary = |text: &str| Secret::new(text).canary();
        assert_eq!(canary("hvs.abc"), b"abc");
        assert_eq!(canary(&hex::encode([7; 33])), [7; 33]);
        assert_eq!(canary(&STANDARD.encode([7; 33])), [7; 33]);
        assert_eq!(canary("a-uuid"), b"a-uuid");
    }

    #[test]
    fn local_reads_are_recognized_by_their_header() {
        let mut headers = HeaderMap::new();
        assert!(!Response::new(200, &headers, b"").seen().local);
        headers.insert("x-holdfast-read", HeaderValue::from_static("local"));
        assert!(Response::new(200, &headers, b"").seen().local);
    }

    #[test]
    fn index_header_is_read() {
        assert_eq!(decode_index(&encode_index(42)), Some(42));
        for bad in ["", "42", "!!", &STANDARD.encode("v1:hf:4:5:")] {
            assert_eq!(decode_index(bad), None, "{bad}");
        }
    }
}
