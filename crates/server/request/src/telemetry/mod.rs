//! Exports the metrics of a node in the Prometheus text format. `docs/reference/metrics.md` is
//! generated from them.
//!
//! Labels have a limited number of values: fixed texts, IDs of nodes and of audit devices, the
//! region of this node, and some classes of secrets. They never contain a path, a token, or another
//! name that a user has chosen. Those of [`vault`] also have the names of the cluster and of namespaces.

pub(crate) mod host;
pub(crate) mod in_flight;
pub(crate) mod inventory;
pub(crate) mod log_stream;
pub(crate) mod probe;
mod process;
mod sheet;
mod state;
pub(crate) mod vault;
mod vault_json;

pub(crate) use state::Sources;

use holdfast_contract::{Form, Reply};
use holdfast_core::request::Request;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use serde_json::json;

const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The response with all metrics.
pub(crate) fn scrape(sources: &Sources<'_>, request: &Request) -> Reply {
    if vault_json::is_wanted(request) {
        return vault_json::scrape(sources);
    }
    let mut text = String::new();
    let counted = &sources.core.metrics.registry;
    let encoded = [counted, &state::measure(sources), &process::measure()]
        .into_iter()
        .try_for_each(|registry| encode_registry(&mut text, registry));
    let (ended, content_type) = match &sources.core.metrics.vault {
        Some(own) => (vault::append(&mut text, sources, own), vault::CONTENT_TYPE),
        None => (encode_eof(&mut text), CONTENT_TYPE),
    };
    if encoded.and(ended).is_err() {
        text.clear();
    }
    Reply { form: Form::Text, ..Reply::json(json!({ "text": text, "content_type": content_type })) }
}
