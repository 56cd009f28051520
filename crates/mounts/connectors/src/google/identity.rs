//! The Google identity of this process, for settings without a key.

use crate::http::Error;
use crate::outbound;
use holdfast_cloud::google::{Chain, DOMAIN};
use std::fmt::Display;
use std::sync::OnceLock;
use url::Url;

static CHAIN: OnceLock<Chain> = OnceLock::new();

/// Lets this process use the identity in its environment. Only the program calls this, so tests,
/// simulations and fuzzers never find a developer's credentials or ask a metadata server.
pub fn enable_identity() {
    CHAIN.get_or_init(new_chain);
}

/// A chain that reaches Google through the node's proxy.
pub(crate) fn new_chain() -> Chain {
    Chain::of_process().with_client(outbound::send_for_identity)
}

/// The identity, if the current asker may send its token to this endpoint, which is empty for Google's.
///
/// Even on a host of Google, the path of a custom endpoint could turn a request into any other. With
/// other CA certificates, somebody else could answer for Google.
pub(crate) fn chain_for(endpoint: &str, ca_pem: &str) -> Result<&'static Chain, Error> {
    let url = Url::parse(endpoint).ok();
    let host = url.as_ref().and_then(Url::host_str).unwrap_or(DOMAIN);
    outbound::check_identity(host, endpoint.is_empty() && ca_pem.is_empty()).map_err(failed)?;
    let missing = || failed("there are no credentials, and this process has no Google identity");
    CHAIN.get().ok_or_else(missing)
}

pub(crate) fn failed(why: impl Display) -> Error {
    Error::Failed { host: "Google Cloud".to_owned(), why: why.to_string() }
}
