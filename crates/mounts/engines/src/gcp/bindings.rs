//! The roles of a roleset or static account, on each resource.

use super::labelled_lists::labelled_lists;
use data_encoding::BASE64_MIME;
use holdfast_connectors::google::Resource;
use holdfast_contract::{Context, FormatGate, Refusal, TxnError};
use std::collections::BTreeMap;

/// Maximum number of resources in the bindings of a Google Cloud roleset or static account.
const RESOURCES_MAX: usize = 500;
/// Maximum number of IAM roles in the bindings of a Google Cloud roleset or static account, over all resources.
const ROLES_MAX: usize = 5_000;

/// The roles on each resource.
pub(super) type Bindings = BTreeMap<String, Vec<String>>;

/// Parses bindings, also in base 64.
pub(super) fn parse(ctx: &Context<'_>, text: &str) -> Result<Bindings, Refusal> {
    let invalid = |what: &str| Refusal::field("bindings", what);
    let decoded = BASE64_MIME.decode(text.trim().as_bytes()).ok();
    let decoded = decoded.and_then(|decoded| String::from_utf8(decoded).ok());
    let text = decoded.as_deref().unwrap_or(text);
    let mut bindings = Bindings::new();
    for (resource, roles) in
        labelled_lists(text, "resource", "roles").map_err(|why| invalid(&why))?
    {
        if Resource::parse(&resource).is_none() {
            let text = "a resource is not supported; use names such as projects/P, buckets/B, \
                projects/P/datasets/D or //run.googleapis.com/projects/P/locations/L/services/S";
            return Err(invalid(text));
        }
        if is_unknown_to_older_nodes(&resource)
            && !ctx.txn.supports(FormatGate::GCP_MORE_RESOURCES)?
        {
            return Err(TxnError::NeedsUpgrade("bindings").into());
        }
        let is_role =
            |role: &String| role.contains("roles/") && !role.contains(char::is_whitespace);
        if roles.is_empty() || !roles.iter().all(is_role) {
            return Err(invalid("roles must have names such as roles/viewer"));
        }
        bindings.entry(resource).or_default().extend(roles);
    }
    if bindings.len() > RESOURCES_MAX || bindings.values().map(Vec::len).sum::<usize>() > ROLES_MAX
    {
        let text = format!("has more than {RESOURCES_MAX} resources or {ROLES_MAX} roles");
        return Err(invalid(&text));
    }
    Ok(bindings)
}

/// Whether nodes of earlier versions do not understand a resource's name, so that they would not withdraw its roles.
fn is_unknown_to_older_nodes(resource: &str) -> bool {
    match resource.strip_prefix("//") {
        Some(full) => ["bigquery.", "cloudfunctions.", "run.", "storage.googleapis.com/b/"]
            .iter()
            .any(|start| full.starts_with(start)),
        None => resource.starts_with('b') || resource.matches('/').count() > 1,
    }
}
