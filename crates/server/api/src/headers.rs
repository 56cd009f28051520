//! Reads request headers and gRPC metadata: token, namespace, freshness, media type.

use crate::dispatch::Origin;
use crate::inline_auth;
use holdfast_barrier::Freshness;
use holdfast_contract::{AUTHORIZATION as BASIC, Client, InlineAuth, Refusal};
use holdfast_core::index;
use holdfast_types::limits::TOKEN_BYTES_MAX;
use holdfast_types::parse_duration;
use http::header::{AUTHORIZATION, CONTENT_TYPE, COOKIE, HOST, PROXY_AUTHORIZATION};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use std::sync::Arc;
use std::time::Duration;

const TOKEN: HeaderName = HeaderName::from_static("x-vault-token");
const NAMESPACE: HeaderName = HeaderName::from_static("x-vault-namespace");
const INDEX: HeaderName = HeaderName::from_static("x-vault-index");
const INCONSISTENT: HeaderName = HeaderName::from_static("x-vault-inconsistent");
const CONSISTENCY: HeaderName = HeaderName::from_static("x-holdfast-consistency");
const WRAP_TTL: HeaderName = HeaderName::from_static("x-vault-wrap-ttl");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// Headers that handlers must not see, besides `Authorization`.
const CREDENTIALS: [HeaderName; 3] = [TOKEN, PROXY_AUTHORIZATION, COOKIE];
/// Maximum length of the `X-Vault-Namespace` header in bytes.
const NAMESPACE_BYTES_MAX: usize = 1024;

/// The client's token.
pub(crate) fn token(headers: &HeaderMap) -> Result<Option<String>, Refusal> {
    let own = headers.get(TOKEN);
    let bearer = || {
        let value = headers.get(AUTHORIZATION)?.as_bytes();
        let (scheme, rest) = value.split_at_checked(7)?;
        scheme
            .eq_ignore_ascii_case(b"bearer ")
            .then(|| HeaderValue::from_bytes(rest).ok())
            .flatten()
    };
    let Some(value) = own.cloned().or_else(bearer) else {
        return Ok(None);
    };
    if value.len() > TOKEN_BYTES_MAX {
        return Err(refuse("X-Vault-Token", "is too long"));
    }
    let text = value
        .to_str()
        .map_err(|_| refuse("X-Vault-Token", "has characters that are not allowed"))?;
    Ok(Some(text.trim().to_owned()).filter(|token| !token.is_empty()))
}

/// Basic credentials, for fields that are declared to read them.
pub(crate) fn basic(headers: &HeaderMap) -> Option<(String, String)> {
    let value = headers.get(AUTHORIZATION)?.to_str().ok()?;
    value.get(..6)?.eq_ignore_ascii_case("basic ").then(|| (BASIC.to_owned(), value.to_owned()))
}

/// The headers with the URL that the client used: `host`, which HTTP/2 sends in another place, and `x-forwarded-proto`,
/// unless a proxy has set it.
pub(crate) fn with_url(parts: &Parts, origin: &Origin) -> HeaderMap {
    let mut headers = parts.headers.clone();
    let authority = parts.uri.authority();
    if let Some(host) =
        authority.and_then(|host| HeaderValue::from_bytes(host.as_str().as_bytes()).ok())
    {
        headers.entry(HOST).or_insert(host);
    }
    let scheme = if origin.tls { "https" } else { "http" };
    headers.entry(FORWARDED_PROTO).or_insert(HeaderValue::from_static(scheme));
    headers
}

/// What the connection and the headers say about the client.
pub(crate) fn client(mut headers: HeaderMap, origin: &Origin) -> Client {
    let is_bearer = |value: &HeaderValue| {
        value.as_bytes().get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer"))
    };
    let authorization = headers.remove(AUTHORIZATION).filter(|value| !is_bearer(value));
    for name in CREDENTIALS {
        headers.remove(name);
    }
    let inline = headers.keys().filter(|name| name.as_str().starts_with(inline_auth::PREFIX));
    for name in inline.cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
    Client {
        proxy_trial: None,
        address: Some(origin.remote),
        certificates: Arc::clone(&origin.certificates),
        headers,
        authorization,
        wrap_ttl: None,
        upload: None,
        inline_auth: InlineAuth::No,
        is_head: false,
        has_unnormalized_path: false,
        wants_help: false,
        kv_v2_mount_components: None,
        waits: None,
        slot: holdfast_contract::RequestSlot::default(),
    }
}

