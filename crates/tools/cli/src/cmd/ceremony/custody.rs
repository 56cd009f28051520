//! `holdfast ceremony prove` and `holdfast ceremony holders`.

use super::channel::{CHALLENGE, HolderChannel};
use super::check::set_of;
use super::describe::{grouped, show_outcomes};
use super::join::require_names;
use crate::failure::Failure;
use crate::input;
use crate::output::plain_text;
use crate::response::{data_of, elements, short_time};
use crate::session::Session;
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use holdfast_client::Request;
use holdfast_crypto::{HolderContext, Share};
use serde_json::{Value as Json, json};
use std::path::PathBuf;
use zeroize::Zeroizing;

#[derive(Args)]
pub(super) struct ShareOrKey {
    /// Key share, or `-` for standard input. Prompted for if it is needed.
    share: Option<String>,
    /// Private key file of a named key holder, in place of a share.
    #[arg(long, value_name = "FILE", conflicts_with = "share")]
    key: Option<PathBuf>,
}

impl ShareOrKey {
    pub(super) async fn prove(self, session: &Session, sends_share: bool) -> Result<(), Failure> {
        let list = if let Some(key) = &self.key {
            let mut channel = HolderChannel::open(session, key).await?;
            let (share, set) = channel.share(&["active", "next"])?;
            let proof = |offer: &Json| json!({ "action": "prove", "set_id": set, "signature": sign(offer, &set, &share) });
            channel.send(proof).await?;
            channel.status["holders"].clone()
        } else {
            require_names(session).await?;
            let text = input::secret(self.share.as_deref(), "Your share (hidden): ")?;
            let (_, set, share) = set_of(&session.get("sys/share-set").await?, &text)?;
            let (set, offer) = (hex::encode(set.set_id()), session.get(CHALLENGE).await?);
            let body = if sends_share {
                json!({ "key": *text })
            } else {
                json!({ "challenge": offer["challenge"], "set_id": set, "share": share.index(), "signature": sign(&offer, &set, &share) })
            };
            let request = Request::post("sys/ceremonies/prove", body);
            session.call(request).await?.body.unwrap_or_default()
        };
        session.out.done("Your proof of custody is recorded.\n")?;
        show(session, &list)
    }

    pub(super) async fn list(self, session: &Session) -> Result<(), Failure> {
        let list = match &self.key {
            Some(key) => {
                let mut status = HolderChannel::open(session, key).await?.status;
                show_outcomes(session, &status)?;
                status["holders"].take()
            }
            None => fetch(session, self.share.as_deref()).await?.0,
        };
        show(session, &list)
    }
}

fn sign(offer: &Json, set_id: &str, share: &Share) -> String {
    let [cluster, challenge] = ["cluster_id", "challenge"].map(|name| plain_text(&offer[name]));
    BASE64_STANDARD.encode(HolderContext::proof(&cluster, set_id, &challenge).sign(share))
}

/// The list of key holders, and the share that was read for it if the token lacks `sudo`.
pub(crate) async fn fetch(
    session: &Session,
    given: Option<&str>,
) -> Result<(Json, Option<Zeroizing<String>>), Failure> {
    const PATH: &str = "sys/ceremonies/holders";
    require_names(session).await?;
    match session.client.call(Request::get(PATH)).await {
        Err(error) if error.status() == Some(403) => {}
        answer => return Ok((data_of(&answer?), None)),
    }
    let hint = |why: Failure| why.with_hint("This requires a token with `sudo`, --key or a share.");
    let share = input::secret(given, "Your share (hidden): ").map_err(hint)?;
    set_of(&session.get("sys/share-set").await?, &share)?;
    let request = Request::post(PATH, json!({ "key": *share }));
    Ok((data_of(&session.call(request).await?), Some(share)))
}

fn show(session: &Session, list: &Json) -> Result<(), Failure> {
    if session.out.is_json() {
        return session.out.json(list);
    }
    let row = |one: &Json| {
        let [share, name, key] = ["share", "name", "proved_with"].map(|at| plain_text(&one[at]));
        let [time, recovery] =
            ["last_proof", "last_recovery_proof"].map(|at| match list["recent"] {
                Json::Null => "unknown".to_owned(),
                _ => short_time(&one[at]),
            });
        let fingerprint = grouped(one["fingerprint"].as_str().unwrap_or_default());
        vec![share, name, time, key, fingerprint, recovery]
    };
    for (set, title) in [("holders", "Holder"), ("next", "New holder")] {
        let rows: Vec<_> = elements(&list[set]).iter().map(row).collect();
        if !rows.is_empty() {
            let headings =
                ["Share", title, "Last proof", "With", "Fingerprint", "Recovery key proved"];
            session.out.records(&headings, &rows)?;
        }
    }
    for name in elements(&list["revived"]) {
        session.out.line(&format!(
            "warning: a restore has brought back the removed keys of {name}; replace them again"
        ))?;
    }
    let (days, wanted, threshold) = (&list["days"], &list["wanted"], &list["threshold"]);
    session.out.line(&match &list["recent"] {
        Json::Null => "\nA sealed node cannot read the proofs.".to_owned(),
        recent => {
            format!("\nProven in {days} days: {recent}. Wanted: {wanted}. Threshold: {threshold}.")
        }
    })?;
    let Some(opens) = list["backup"]["opens"].as_bool() else {
        return Ok(());
    };
    let obstacles: Vec<String> =
        elements(&list["backup"]["obstacles"]).iter().map(plain_text).collect();
    let answer = if opens {
        "Yes, if its file is intact, which `holdfast operator check` tests up to 4 MiB, and a restore drill at any size".to_owned()
    } else {
        format!("NOT PROVEN: {}", obstacles.join("; "))
    };
    session
        .out
        .line(&format!("Can these holders open the newest backup without passkeys? {answer}."))
}
