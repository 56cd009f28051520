//! `holdfast scan learn`: makes an index of the values of secrets.

use crate::cli::EXIT_INCOMPLETE;
use crate::cmd::kv::{SecretValues, read_below};
use crate::failure::{Failure, cannot};
use crate::new_file::replace;
use crate::output::{plain_text, print_stderr, quoted};
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use holdfast_scan::{IndexBuilder, Owned};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// Build an index with which `holdfast scan` recognizes your own secrets.
///
/// The index contains no values, and reveals a secret's name only to someone who has its value. It
/// covers only generated values of at least 20 characters, because others could be brute-forced.
/// The owner comes from the custom metadata key `owner`. Exits with 4 if your token cannot read
/// some of the secrets.
#[derive(Args)]
pub(super) struct Learn {
    /// KV secrets and folders to index.
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<String>,
    /// Index file to write or replace.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

impl Learn {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let rotated = rotated(session).await;
        let mut builder = IndexBuilder::default();
        let (mut count, mut unread) = (0, 0);
        for path in &self.paths {
            let found = read_below(session, path).await?;
            for refused in &found.refused {
                print_stderr(&format!("warning: your token cannot read {refused}"));
            }
            unread += found.refused.len();
            count += found.secrets.len();
            for secret in &found.secrets {
                add(&mut builder, secret, &rotated, &session.namespace_flag());
            }
        }
        if builder.is_empty() {
            let text = format!(
                "none of the {count} secrets has a generated value of at least 20 characters; shorter ones are left out, because the index would let them be brute-forced"
            );
            return Err(Failure::local(text));
        }
        let text = builder
            .finish()
            .map_err(|error| Failure::caused_by("cannot build the index", &error))?;
        replace(&self.out, &text).map_err(cannot("write", &self.out))?;
        let (values, refused) = (builder.len(), builder.refused());
        if session.out.is_json() {
            session.out.json(
                &json!({ "secrets": count, "values": values, "left_out": refused, "unread": unread }),
            )?;
        }
        session.out.done(&format!(
            "Written: {} with {values} values of {count} secrets. {refused} values are left out, because they have less than 20 characters or can be guessed.",
            self.out.display()
        ))?;
        if unread == 0 {
            return Ok(());
        }
        Err(Failure::new(
            EXIT_INCOMPLETE,
            format!("the index lacks {unread} secrets that your token cannot read"),
        ))
    }
}

/// Paths of the secrets that are changed regularly. Without the right to list them, none.
async fn rotated(session: &Session) -> BTreeSet<String> {
    let response = session.client.call(Request::get("sys/rotations")).await;
    let data = response.ok().and_then(|response| response.data().cloned());
    let all = data.and_then(|data| data.get("rotations").cloned());
    let all = all.as_ref().and_then(Json::as_array).into_iter().flatten();
    all.filter(|one| one["engine"] == "kv")
        .map(|one| plain_text(&one["path"]).replacen("/data/", "/", 1))
        .collect()
}

fn add(builder: &mut IndexBuilder, secret: &SecretValues, rotated: &BTreeSet<String>, flag: &str) {
    let path = &secret.path;
    let shown = quoted(path);
    for (key, value) in secret.values() {
        let field = quoted(&format!("{key}=-"));
        let rotate = if rotated.contains(path) {
            format!("holdfast rotation run {shown}{flag}")
        } else if secret.fields.len() > 1 && secret.is_versioned {
            // `put` would remove the other keys.
            format!("holdfast kv patch {shown} {field}{flag}")
        } else if secret.fields.len() > 1 {
            // KV version 1 can only replace all keys.
            format!("holdfast kv put {shown} @all-keys.json{flag}")
        } else {
            format!("holdfast kv put {shown} {field}{flag}")
        };
        let owned =
            Owned { path: path.clone(), key: key.to_owned(), owner: secret.owner.clone(), rotate };
        builder.add(&value, &owned);
    }
}