/// The namespace, without slashes around it; empty for the root.
pub(crate) fn namespace(headers: &HeaderMap) -> Result<String, Refusal> {
    let Some(value) = headers.get(NAMESPACE) else {
        return Ok(String::new());
    };
    let text = value
        .to_str()
        .map_err(|_| refuse("X-Vault-Namespace", "has characters that are not allowed"))?;
    if text.len() > NAMESPACE_BYTES_MAX {
        return Err(refuse("X-Vault-Namespace", "is too long"));
    }
    Ok(text.trim().trim_matches('/').to_owned())
}

/// How fresh a read must be: linearizable by default. `X-Holdfast-Consistency` sets it. `X-Vault-Index` asks for a
/// state at this index or later; with `X-Vault-Inconsistent: forward-active-node` the read is linearizable instead.
pub(crate) fn freshness(headers: &HeaderMap) -> Result<Freshness, Refusal> {
    let mut seen = None;
    for value in headers.get_all(INDEX) {
        let found = value.to_str().ok().and_then(index::decode);
        seen = seen.max(Some(
            found.ok_or_else(|| refuse("X-Vault-Index", "is not an index of this cluster"))?,
        ));
    }
    let forward = match text(headers, INCONSISTENT, "X-Vault-Inconsistent")? {
        None | Some("" | "fail" | "await-state") => false,
        Some("forward-active-node") => true,
        Some(_) => {
            return Err(refuse(
                "X-Vault-Inconsistent",
                "must be fail, await-state or forward-active-node",
            ));
        }
    };
    let wanted =
        text(headers, CONSISTENCY, "X-Holdfast-Consistency")?.map(consistency).transpose()?;
    Ok(match (wanted, seen) {
        (Some(Freshness::Linearizable), _) => Freshness::Linearizable,
        (_, Some(_)) if forward => Freshness::Linearizable,
        (_, Some(index)) => Freshness::AtLeast(index),
        (Some(wanted), None) => wanted,
        (None, None) => Freshness::Linearizable,
    })
}

fn consistency(value: &str) -> Result<Freshness, Refusal> {
    match value.trim() {
        "" | "linearizable" => return Ok(Freshness::Linearizable),
        "stale" => return Ok(Freshness::Stale),
        _ => {}
    }
    let age = value.trim().strip_prefix("bounded=").and_then(|age| parse_duration(age).ok());
    age.and_then(|age| u64::try_from(age.as_millis()).ok()).map(Freshness::BoundedMs).ok_or_else(
        || refuse("X-Holdfast-Consistency", "must be linearizable, stale or bounded=DURATION"),
    )
}

/// Requested time to live of a wrapped response; `None` if the response must not be wrapped.
pub(crate) fn wrap_ttl(headers: &HeaderMap) -> Result<Option<Duration>, Refusal> {
    let ttl = text(headers, WRAP_TTL, "X-Vault-Wrap-TTL")?.unwrap_or_default();
    if ttl.is_empty() {
        return Ok(None);
    }
    let ttl = parse_duration(ttl).map_err(|_| refuse("X-Vault-Wrap-TTL", "must be a duration"))?;
    Ok((!ttl.is_zero()).then_some(ttl))
}

/// Refuses a PATCH without the content type of a merge patch.
pub(crate) fn require_merge_patch(headers: &HeaderMap) -> Result<(), Refusal> {
    if media_type(headers)
        .is_some_and(|kind| kind.eq_ignore_ascii_case("application/merge-patch+json"))
    {
        return Ok(());
    }
    Err(Refusal::MediaType("PATCH requires Content-Type: application/merge-patch+json".to_owned()))
}

/// The content type without parameters.
pub(crate) fn media_type(headers: &HeaderMap) -> Option<&str> {
    headers.get(CONTENT_TYPE)?.to_str().ok()?.split(';').next().map(str::trim)
}

