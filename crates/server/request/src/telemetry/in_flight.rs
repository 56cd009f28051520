//! The requests that a node is processing, for `sys/in-flight-req`.

use holdfast_contract::Operation;
use holdfast_core::request::Request;
use holdfast_types::{Date, rfc3339_sortable};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The components of a path that are shown. Later ones can be a token or the name of a secret.
const COMPONENTS: usize = 3;

struct Entry {
    started_ms: u64,
    client: Option<SocketAddr>,
    operation: Operation,
    path: String,
}

/// The requests by their ids. The listener limits their number.
#[derive(Default)]
pub(crate) struct InFlight(Mutex<BTreeMap<String, Entry>>);

/// Removes a request from the list when it is dropped.
pub(crate) struct Listed<'a>(&'a InFlight, &'a str);

impl InFlight {
    pub(crate) fn add<'a>(&'a self, id: &'a str, request: &Request, now_ms: u64) -> Listed<'a> {
        let path = request.path.as_str();
        let cut = path.match_indices('/').nth(COMPONENTS - 1);
        let entry = Entry {
            started_ms: now_ms,
            client: request.client.address,
            operation: request.operation,
            path: path[..cut.map_or(path.len(), |(at, _)| at + 1)].to_owned(),
        };
        self.0.lock().insert(id.to_owned(), entry);
        Listed(self, id)
    }

    pub(crate) fn shown(&self) -> Json {
        let all = self.0.lock();
        let shown = all.iter().map(|(id, entry)| {
            let method = match entry.operation {
                Operation::Read => "GET",
                Operation::List => "LIST",
                Operation::Scan => "SCAN",
                Operation::Write => "POST",
                Operation::Patch => "PATCH",
                Operation::Delete => "DELETE",
            };
            let shown = json!({
                "start_time": rfc3339_sortable(Date::from_unix_ms(entry.started_ms)),
                "client_remote_address": entry.client.map(|address| address.to_string()),
                "request_path": format!("/v1/{}", entry.path),
                "request_method": method,
            });
            (id.clone(), shown)
        });
        shown.collect()
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(self.1);
    }
}
