//! A request: operation, path, query, body.

use crate::error::CallError;
use crate::nodes::NodeHealth;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;
use std::time::Duration;

/// How fresh a read must be. Servers other than Holdfast ignore it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// Sees every write acknowledged before.
    #[default]
    Linearizable,
    /// Sees a state that is at most this old.
    Bounded(Duration),
    /// Sees the node's current state, however old.
    Stale,
}

impl Consistency {
    /// The header's value; none for the default.
    pub(crate) fn header(self) -> Option<String> {
        match self {
            Self::Linearizable => None,
            Self::Bounded(age) => Some(format!("bounded={}ms", age.as_millis())),
            Self::Stale => Some("stale".to_owned()),
        }
    }
}

/// What can be done about a request that got no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replay {
    Safe,
    /// It would take effect twice.
    Unsafe,
    /// Its answer exists only once, as key shares do, so the client even waits for a node that hangs.
    Irreplaceable,
}

impl Replay {
    /// What the method and path alone show. No write is safe by its path, which can begin with a namespace or name a
    /// KV secret. It gets an idempotency key, and the server runs it again if its route is repeatable. Typed calls declare
    /// more, for servers without keys.
    pub(crate) fn of(method: &reqwest::Method, path: &str) -> Self {
        let components: Vec<&str> = path.trim_matches('/').split('/').collect();
        match (method.as_str(), &components[..]) {
            ("GET", [_, "data" | "metadata", ..]) => Self::Safe,
            // These reads create credentials.
            (
                "GET",
                [.., "creds" | "sts", _]
                | [.., "roleset" | "static-account", _, "key"]
                | [.., "gcp", "key", _],
            ) => Self::Unsafe,
            ("GET", [.., "cubbyhole", "response"]) => Self::Irreplaceable,
            ("GET" | "HEAD" | "LIST" | "SCAN", _) => Self::Safe,
            (
                _,
                ["sys", "init" | "rekey" | "rotate" | "generate-root" | "generate-root-token", ..]
                | [.., "sys", "wrapping", "unwrap" | "rewrap"],
            ) => Self::Irreplaceable,
            _ => Self::Unsafe,
        }
    }

    /// The states of a node in which the client stops waiting for it.
    pub(crate) const fn gives_up(self) -> &'static [NodeHealth] {
        match self {
            Self::Safe => &[NodeHealth::Unfit, NodeHealth::Hung],
            Self::Unsafe => &[NodeHealth::Hung],
            Self::Irreplaceable => &[],
        }
    }
}

/// A request. It has no `Debug` because its body may be secret.
#[derive(Clone)]
pub struct Request {
    pub(crate) method: reqwest::Method,
    pub(crate) path: String,
    pub(crate) query: Vec<(String, String)>,
    pub(crate) body: Option<Json>,
    pub(crate) merge_patch: bool,
    pub(crate) replay: Replay,
    pub(crate) any_status: bool,
    pub(crate) once: bool,
    pub(crate) refuses_lockout: bool,
    pub(crate) consistency: Option<Consistency>,
}

impl Request {
    fn new(method: reqwest::Method, path: &str) -> Self {
        let replay = Replay::of(&method, path);
        Self {
            method,
            path: path.to_owned(),
            query: Vec::new(),
            body: None,
            merge_patch: false,
            replay,
            any_status: false,
            once: false,
            refuses_lockout: false,
            consistency: None,
        }
    }

    /// GET. Paths are not encoded and do not begin with `/v1/`.
    #[must_use]
    pub fn get(path: &str) -> Self {
        Self::new(reqwest::Method::GET, path)
    }

    /// LIST, sent as `GET ?list=true` because some proxies refuse the verb.
    #[must_use]
    pub fn list(path: &str) -> Self {
        Self::get(path).query("list", "true").repeatable()
    }

    /// SCAN, a recursive LIST.
    #[must_use]
    pub fn scan(path: &str) -> Self {
        Self::get(path).query("scan", "true").repeatable()
    }

    /// POST with a JSON object.
    #[must_use]
    pub fn post(path: &str, body: Json) -> Self {
        Self { body: Some(body), ..Self::new(reqwest::Method::POST, path) }
    }

