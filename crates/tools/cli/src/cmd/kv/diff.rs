//! `holdfast kv diff`: the keys in which two secrets differ. It never prints a value.

use super::read::explain_missing;
use super::{Location, SecretPath};
use crate::cli::EXIT_FOUND;
use crate::failure::Failure;
use crate::output::one_line;
use crate::response::{data_of, optional};
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeSet;

/// Show the keys that one of two secrets lacks, and those whose values differ. Prints no values.
///
/// Values are compared only if you may read both secrets, and the audit log then shows two reads.
/// For the names of keys, `read` on the `subkeys` paths is enough.
#[derive(Args)]
pub(crate) struct Diff {
    /// Path of the first secret, such as secret/shop/staging.
    first: String,
    /// Path of the second secret.
    second: String,
    /// Mount path of the KV engine, to which both paths are then relative.
    #[arg(long, value_name = "MOUNT")]
    mount: Option<String>,
    /// Compare only the names of the keys.
    #[arg(long)]
    keys_only: bool,
    /// Exit with 3 if a key is missing or different.
    #[arg(long)]
    exit_code: bool,
}

/// Whether a read would succeed without an approval or a code. `None` if the token may not ask.
async fn may_read(session: &Session, path: &str) -> Option<bool> {
    let verdict = session
        .client
        .call(Request::post("sys/policies/test", json!({ "path": path })).repeatable())
        .await;
    let verdict = data_of(&verdict.ok()?);
    Some(
        verdict["allowed"] == true
            && verdict["needs_approval"] == ""
            && verdict["mfa_methods"] == json!([]),
    )
}

/// The keys of a secret; without `with_values`, their values mean nothing.
async fn read(
    session: &Session,
    location: &Location,
    with_values: bool,
) -> Result<Map<String, Json>, Failure> {
    let has_only_data = async || {
        may_read(session, &location.route("subkeys")).await == Some(false)
            && may_read(session, &location.route("data")).await == Some(true)
    };
    let part = if with_values || !location.is_versioned() || has_only_data().await {
        "data"
    } else {
        "subkeys"
    };
    let mut data = match session.call(Request::get(&location.route(part))).await {
        Ok(response) => data_of(&response),
        Err(failure) => {
            // A new environment has metadata, but no version yet.
            if failure.status == Some(404)
                && location.is_versioned()
                && let Ok(Some(metadata)) =
                    optional(session.client.call(Request::get(&location.route("metadata"))).await)
                && data_of(&metadata)["current_version"] == 0
            {
                return Ok(Map::new());
            }
            return Err(explain_missing(session, failure, location));
        }
    };
    match if location.is_versioned() { data[part].take() } else { data } {
        Json::Object(keys) => Ok(keys),
        _ => Err(Failure::local("the server's response has no keys")),
    }
}

impl Diff {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let session = &session.without_wrapping()?;
        let path = |path: &String| SecretPath { path: path.clone(), mount: self.mount.clone() };
        let (first, second) =
            (path(&self.first).locate(session).await?, path(&self.second).locate(session).await?);
        let with_values = !self.keys_only
            && may_read(session, &first.route("data")).await != Some(false)
            && may_read(session, &second.route("data")).await != Some(false);
        let (one, other) =
            (read(session, &first, with_values).await?, read(session, &second, with_values).await?);
        let [mut only_first, mut only_second, mut different, mut rest] = [const { Vec::new() }; 4];
        for key in one.keys().chain(other.keys()).collect::<BTreeSet<_>>() {
            match (one.get(key), other.get(key)) {
                (_, None) => only_first.push(key),
                (None, _) => only_second.push(key),
                (one, other) if with_values && one != other => different.push(key),
                _ => rest.push(key),
            }
        }
        let (first, second) = (first.shown(), second.shown());
        let mut rows = Vec::new();
        for (keys, text) in [
            (&only_first, format!("missing in {second}")),
            (&only_second, format!("missing in {first}")),
            (&different, "different".to_owned()),
        ] {
            rows.extend(keys.iter().map(|key| vec![(*key).clone(), text.clone()]));
        }
        if session.out.is_json() {
            let (same, not_compared) =
                if with_values { (rest, Vec::new()) } else { (Vec::new(), rest) };
            session.out.json(&json!({
                "first": first, "second": second, "only_in_first": only_first, "only_in_second": only_second,
                "different": different, "same": same, "not_compared": not_compared,
            }))?;
        } else {
            if !rows.is_empty() {
                session.out.table(&["Key", "Difference"], &rows)?;
                session.out.line("")?;
            }
            let rest = match (with_values, self.keys_only, rest.len()) {
                (true, _, count) => format!("Equal in both: {count}."),
                (_, true, count) => format!("In both: {count}."),
                (_, _, count) => format!(
                    "In both: {count}. Their values were not compared, because you may not read both secrets."
                ),
            };
            let missing = only_first.len() + only_second.len();
            let different = if with_values {
                format!(" Different: {}.", different.len())
            } else {
                String::new()
            };
            session.out.line(&one_line(&format!("Missing keys: {missing}.{different} {rest}")))?;
        }
        if self.exit_code && !rows.is_empty() { Err(Failure::new(EXIT_FOUND, "")) } else { Ok(()) }
    }
}
