//! `holdfast operator rekey`.

use super::shamir::Shamir;
use super::share_number;
use crate::failure::Failure;
use crate::input;
use crate::output::plain_text;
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
    /// With --init: back up the encrypted shares at sys/rekey/backup.
    #[arg(long, hide = true, requires = "init")]
    backup: bool,
    /// Submit the share only to the rekey or verification with this nonce.
    #[arg(long, value_name = "NONCE")]
    nonce: Option<String>,
    /// For compatibility with Vault: the key shares are also the recovery keys.
    #[arg(long, hide = true, value_parser = ["barrier", "recovery"])]
    target: Option<String>,
}

const INIT: &str = "sys/rekey/init";

impl Rekey {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        if self.init {
            let (mut body, _) = self.shamir.request()?;
            body["require_verification"] = self.verify.into();
            body["backup"] = self.backup.into();
            return send(session, Request::post(INIT, body)).await;
        }
        if self.cancel && self.share.is_none() && session.is_vault() {
            let body = json!({ "nonce": self.nonce.unwrap_or_default() });
            session.call(Request::delete(INIT).with_body(body)).await?;
            return session
                .out
                .success("", "Canceled rekeying (if it was started)");
        }
        let status = session.get(INIT).await?;
        if self.status {
            return show_progress(session, &status).await;
        }
        let share = input::secret(self.share.as_deref(), "Share (hidden): ")?;
        let share = share.as_str();
        if self.cancel {
            let cancel = Request::delete(INIT).with_body(json!({ "key": share }));
            session.call(cancel).await?;
            return session.out.done("Canceled. The current shares stay valid.");
        }
        if self.verify {
            return verify(session, &self.nonce.unwrap_or_default().into(), share).await;
        }
        if status["started"] == true || self.nonce.is_some() {
            let nonce = self
                .nonce
                .map_or_else(|| status["nonce"].clone(), Json::from);
            return contribute(session, &nonce, share).await;
        }
        let (mut body, _) = self.shamir.request()?;
        body["key"] = share.into();
        body["require_verification"] = true.into();
        send(session, Request::post(INIT, body)).await
    }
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

/// Shows a new share to the cluster. An empty nonce stands for the verification in progress.
pub(crate) async fn verify(session: &Session, nonce: &Json, share: &str) -> Result<(), Failure> {
    let body = json!({ "key": share, "nonce": nonce });
    let request = Request::post("sys/rekey/verify", body);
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
        let status = session.call(Request::get("sys/rekey/verify")).await?.body;
        return show_verification(session, &status.unwrap_or_default());
    }
    if session.out.is_json() {
        return session.out.json(status);
    }
    if status["started"] != true {
        return session.out.line("No rekey is in progress.");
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