    /// PATCH with a JSON merge patch.
    #[must_use]
    pub fn patch(path: &str, body: Json) -> Self {
        Self { body: Some(body), merge_patch: true, ..Self::new(reqwest::Method::PATCH, path) }
    }

    /// DELETE.
    #[must_use]
    pub fn delete(path: &str) -> Self {
        Self::new(reqwest::Method::DELETE, path)
    }

    /// Adds a JSON object as the body.
    #[must_use]
    pub fn with_body(mut self, body: Json) -> Self {
        self.body = Some(body);
        self
    }

    /// Makes the server answer 400 to a change of a policy, an auth method or an identity after which
    /// it would reject this request.
    #[must_use]
    pub fn refusing_lockout(mut self) -> Self {
        self.refuses_lockout = self.method != reqwest::Method::GET;
        self
    }

    /// Adds a query parameter.
    #[must_use]
    pub fn query(mut self, name: &str, value: impl Into<String>) -> Self {
        self.query.push((name.to_owned(), value.into()));
        self
    }

    /// Overrides the client's consistency.
    #[must_use]
    pub const fn consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = Some(consistency);
        self
    }

    /// Declares a write of a KV secret, which gets an idempotency key even if the cluster has none for other routes, as before
    /// data format 18. With other servers this has no effect.
    #[must_use]
    pub const fn once(mut self) -> Self {
        self.once = true;
        self
    }

    /// Declares that carrying the request out twice does no harm, so that it is repeated if its answer is lost.
    #[must_use]
    pub const fn repeatable(mut self) -> Self {
        self.replay = Replay::Safe;
        self
    }

    /// Accepts any status as an answer, instead of trying again. For `sys/health`, whose status is the answer.
    #[must_use]
    pub const fn any_status(mut self) -> Self {
        self.any_status = true;
        self
    }

    /// The path, not encoded.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The nodes that should not get this request. Those for `sys/`, such as key shares, can be meant for an unfit one.
    pub(crate) fn avoided(&self) -> &'static [NodeHealth] {
        match self.path.trim_start_matches('/').starts_with("sys/") {
            true => &[NodeHealth::Hung],
            false => &[NodeHealth::Unfit, NodeHealth::Hung],
        }
    }

    /// The encoded path, `/v1/` included.
    pub(crate) fn encoded_path(&self) -> Result<String, CallError> {
        let path = self.path.trim_start_matches('/');
        if path.split('/').any(|component| matches!(component, "." | "..")) {
            return Err(CallError::InvalidRequest("a path must not contain \".\" or \"..\""));
        }
        let mut out = String::from("/v1/");
        for (at, component) in path.split('/').enumerate() {
            if at > 0 {
                out.push('/');
            }
            out.extend(utf8_percent_encode(component, ESCAPED));
        }
        Ok(out)
    }
}

/// Everything except the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_components_are_encoded() {
        let encoded = |path: &str| Request::get(path).encoded_path().unwrap();
        assert_eq!(encoded("secret/data/a b"), "/v1/secret/data/a%20b");
        assert_eq!(encoded("/secret/a?b#c%2f/"), "/v1/secret/a%3Fb%23c%252f/");
        assert!(Request::get("a/../b").encoded_path().is_err());
        assert!(Request::get("a/./b").encoded_path().is_err());
    }

    #[test]
    fn only_harmless_requests_are_repeated() {
        let post = |path| Request::post(path, Json::Null);
        for (request, expected) in [
            (Request::list("kv/creds/a"), Replay::Safe),
            (Request::get("secret/data/creds/a"), Replay::Safe),
            (Request::get("db/static-creds/a"), Replay::Safe),
            (post("auth/token/renew-self"), Replay::Unsafe),
            (Request::get("team/db/creds/a"), Replay::Unsafe),
            (Request::delete("a"), Replay::Unsafe),
            (post("sys/rekey/update"), Replay::Irreplaceable),
        ] {
            assert_eq!(request.replay, expected, "{}", request.path);
        }
    }

    #[test]
    fn default_consistency_sends_no_header() {
        assert_eq!(Consistency::Linearizable.header(), None);
        assert_eq!(
            Consistency::Bounded(Duration::from_millis(250)).header().unwrap(),
            "bounded=250ms"
        );
    }
}
