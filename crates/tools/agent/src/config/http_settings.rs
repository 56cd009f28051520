//! The HTTP settings of a listener. Each one takes effect or causes a warning.

use super::ConfigError;
use super::block::Block;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use std::collections::BTreeMap;
use std::time::Duration;

const JSON_LIMITS: [&str; 5] = [
    "max_json_depth",
    "max_json_string_value_length",
    "max_json_object_entry_count",
    "max_json_array_element_count",
    "max_json_token",
];
const TRUSTED_PROXIES: [&str; 5] = [
    "x_forwarded_for_authorized_addrs",
    "x_forwarded_for_hop_skips",
    "x_forwarded_for_client_cert_header",
    "x_forwarded_for_client_cert_header_decoders",
    "proxy_protocol_authorized_addrs",
];
const CORS: [&str; 3] = ["cors_enabled", "cors_allowed_origins", "cors_allowed_headers"];
const METRICS: [&str; 3] = ["telemetry", "profiling", "inflight_requests_logging"];
const OF_SERVER: [&str; 3] = ["cluster_address", "purpose", "disable_request_limiter"];
const UNENFORCED: [&str; 7] = [
    "chroot_namespace",
    "proxy_protocol_behavior",
    "x_forwarded_for_reject_not_authorized",
    "redact_addresses",
    "redact_cluster_name",
    "redact_version",
    "disable_replication_status_endpoints",
];

/// What a listener demands of requests and adds to responses. `None` selects the proxy's default.
pub(crate) struct HttpSettings {
    pub(crate) body_bytes: Option<usize>,
    pub(crate) token_bytes: Option<usize>,
    /// Counts from the previous response, so it also limits idle connections.
    pub(crate) head_time: Option<Duration>,
    pub(crate) body_time: Option<Duration>,
    /// Until the response begins.
    pub(crate) response_time: Option<Duration>,
    pub(crate) requires_forwarded_for: bool,
    /// By `default`, a class such as `2xx`, or a status.
    headers: BTreeMap<String, HeaderMap>,
}

impl HttpSettings {
    pub(super) fn read(block: &mut Block) -> Result<Self, ConfigError> {
        warn_of_server_keys(block);
        let mut time = |key| Ok(block.time(key)?.filter(|time| !time.is_zero()));
        let body_time = time("http_read_timeout")?;
        let head = [time("http_read_header_timeout")?, time("http_idle_timeout")?, body_time];
        let response = [time("max_request_duration")?, time("http_write_timeout")?];
        let positive = |size: i64| usize::try_from(size).ok().filter(|size| *size > 0);
        Ok(Self {
            body_bytes: block.number("max_request_size")?.and_then(positive),
            token_bytes: block.number("max_token_header_size")?.and_then(positive),
            head_time: head.into_iter().flatten().min(),
            body_time,
            response_time: response.into_iter().flatten().min(),
            requires_forwarded_for: block.flag("x_forwarded_for_reject_not_present")? == Some(true),
            headers: response_headers(block)?,
        })
    }

    /// Sets the custom headers of a response. The most specific value wins.
    pub(crate) fn add_headers(&self, status: StatusCode, headers: &mut HeaderMap) {
        let class = format!("{}xx", status.as_u16() / 100);
        for key in ["default", &class, status.as_str()] {
            headers.extend(self.headers.get(key).cloned().unwrap_or_default());
        }
    }
}

fn warn_of_server_keys(block: &mut Block) {
    block.without_effect(&JSON_LIMITS, "only the cluster parses request bodies");
    block.without_effect(&TRUSTED_PROXIES, "the agent trusts no proxy");
    block.without_effect(&CORS, "the cluster's sys/config/cors applies");
    block.without_effect(&METRICS, "the agent has no metrics");
    block.without_effect(&OF_SERVER, "it is a setting of Vault's server");
    block.without_effect(&["tls_prefer_server_cipher_suites"], "it is obsolete");
    block.without_effect(&UNENFORCED, "like Vault Agent, this one does not enforce it");
}

fn response_headers(listener: &mut Block) -> Result<BTreeMap<String, HeaderMap>, ConfigError> {
    let mut all = BTreeMap::<_, HeaderMap>::new();
    for labelled in listener.labelled("custom_response_headers")? {
        let (status, mut block) = (labelled.label.unwrap_or_default(), labelled.block);
        let is_status =
            status == "default" || status.replace("xx", "00").parse::<StatusCode>().is_ok();
        for key in block.keys() {
            let value = HeaderValue::from_bytes(block.names(&key)?.join("; ").as_bytes());
            let name = HeaderName::try_from(&key).ok().filter(|name| {
                let reserved = ["x-vault-", "content-length", "transfer-encoding"];
                !reserved.iter().any(|it| name.as_str().starts_with(it))
            });
            let (true, Some(name), Ok(value)) = (is_status, name, value) else {
                let text =
                    "must be a valid, unreserved header below a key such as default, 2xx or 200";
                return Err(block.invalid(&format!("{key} {text}")));
            };
            all.entry(status.clone()).or_default().insert(name, value);
        }
    }
    Ok(all)
}
