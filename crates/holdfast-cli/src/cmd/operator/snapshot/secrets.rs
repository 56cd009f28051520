//! `holdfast operator snapshot restore --path`: brings back single secrets, while the cluster serves.

use crate::cmd::kv::Location;
use crate::failure::Failure;
use crate::response::optional;
use crate::session::Session;
use holdfast_client::{CallError, FileBody, Request, Response};
use serde_json::{Map, Value as Json, json};

const LOAD: &str = "sys/storage/raft/snapshot-load";

/// Restores the secret at a path, and all below it. Secrets that are the same now are not written.
pub(super) async fn restore(
    session: &Session,
    body: FileBody,
    path: &str,
    dry_run: bool,
) -> Result<(), Failure> {
    let loaded = session.client.upload(LOAD, body).await?;
    let id = loaded
        .data()
        .and_then(|data| data.get("snapshot_id")?.as_str());
    let id = id.ok_or_else(|| Failure::local("the server returned no snapshot id"))?;
    let restored = Restoring {
        session,
        id,
        dry_run,
    }
    .all(path)
    .await;
    // Otherwise it is forgotten after an hour.
    let unloaded = session.call(Request::delete(&format!("{LOAD}/{id}"))).await;
    let changes = restored?;
    unloaded?;
    if session.out.is_json() {
        let shown = |(path, change): &(String, &str)| json!({ "path": path, "result": change });
        return session.out.json(&changes.iter().map(shown).collect());
    }
    let rows = changes
        .into_iter()
        .map(|(path, change)| vec![path, change.to_owned()]);
    let rows: Vec<_> = rows.collect();
    session.out.table(&["Secret", "Result"], &rows)?;
    session.out.line(
        "\nA restored value is a new version. Earlier versions, their numbers and metadata are not restored.",
    )
}

struct Restoring<'a> {
    session: &'a Session,
    id: &'a str,
    dry_run: bool,
}

impl Restoring<'_> {
    async fn all(&self, path: &str) -> Result<Vec<(String, &'static str)>, Failure> {
        let top = Location::find(self.session, path).await?;
        let mut paths = Vec::new();
        if !top.path().is_empty() {
            paths.push(top.path().to_owned());
        }
        let below = top.route("metadata");
        let found = self.old(Request::scan(&below)).await.map_err(|failure| {
            failure.with_hint(&format!(
                "To find the secrets of a folder, the token needs the capability `scan` on {below}/."
            ))
        })?;
        for found in found.into_iter().flat_map(keys) {
            let parts = [top.path(), &found]
                .into_iter()
                .filter(|part| !part.is_empty());
            paths.push(parts.collect::<Vec<_>>().join("/"));
        }
        let mut changes = Vec::new();
        for path in paths {
            let place = top.at(&path);
            if let Some(change) = self.one(&place).await? {
                changes.push((place.shown(), change));
            }
        }
        if changes.is_empty() {
            return Err(Failure::local(
                "the snapshot has no secret there; give the path as for `holdfast kv get`, without `data/`",
            ));
        }
        Ok(changes)
    }

    /// Restores one secret. `None` if the snapshot does not have it.
    async fn one(&self, place: &Location) -> Result<Option<&'static str>, Failure> {
        let route = place.route("data");
        let Some(old) = self.old(Request::get(&route)).await? else {
            return Ok(None);
        };
        let now = found(self.session.client.call(Request::get(&route)).await)?;
        let secret = |data: &Map<String, Json>| match place.is_versioned() {
            true => data.get("data").cloned().unwrap_or_default(),
            false => Json::Object(data.clone()),
        };
        let old = secret(&old);
        if now.is_some_and(|now| secret(&now) == old) {
            return Ok(Some("unchanged"));
        }
        if self.dry_run {
            return Ok(Some("would be restored"));
        }
        let body = match place.is_versioned() {
            true => json!({ "data": old }),
            false => old,
        };
        self.session.call(Request::post(&route, body)).await?;
        Ok(Some("restored"))
    }

    /// Reads from the snapshot.
    async fn old(&self, request: Request) -> Result<Option<Map<String, Json>>, Failure> {
        let request = request.query("read_snapshot_id", self.id);
        found(self.session.client.call(request).await)
    }
}

fn keys(data: Map<String, Json>) -> Vec<String> {
    let keys = data.get("keys").and_then(Json::as_array);
    let texts = keys.into_iter().flatten().filter_map(Json::as_str);
    texts
        .filter(|key| !key.ends_with('/'))
        .map(str::to_owned)
        .collect()
}

/// The data of a response; `None` if there is nothing, or only a deleted version.
fn found(answer: Result<Response, CallError>) -> Result<Option<Map<String, Json>>, Failure> {
    Ok(optional(answer)?.and_then(|response| response.data().cloned()))
}
