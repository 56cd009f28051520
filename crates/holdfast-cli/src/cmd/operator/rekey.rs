//! `holdfast operator rekey`.

use super::shamir::{Shamir, fingerprints, warn_of_repeats};
use super::share_number;
use crate::cli::EXIT_REFUSED;
use crate::cmd::ceremony::consent::{self, TypedFlags};
use crate::failure::Failure;
use crate::output::plain_text;
use crate::response::elements;
use crate::session::Session;
use crate::vault;
use clap::Args;
use holdfast_client::Request;
use serde_json::{Value as Json, json};

/// Generate new Shamir key shares, for example when key holders change.
///
/// A threshold of the current holders run this command with their shares. The first sets --shares,
/// --threshold and --recipient, and the last receives the new shares. Each new holder then runs it
/// with --verify. The current shares stay valid until all new shares are verified.
///
/// The rekey is shown before the prompt. Flags that differ from a pending one are refused.
#[derive(Args)]
pub(crate) struct Rekey {
    /// Key share, or `-` for standard input. Prompted for if omitted.
    share: Option<String>,
    #[command(flatten)]
    shamir: Shamir,
    /// Verify your new share.
    #[arg(long)]
    verify: bool,
    /// Only show the progress.
    #[arg(long, conflicts_with_all = ["share", "verify", "cancel"])]
    status: bool,
    /// Cancel the rekey and keep the current shares. Requires a key share.
    #[arg(long, conflicts_with = "verify")]
    cancel: bool,
    /// Start the rekey with a token that has `sudo`, without submitting a share. The new shares
    /// then need verification only if --verify is set.
    #[arg(long, conflicts_with_all = ["share", "status", "cancel"])]
    init: bool,
    /// Back up the encrypted shares at sys/rekey/backup.
    #[arg(long, hide = true)]
    backup: bool,
    /// Submit the share only to the rekey or verification with this nonce.
    #[arg(long, value_name = "NONCE")]
    nonce: Option<String>,
    /// For compatibility with Vault: the key shares are also the recovery keys.
    #[arg(long, hide = true, value_parser = ["barrier", "recovery"])]
    target: Option<String>,
}

const INIT: &str = "sys/rekey/init";
const VERIFY: &str = "sys/rekey/verify";
const TWO_SETS: &str = "The last rekey has created new shares, and both sets are valid. Submit each new share with --verify to retire the previous ones, or rekey with the previous shares to discard the new ones.";

impl Rekey {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let (mut body, holders) = self.shamir.request()?;
        body["require_verification"] = (self.verify || !self.init).into();
        body["backup"] = self.backup.into();
        let (given, nonce) = (self.share.as_deref(), self.nonce.as_deref());
        let typed =
            self.shamir
                .typed(&holders)
                .with("--backup", "backup", self.backup.then_some(true));
        if self.init {
            TypedFlags::default()
                .with("--nonce", "id", nonce)
                .warn_unused("--init");
            warn_of_repeats(&holders, &body["secret_threshold"]);
            return send(session, Request::post(INIT, body)).await;
        }
        if self.cancel && given.is_none() && session.is_vault() {
            typed.with("--nonce", "id", nonce).warn_unused("--cancel");
            let body = json!({ "nonce": nonce.unwrap_or_default() });
            session.call(Request::delete(INIT).with_body(body)).await?;
            return session
                .out
                .success("", "Canceled rekeying (if it was started)");
        }
        if self.status {
            typed.with("--nonce", "id", nonce).warn_unused("--status");
            return show_progress(session, &session.get(INIT).await?).await;
        }
        let status =
            consent::status(session, if self.verify { VERIFY } else { INIT }, nonce).await?;
        let is_verifying = self.verify
            || status["verification_nonce"]
                .as_str()
                .is_some_and(|id| !id.is_empty());
        let pending = consent::completed(session, described(&status, is_verifying)).await;
        let is_started = status["started"] == true;
        if self.cancel {
            // The server keeps both sets, because the holders may have destroyed either.
            if !is_started && has_two_sets(session).await? {
                return Err(Failure::new(
                    EXIT_REFUSED,
                    format!("nothing was canceled. {TWO_SETS}"),
                ));
            }
            typed
                .cancel(session, INIT, is_started.then_some(&pending), given)
                .await?;
            return session.out.done("Canceled. The current shares stay valid.");
        }
        if self.verify {
            let share = typed.share_for(session, &pending, given).await?;
            return verify(session, &status["nonce"], &share).await;
        }
        if is_verifying {
            let text = "the new shares of a rekey wait for verification; use --verify or --cancel";
            return Err(Failure::new(EXIT_REFUSED, text));
        }
        if is_started {
            let share = typed.share_for(session, &pending, given).await?;
            return contribute(session, &status["nonce"], &share).await;
        }
        if nonce.is_some() {
            return Err(Failure::new(EXIT_REFUSED, "no rekey is in progress"));
        }
        let plan = json!({ "required": status["required"], "ceremony": {
            "kind": "rekey", "shares": body["secret_shares"], "threshold": body["secret_threshold"],
            "recipients": fingerprints(&holders), "backup": self.backup, "verify": true,
        } });
        body["key"] = json!(*typed.share_for(session, &plan, given).await?);
        send(session, Request::post(INIT, body)).await
    }
}

