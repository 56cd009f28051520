//! `holdfast ceremony verify`.

use super::describe::{fingerprint, grouped, lifetime, title};
use crate::failure::{Failure, cannot};
use crate::output::plain_text;
use crate::response::{elements, list};
use crate::session::Session;
use clap::Args;
use holdfast_audit::SignedTranscripts;
use holdfast_transport::is_signed_by_authority;
use serde_json::{Value as Json, json};
use std::path::PathBuf;

/// Verify and show a ceremony transcript, offline.
///
/// Pass the cluster CA (ca.pem) with --ca-cert or HOLDFAST_CACERT, or the cluster's public key with
/// --key. Without either, only integrity is checked, not who signed the transcript.
#[derive(Args)]
pub(super) struct Verify {
    /// File written by `holdfast ceremony transcript`.
    file: PathBuf,
    /// The cluster's public key, as shown by `holdfast incident key`.
    #[arg(long)]
    key: Option<String>,
}

impl Verify {
    pub(super) fn run(self, session: &Session) -> Result<(), Failure> {
        let name = self.file.display();
        let file = std::fs::read_to_string(&self.file).map_err(cannot("read", &self.file))?;
        let (lines, signed) = SignedTranscripts::verify(&file)
            .map_err(|why| Failure::local(format!("{name}: {why}")))?;
        let is_known = self.compare(&signed, session.authority())?;
        let transcripts: Vec<Json> = lines
            .iter()
            .map(|line| serde_json::from_str(line))
            .collect::<Result<_, _>>()
            .map_err(cannot("read", &self.file))?;
        if session.out.is_json() {
            return session.out.json(&json!({
                "time": signed.time, "key": signed.key, "compared": is_known, "transcripts": transcripts,
            }));
        }
        for (at, transcript) in transcripts.iter().enumerate() {
            show(session, transcript, &transcripts[at + 1..])?;
        }
        let time = &signed.time;
        session.out.line(&if is_known {
            format!("Signed by the cluster at {time}, and unchanged since.")
        } else {
            format!(
                "Unchanged since {time}. To know whether your cluster signed it, pass its ca.pem with --ca-cert, or compare this key with `holdfast incident key`: {}",
                signed.key
            )
        })
    }

    /// Whether the cluster is known to be the signer. Fails if it is another one.
    fn compare(
        &self,
        signed: &SignedTranscripts,
        authority: Option<&[u8]>,
    ) -> Result<bool, Failure> {
        match (&self.key, authority) {
            (Some(key), _) if *key == signed.key => Ok(true),
            (Some(_), _) => Err(Failure::local("the transcript was signed with another key")),
            (None, None) => Ok(false),
            (None, Some(authority)) => {
                let signature = signed.authority_signature().ok_or_else(|| {
                    Failure::local(
                        "the transcript is not signed by a CA, because the cluster does not hold the CA key: pass --key with the public key that `holdfast incident key` shows",
                    )
                })?;
                if is_signed_by_authority(authority, &signed.text(), &signature) {
                    return Ok(true);
                }
                Err(Failure::local(
                    "the transcript was signed by another CA than the one in --ca-cert or HOLDFAST_CACERT, which must be the cluster's ca.pem. For one from before a rotation that you trust, pass the ca.pem or the --key of that time",
                ))
            }
        }
    }
}

/// A rekey that needs verification has only created shares. The later entries say what became of them.
fn outcome(ceremony: &Json, later: &[Json]) -> &'static str {
    let ending = |later: &Json| {
        let one = &later["ceremony"];
        let kinds = [&one["kind"], &one["cancelled"]["kind"]].map(Json::as_str);
        match kinds {
            [Some("verify-shares"), _] => Some("Approved, and later verified"),
            [_, Some("verify-shares")] => match later["result"]["outcome"].as_str() {
                Some("reset") => None,
                Some("superseded") => Some("Approved, but later superseded"),
                _ => Some("Approved, but later canceled"),
            },
            [Some("rekey"), _] => Some("Approved, but never verified"),
            _ => None,
        }
    };
    match later.iter().find_map(ending) {
        _ if ceremony["kind"] == "cancel" => "Canceled",
        _ if ceremony["verify"] != true => "Completed",
        ending => ending.unwrap_or("Approved, but not verified"),
    }
}

fn share_with_name(one: &Json) -> String {
    let name = one["name"].as_str().map(|name| format!(" ({name})"));
    plain_text(&one["share"]) + &name.unwrap_or_default()
}

fn show(session: &Session, transcript: &Json, later: &[Json]) -> Result<(), Failure> {
    let (ceremony, time) = (&transcript["ceremony"], plain_text(&transcript["time"]));
    let mut rows = vec![row(outcome(ceremony, later), time)];
    let result = &transcript["result"];
    let known = ["kind", "id", "new_shares"];
    let parameters = [ceremony, result].into_iter().filter_map(Json::as_object).flatten();
    for (name, value) in parameters.filter(|(name, _)| !known.contains(&name.as_str())) {
        let value = match value {
            Json::Array(_) => list(value),
            Json::Null => continue,
            one if name == "cancelled" => format!("{}, {}", title(&one["kind"]), fingerprint(one)),
            value if name == "ttl" => lifetime(value),
            value => plain_text(value),
        };
        if !value.is_empty() {
            rows.push(row(name, value));
        }
    }
    for one in elements(&transcript["participants"]) {
        let (share, node) = (share_with_name(one), &one["node_id"]);
        let is_proof = ceremony["kind"] == "proof";
        rows.push(row(
            if is_proof { "Share" } else { "Share given" },
            if node.is_null() {
                share
            } else {
                let time = plain_text(&one["time"]);
                format!("{share}, through node {} at {time}", plain_text(node))
            },
        ));
    }
    for one in elements(&result["new_shares"]) {
        let recipient = one["recipient"].as_str().map(|name| format!(" for {name}"));
        let share = share_with_name(one);
        rows.push(row("New share", share + &recipient.unwrap_or_default()));
    }
    let names = if transcript["share_sets_before"] == transcript["share_sets_after"] {
        &[("Valid shares", "share_sets_after")][..]
    } else {
        &[("Valid shares before", "share_sets_before"), ("Valid shares after", "share_sets_after")]
            [..]
    };
    for (label, name) in names {
        for set in transcript[name].as_array().into_iter().flatten() {
            rows.push(row(label, grouped(&plain_text(set))));
        }
    }
    if !ceremony["id"].is_null() {
        rows.push(row("Fingerprint", fingerprint(ceremony)));
    }
    let number = plain_text(&transcript["number"]);
    session.out.table(&[number.as_str(), title(&ceremony["kind"])], &rows)?;
    session.out.line("")
}

fn row(label: &str, value: String) -> Vec<String> {
    vec![label.to_owned(), value]
}