fn text<'a>(
    headers: &'a HeaderMap,
    name: HeaderName,
    shown: &str,
) -> Result<Option<&'a str>, Refusal> {
    let Some(value) = headers.get(name) else {
        return Ok(None);
    };
    value
        .to_str()
        .map(|text| Some(text.trim()))
        .map_err(|_| refuse(shown, "has characters that are not text"))
}

fn refuse(header: &str, what: &str) -> Refusal {
    Refusal::Invalid(format!("header {header}: {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for (name, value) in pairs {
            map.append(*name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        map
    }

    fn fresh(pairs: &[(&'static str, &str)]) -> Option<Freshness> {
        freshness(&headers(pairs)).ok()
    }

    #[test]
    fn token_is_read_from_two_headers() {
        let found = |pairs: &[(&'static str, &str)]| token(&headers(pairs)).unwrap();
        assert_eq!(found(&[("x-vault-token", "hvs.a")]).as_deref(), Some("hvs.a"));
        assert_eq!(found(&[("authorization", "Bearer hvs.b")]).as_deref(), Some("hvs.b"));
        assert_eq!(found(&[("authorization", "bearer hvs.b")]).as_deref(), Some("hvs.b"));
        assert_eq!(
            found(&[("authorization", "Bearer b"), ("x-vault-token", "a")]).as_deref(),
            Some("a")
        );
        assert_eq!(found(&[("authorization", "Basic b")]), None);
        assert_eq!(found(&[("x-vault-token", "")]), None);
        assert!(token(&headers(&[("x-vault-token", &"a".repeat(9000))])).is_err());
        assert!(token(&headers(&[("x-vault-token", "é")])).is_err());
    }

    #[test]
    fn freshness_is_never_less_than_requested() {
        let seven = index::encode(7);
        let nine = index::encode(9);
        assert_eq!(fresh(&[]), Some(Freshness::Linearizable));
        assert_eq!(
            fresh(&[("x-vault-index", &nine), ("x-vault-index", &seven)]),
            Some(Freshness::AtLeast(9))
        );
        assert_eq!(fresh(&[("x-holdfast-consistency", "stale")]), Some(Freshness::Stale));
        assert_eq!(
            fresh(&[("x-holdfast-consistency", "bounded=250ms")]),
            Some(Freshness::BoundedMs(250))
        );
        assert_eq!(
            fresh(&[("x-vault-index", &seven), ("x-holdfast-consistency", "stale")]),
            Some(Freshness::AtLeast(7))
        );
        assert_eq!(
            fresh(&[("x-vault-index", &seven), ("x-holdfast-consistency", "linearizable")]),
            Some(Freshness::Linearizable)
        );
        assert_eq!(
            fresh(&[("x-vault-index", &seven), ("x-vault-inconsistent", "forward-active-node")]),
            Some(Freshness::Linearizable)
        );
        for bad in [
            ("x-vault-index", "djE6YTpi"),
            ("x-vault-inconsistent", "maybe"),
            ("x-holdfast-consistency", "bounded"),
            ("x-holdfast-consistency", "bounded=-1s"),
        ] {
            assert_eq!(fresh(&[bad]), None, "{bad:?}");
        }
    }

    #[test]
    fn patch_requires_merge_patch_content_type() {
        for good in ["application/merge-patch+json", "Application/Merge-Patch+JSON; charset=utf-8"]
        {
            assert!(require_merge_patch(&headers(&[("content-type", good)])).is_ok(), "{good}");
        }
        for bad in ["application/json", ""] {
            let refused = require_merge_patch(&headers(&[("content-type", bad)]));
            assert!(matches!(refused, Err(Refusal::MediaType(_))), "{bad}");
        }
        assert!(require_merge_patch(&headers(&[])).is_err());
    }

    #[test]
    fn response_wrapping_is_refused() {
        let ttl = |text: &str| wrap_ttl(&headers(&[("x-vault-wrap-ttl", text)])).ok();
        assert_eq!(ttl("5m"), Some(Some(Duration::from_secs(300))));
        assert_eq!(ttl("0"), Some(None));
        assert_eq!(ttl("soon"), None);
    }
}
