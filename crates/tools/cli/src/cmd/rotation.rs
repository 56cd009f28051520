//! `holdfast rotation`: secrets that are changed regularly.

use super::paths::{is_empty, print_response};
use crate::failure::Failure;
use crate::output::plain_text;
use crate::response::{data_of, elements, list, short_time};
use crate::session::Session;
use clap::Subcommand;
use holdfast_client::Request;
use serde_json::{Value as Json, json};

#[derive(Subcommand)]
pub(crate) enum Rotation {
    /// List the rotation schedules, failures, and clients that have not fetched the new secret.
    List {
        /// Include all namespaces below this one.
        #[arg(long)]
        child_namespaces: bool,
    },
    /// Rotate a secret now. If a canary is testing the new value, this ends the test.
    Run {
        /// Path of the secret, as shown by `holdfast rotation list`.
        path: String,
    },
}

impl Rotation {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let mut response = session.call(Request::get("sys/rotations")).await?;
        let has_children = matches!(self, Self::List { child_namespaces: true });
        for prefix in &super::namespace::prefixes(session, has_children).await?[1..] {
            let below =
                data_of(&session.call(Request::get(&format!("{prefix}sys/rotations"))).await?);
            if let Some(Json::Array(all)) =
                response.body.as_mut().and_then(|body| body.pointer_mut("/data/rotations"))
            {
                for mut one in elements(&below["rotations"]).iter().cloned() {
                    one["namespace"] = prefix.as_str().into();
                    all.push(one);
                }
            }
        }
        let data = data_of(&response);
        let all = elements(&data["rotations"]);
        let Self::Run { path } = self else {
            if session.out.is_json() {
                return session.out.body(response.body.as_ref());
            }
            return show(session, all);
        };
        let path = path.trim_matches('/');
        // `holdfast kv` leaves out the engine's `data/`.
        let is_meant = |one: &&Json| {
            let shown = plain_text(&one["path"]);
            shown == path || one["engine"] == "kv" && shown.replacen("/data/", "/", 1) == path
        };
        let Some(found) = all.iter().find(is_meant) else {
            let text = format!(
                "{path} has no rotation; `holdfast rotation list` shows the secrets that do"
            );
            return Err(Failure::local(text));
        };
        let request = Request::post(&plain_text(&found["rotate_path"]), json!({}));
        let response = session.call(request).await?;
        if !is_empty(&response) {
            return print_response(session, &response, None);
        }
        session.out.done(&format!("Rotated: {path}"))
    }
}

fn show(session: &Session, all: &[Json]) -> Result<(), Failure> {
    if all.is_empty() {
        return session.out.line("No rotations are configured.");
    }
    let row = |one: &Json| {
        vec![
            match one["namespace"].as_str() {
                Some(namespace) => format!("{} in {namespace}", plain_text(&one["path"])),
                None => plain_text(&one["path"]),
            },
            plain_text(&one["state"]),
            short_time(&one["last_rotation"]),
            short_time(&one["next_rotation"]),
            list(&one["not_fetched_by"]),
            plain_text(&one["error"]),
        ]
    };
    let rows: Vec<_> = all.iter().map(row).collect();
    let headings = ["Path", "State", "Last (UTC)", "Next (UTC)", "Not fetched by", "Error"];
    session.out.table(&headings, &rows)
}
