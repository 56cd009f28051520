//! The AWS identity of this process, which signs the requests of settings without an access key.

use super::{Error, Key, region};
use crate::outbound;
use holdfast_cloud::aws::Chain;
use std::sync::OnceLock;
use url::Url;

static CHAIN: OnceLock<Chain> = OnceLock::new();

/// Lets this process use the identity in its environment. Only the program calls this, so tests,
/// simulations and fuzzers never find a developer's credentials or ask a metadata service.
pub fn enable_identity() {
    CHAIN.get_or_init(|| Chain::of_process().with_client(outbound::send_for_identity));
}

/// The key that signs a request to `url`: the given one or, if that is empty, the process's.
pub(crate) async fn signing_key(given: &Key, service: &str, url: &Url) -> Result<Key, Error> {
    match (given.id.is_empty(), given.secret.is_empty()) {
        (false, false) => return Ok(given.clone()),
        (true, true) => {}
        _ => {
            let text = "set both the ID and the secret of the access key, or neither";
            return Err(Error::Settings(text));
        }
    }
    let host = url.host_str().unwrap_or_default();
    outbound::check_identity(host, region::is_endpoint(service, host)).map_err(Error::Settings)?;
    let chain = CHAIN
        .get()
        .ok_or(Error::Settings("there is no access key, and this process has no AWS identity"))?;
    Ok(chain.key().await?)
}