async fn has_two_sets(session: &Session) -> Result<bool, Failure> {
    Ok(session.get("sys/seal-status").await?["two_share_sets"] == true)
}

/// The ceremony for the status of a rekey or of its verification.
fn described(status: &Json, is_verifying: bool) -> Json {
    let ceremony = if is_verifying {
        json!({ "kind": "verify-shares", "shares": status["n"], "id": status["nonce"] })
    } else {
        json!({
            "kind": "rekey", "shares": status["n"], "threshold": status["t"],
            "recipients": elements(&status["pgp_fingerprints"]), "backup": status["backup"],
            "verify": status["verification_required"], "id": status["nonce"],
        })
    };
    json!({ "ceremony": ceremony, "required": status["required"] })
}

/// Submits a share for the rekey with this nonce.
pub(crate) async fn contribute(
    session: &Session,
    nonce: &Json,
    share: &str,
) -> Result<(), Failure> {
    let body = json!({ "key": share, "nonce": nonce });
    send(session, Request::post("sys/rekey/update", body)).await
}

async fn send(session: &Session, request: Request) -> Result<(), Failure> {
    let answer = session.call(request).await?.body.unwrap_or_default();
    if session.is_vault() {
        return vault::seal::rekey(session.out, &answer);
    }
    if answer["complete"] != true {
        return show_progress(session, &answer).await;
    }
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    show_shares(session, &answer)
}

/// Shows a new share to the cluster.
pub(crate) async fn verify(session: &Session, nonce: &Json, share: &str) -> Result<(), Failure> {
    let body = json!({ "key": share, "nonce": nonce });
    let request = Request::post(VERIFY, body);
    let answer = session.call(request).await?.body.unwrap_or_default();
    show_verification(session, &answer)
}

fn show_shares(session: &Session, answer: &Json) -> Result<(), Failure> {
    let shares = answer.get("keys_base64").and_then(Json::as_array);
    let fingerprints = answer.get("pgp_fingerprints").and_then(Json::as_array);
    for (at, share) in shares.into_iter().flatten().enumerate() {
        let share = plain_text(share);
        let holder = fingerprints.and_then(|all| all.get(at)).map(plain_text);
        let holder = holder.map_or_else(String::new, |name| format!(" for {name}, encrypted"));
        session.out.line(&format!(
            "New share{}{holder}: {share}",
            share_number(&share)
        ))?;
    }
    if answer["verification_required"] != true {
        let text = "\nThese are shown only once: give each to a different person.";
        return session.out.line(text);
    }
    let open = if fingerprints.is_some_and(|all| !all.is_empty()) {
        " decrypts the share (`holdfast ceremony open`) and"
    } else {
        ""
    };
    session.out.line(&format!(
        "\nThese are shown only once: give each to a different person.\nNext: each of them{open} runs `holdfast operator rekey --verify`. Until all have, the current shares stay valid."
    ))
}

async fn show_progress(session: &Session, status: &Json) -> Result<(), Failure> {
    if session.is_vault() {
        return vault::seal::rekey(session.out, status);
    }
    let has = |name: &str| status.get(name).is_some_and(|value| !value.is_null());
    if has("verification_nonce") {
        let status = session.call(Request::get(VERIFY)).await?.body;
        return show_verification(session, &status.unwrap_or_default());
    }
    if session.out.is_json() {
        return session.out.json(status);
    }
    if status["started"] != true {
        session.out.line("No rekey is in progress.")?;
        if has_two_sets(session).await? {
            session.out.line(TWO_SETS)?;
        }
        return Ok(());
    }
    let number = |name: &str| status.get(name).map(plain_text).unwrap_or_default();
    session.out.line(&format!(
        "{} of {} shares. There will be {} new shares, of which {} unseal the cluster.\nNext: other key holders run `holdfast ceremony`.",
        number("progress"),
        number("required"),
        number("n"),
        number("t"),
    ))
}

fn show_verification(session: &Session, status: &Json) -> Result<(), Failure> {
    if session.is_vault() {
        return vault::seal::rekey(session.out, status);
    }
    if session.out.is_json() {
        return session.out.json(status);
    }
    if status["complete"] == true {
        let text = "All new shares are verified. The previous shares are no longer valid.";
        return session.out.line(text);
    }
    let number = |name: &str| status.get(name).map(plain_text).unwrap_or_default();
    let (progress, count) = (number("progress"), number("n"));
    session.out.line(&format!(
        "{progress} of {count} new shares are verified. Until all are, the current shares stay valid.\nNext: other new key holders run `holdfast ceremony`."
    ))
}
