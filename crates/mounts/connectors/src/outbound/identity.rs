//! Who may use the node's cloud identity, and where it may be sent.
//!
//! A mount's administrator chooses its endpoint. Whoever runs that endpoint gets a token or a signed
//! request of the node, and can replay it at the cloud.

use super::{ASKER, Asker, Trust};
use crate::http::Request;
use holdfast_cloud::{Call, Sent};
use reqwest::header::{ACCEPT, CONTENT_TYPE};

/// Checks that the current asker may authenticate to `host` as the node. `is_of_cloud` says whether
/// the cloud itself serves the API there.
pub(crate) fn check_identity(host: &str, is_of_cloud: bool) -> Result<(), &'static str> {
    let asker = ASKER.try_with(Clone::clone).ok();
    let Some(asker) = asker.filter(|asker| asker.filter.trust == Trust::Root) else {
        return Err("only the root namespace can use the node's cloud identity; set credentials");
    };
    // The process itself, whose endpoints the operator has chosen.
    if asker.namespace.is_empty() {
        return Ok(());
    }
    let rules = &asker.filter.rules;
    if rules.deny_cloud_identity {
        return Err(
            "outbound.deny_cloud_identity in the node configuration forbids the node's cloud identity; set credentials",
        );
    }
    let mut listed = rules.cloud_identity_hosts.iter();
    if is_of_cloud || listed.any(|other| other.eq_ignore_ascii_case(host)) {
        return Ok(());
    }
    let setting = "outbound.cloud_identity_hosts";
    tracing::warn!(host, setting, "cloud identity withheld from an endpoint");
    Err(
        "the node's cloud identity is sent only to the cloud's own endpoints; set credentials, or ask an operator to add the host to outbound.cloud_identity_hosts in the node configuration",
    )
}

/// Sends a request of a credential chain through the node's proxy. All mounts share the result, so it runs
/// in a task of its own: outside the scope and the gate of the mount that happens to need it first.
pub(crate) fn send_for_identity(call: Call) -> Sent {
    // With the usual header, STS would answer in JSON.
    let mut request = Request::new(call.method, call.url).header(ACCEPT, "*/*");
    if let Some((_, kind)) = call.headers.iter().find(|(name, _)| *name == CONTENT_TYPE) {
        request = request.body(kind, call.body);
    }
    for (name, value) in call.headers {
        request = request.header(name, value);
    }
    Box::pin(async move {
        match tokio::spawn(Asker::process().scope(request.idempotent().send())).await {
            Ok(Ok(answer)) => Ok((answer.status, answer.body.to_vec())),
            Ok(Err(why)) => Err(why.to_string()),
            Err(why) => Err(why.to_string()),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::sync::Arc;

    #[tokio::test]
    async fn only_the_root_namespace_sends_the_identity_and_only_to_known_hosts() {
        let listed = json!({ "cloud_identity_hosts": ["Store.example"] });
        let denied = json!({ "deny_cloud_identity": true });
        for (trust, rules, is_of_cloud, is_allowed) in [
            (Trust::Root, json!({}), true, true),
            (Trust::Root, json!({}), false, false),
            (Trust::Root, listed.clone(), false, true),
            (Trust::Root, denied, true, false),
            (Trust::Tenant, listed.clone(), true, false),
            (Trust::OldLease, listed, true, false),
        ] {
            let parsed = Arc::new(serde_json::from_value(rules.clone()).unwrap());
            let asker = Asker::new("a".to_owned(), trust, parsed);
            let checked = asker.scope(async { check_identity("store.example", is_of_cloud) });
            assert_eq!(checked.await.is_ok(), is_allowed, "{trust:?} {rules}");
        }
        let of_process = Asker::process().scope(async { check_identity("store.example", false) });
        assert_eq!(of_process.await, Ok(()));
        assert!(check_identity("store.example", true).is_err());
    }
}
