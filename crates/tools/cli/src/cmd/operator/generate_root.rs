//! `holdfast operator generate-root`.

use crate::cli::EXIT_REFUSED;
use crate::cmd::ceremony::consent::{self, TypedFlags};
use crate::cmd::ceremony::{
    channel::HolderChannel,
    link,
    named_holder::{HolderVerb, KeyFlags},
};
use crate::failure::Failure;
use crate::input;
use crate::output::plain_text;
use crate::recipient::Holder;
use crate::response::{elements, without_nulls};
use crate::session::Session;
use crate::vault;
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use clap::Args;
use holdfast_client::Request;
use serde_json::{Value as Json, json};
use std::io::IsTerminal as _;
use zeroize::Zeroizing;

/// Generate a root token with a quorum of key shares.
///
/// Each key holder runs this command and enters a share. The first gets a one-time password (OTP),
/// and the last gets the encoded token. The first holder then decodes it with --decode. A named
/// holder who starts with --key needs no OTP: the command waits for the others, and prints the token.
///
/// The ceremony is shown before the prompt. Flags that differ from a pending one are refused.
#[derive(Args)]
pub(crate) struct GenerateRoot {
    /// Key share, or `-` for standard input. Prompted for if omitted.
    #[arg(conflicts_with = "key")]
    share: Option<String>,
    #[command(flatten)]
    holder: KeyFlags,
    /// With --key, do not wait for the token. Collect it later with --status --key.
    #[arg(long, requires = "key", conflicts_with_all = ["share", "otp", "generate_otp"])]
    no_wait: bool,
    /// TTL of the token, at most 24h; 1h by default.
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
    /// Only show the progress.
    #[arg(long, conflicts_with_all = ["share", "cancel", "decode"])]
    status: bool,
    /// Cancel the root token generation. Requires a token with `sudo` or a key share. A named holder can
    /// cancel only their own.
    #[arg(long, conflicts_with = "decode")]
    cancel: bool,
    /// Decode this encoded token offline. The OTP is prompted for, or read from standard input.
    #[arg(long, value_name = "ENCODED", conflicts_with = "share")]
    decode: Option<String>,
    /// One-time password that encodes the token. Other local users can see arguments.
    #[arg(long, value_name = "OTP", conflicts_with = "key")]
    otp: Option<String>,
    /// Start the generation with a token that has `sudo`, without submitting a share. With --key, start
    /// your own beside the pending ones.
    #[arg(long, conflicts_with_all = ["share", "status", "cancel", "decode"])]
    init: bool,
    /// PGP public key, age recipient, or file with one, to encrypt the token to.
    #[arg(long, value_name = "FILE_OR_KEY", conflicts_with = "otp")]
    pgp_key: Option<String>,
    /// Submit the share only to the generation with this nonce.
    #[arg(long, value_name = "NONCE")]
    nonce: Option<String>,
    /// Print a random one-time password for --init.
    #[arg(long, hide = true, conflicts_with_all = ["share", "key", "init", "cancel", "decode"])]
    generate_otp: bool,
}

pub(crate) const COLLECT: &str = "A root token is ready. Its key holder collects it in the browser, or with `holdfast operator generate-root --status --key FILE`.";
const ATTEMPT: &str = "sys/generate-root/attempt";

impl GenerateRoot {
    pub(super) const fn is_offline(&self) -> bool {
        self.decode.is_some()
    }

    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let holder = self.pgp_key.as_deref().map(Holder::read).transpose()?;
        let (key, recipient) = holder.map(|holder| (holder.key, holder.fingerprint)).unzip();
        let ttl = self.ttl.as_deref().unwrap_or("1h");
        let ttl_s = holdfast_types::parse_duration(ttl)
            .map_err(|why| Failure::new(EXIT_REFUSED, format!("--ttl: {why}")))?
            .as_secs();
        let nonce = self.nonce.as_deref().filter(|nonce| !nonce.is_empty());
        let typed = TypedFlags::default()
            .with("--ttl", "ttl", self.ttl.is_some().then_some(ttl_s))
            .with("--pgp-key", "recipient", recipient.clone())
            .with("--nonce", "id", nonce);
        if let Some(encoded) = &self.decode {
            typed.warn_unused("--decode");
            let encoded = input::secret(Some(encoded), "Encoded token (hidden): ")?;
            let piped = (!std::io::stdin().is_terminal()).then_some("-");
            let otp = input::secret(self.otp.as_deref().or(piped), "One-time password (hidden): ")?;
            let token = decode(&encoded, &otp)?;
            if session.out.is_json() {
                return session.out.json(&json!({ "token": token.as_str() }));
            }
            return session.out.value(&token);
        }
        let typed = typed.with("--otp", "recipient", self.otp.is_some().then_some(Json::Null));
        let body = without_nulls(&json!({ "otp": self.otp, "pgp_key": key, "ttl": ttl })).into();
        if self.init && self.holder.key.is_none() {
            TypedFlags::default().with("--nonce", "id", nonce).warn_unused("--init");
            return send(session, Request::post(ATTEMPT, body)).await;
        }
        let plan = json!({ "kind": "generate-root", "ttl": ttl_s, "recipient": recipient });
        if let Some(key) = &self.holder.key {
            let channel = HolderChannel::open(session, key).await?;
            return self.with_key(channel, typed, plan, body).await;
        }
        if self.cancel && self.share.is_none() && session.is_vault() {
            typed.warn_unused("--cancel");
            session.call(Request::delete(ATTEMPT)).await?;
            return session.out.success("", "Root token generation canceled (if it was started)");
        }
        if self.generate_otp {
            typed.warn_unused("--generate-otp");
            return print_new_otp(session, &session.get(ATTEMPT).await?);
        }
        if self.status {
            typed.warn_unused("--status");
            return show_status(session, &session.get(ATTEMPT).await?).await;
        }
        self.submit(session, &typed, plan, body).await
    }

    async fn with_key(
        &self,
        channel: HolderChannel<'_>,
        typed: TypedFlags,
        plan: Json,
        body: Json,
    ) -> Result<(), Failure> {
        let status = &channel.status;
        if self.status {
            typed.warn_unused("--status");
            let attempt = channel.session.get(ATTEMPT).await?;
            // The proposal of another holder must not hide this one's token.
            let awaits_newer = elements(&status["pending"]).iter().any(|one| {
                one["recipient_name"] == status["you"]["name"]
                    && (one["own"] == true || one["proposed_by"].is_null())
            });
            return match !awaits_newer && status["root_token"].is_object() {
                true => channel.show_token(),
                false => show_status(channel.session, &attempt).await,
            };
        }
        let name = self.pgp_key.is_none().then_some(&status["you"]["name"]);
        let plan = json!({ "required": status["holders"]["threshold"], "ceremony": plan, "recipient_name": name });
        let mut intent = self.holder.intent(Some("generate-root"), self.cancel);
        (intent.typed, intent.start, intent.follows) = (typed, Some((plan, body)), !self.no_wait);
        if self.init {
            intent.verb = HolderVerb::Start;
        }
        intent.run(channel).await
    }

    /// Sends a share. If nothing is pending, it starts the ceremony `plan` with the request `body`.
    async fn submit(
        &self,
        session: &Session,
        typed: &TypedFlags,
        plan: Json,
        mut body: Json,
    ) -> Result<(), Failure> {
        let given = self.share.as_deref();
        let status = typed
            .status(
                session,
                ATTEMPT,
                self.nonce.as_deref(),
                |one| one["ceremony"]["kind"] == "generate-root",
                !self.cancel,
            )
            .await?;
        let recipient = status["pgp_fingerprint"].as_str().filter(|name| !name.is_empty());
        let pending = json!({ "required": status["required"], "ceremony": {
            "kind": "generate-root", "recipient": recipient, "id": status["nonce"],
        } });
        let pending = consent::completed(session, pending).await;
        let is_started = status["started"] == true;
        if self.cancel {
            typed.cancel(session, ATTEMPT, is_started.then_some(&pending), given).await?;
            return session.out.done("Canceled.");
        }
        if is_started {
            let share = typed.share_for(session, &pending, given).await?;
            return contribute(session, &status["nonce"], self.otp.as_deref(), &share).await;
        }
        if self.nonce.is_some() {
            return Err(Failure::new(EXIT_REFUSED, "no root token generation is in progress"));
        }
        let plan = json!({ "required": status["required"], "ceremony": plan });
        body["key"] = json!(*typed.share_for(session, &plan, given).await?);
        send(session, Request::post(ATTEMPT, body)).await
    }
}

fn print_new_otp(session: &Session, status: &Json) -> Result<(), Failure> {
    let mut random = Zeroizing::new([0; 512]);
    getrandom::fill(&mut *random).map_err(|_| Failure::local("cannot get random numbers"))?;
    let length = status["otp_length"].as_u64().and_then(|length| length.try_into().ok());
    let otp: String = (BASE64_STANDARD_NO_PAD.encode(random.as_slice()).chars())
        .filter(char::is_ascii_alphanumeric)
        .take(length.unwrap_or_default())
        .collect();
    if session.out.is_json() {
        return session.out.json(&json!({ "otp": otp, "otp_length": otp.len() }));
    }
    session.out.value(&otp)
}

/// Submits a share for the attempt with this nonce. Only the server can compare the OTP.
pub(crate) async fn contribute(
    session: &Session,
    nonce: &Json,
    otp: Option<&str>,
    share: &str,
) -> Result<(), Failure> {
    let body = without_nulls(&json!({ "key": share, "nonce": nonce, "otp": otp })).into();
    send(session, Request::post("sys/generate-root/update", body)).await
}

async fn send(session: &Session, request: Request) -> Result<(), Failure> {
    let starts = request.path() == ATTEMPT;
    let answer = session.call(request).await?.body.unwrap_or_default();
    show(session, &answer)?;
    if starts {
        link::identify(session, &answer["nonce"]).await;
        link::offer(session, "").await;
    }
    Ok(())
}

pub(crate) fn show(session: &Session, answer: &Json) -> Result<(), Failure> {
    if session.out.is_json() || session.is_vault() {
        return show_progress(session, answer);
    }
    let text = |name: &str| answer.get(name).and_then(Json::as_str).unwrap_or_default();
    let (otp, encoded) = (text("otp"), text("encoded_token"));
    match (otp, encoded) {
        ("", "") if answer["complete"] == true => session.out.line(COLLECT),
        ("", "") => show_progress(session, answer),
        // One share is enough.
        (otp, encoded) if !otp.is_empty() && !encoded.is_empty() => {
            let token = decode(encoded, otp)?;
            session.out.line(&format!("Root token: {}", token.as_str()))
        }
        (otp, "") => {
            session.out.line(&format!("One-time password: {otp}"))?;
            session.out.line(
                "Keep it secret: it decodes the token, which the last key holder gets. It is shown only once.",
            )?;
            show_progress(session, answer)
        }
        (_, encrypted) if !text("pgp_fingerprint").is_empty() => session.out.line(&format!(
            "Encoded root token: {encrypted}\nSend it to {}, who decrypts it with `holdfast ceremony open --key KEY_FILE` or `base64 -d | gpg -d`.",
            text("pgp_fingerprint")
        )),
        (_, encoded) => {
            session
                .out
                .line(&format!("Encoded root token: {encoded}"))?;
            session.out.line(&format!(
                "Send it to the key holder who has the one-time password. They run:\n  holdfast operator generate-root --decode {encoded}"
            ))
        }
    }
}

async fn show_status(session: &Session, status: &Json) -> Result<(), Failure> {
    if consent::list_several(session, status).await? {
        return Ok(());
    }
    show_progress(session, status)
}

fn show_progress(session: &Session, status: &Json) -> Result<(), Failure> {
    if session.is_vault() {
        return vault::seal::root_generation(session.out, status);
    }
    if session.out.is_json() {
        return session.out.json(status);
    }
    if status["started"] != true {
        return session.out.line("No root token generation is in progress.");
    }
    let number = |name: &str| status.get(name).map(plain_text).unwrap_or_default();
    let (progress, required) = (number("progress"), number("required"));
    session.out.line(&format!(
        "{progress} of {required} shares. Next: other key holders run `holdfast ceremony`."
    ))
}

fn decode(encoded: &str, otp: &str) -> Result<Zeroizing<String>, Failure> {
    let decoded = BASE64_STANDARD_NO_PAD.decode(encoded.trim_end_matches('='));
    let decoded = Zeroizing::new(decoded.unwrap_or_default());
    let matches = decoded.len() == otp.len() && !otp.is_empty();
    let token = decoded.iter().zip(otp.bytes()).map(|(a, b)| a ^ b);
    let token = String::from_utf8(token.collect()).ok();
    let token = token.filter(|token| matches && token.bytes().all(|b| b.is_ascii_graphic()));
    let text = "the one-time password does not belong to this token";
    token.map(Zeroizing::new).ok_or_else(|| Failure::local(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_decoded_only_with_its_password() {
        let encoded = BASE64_STANDARD_NO_PAD.encode([b'h' ^ b'x', b'f' ^ b'y', b's' ^ b'z']);
        let decoded = |otp| decode(&encoded, otp).map(|token| token.to_string()).ok();
        assert_eq!(decoded("xyz").as_deref(), Some("hfs"));
        assert_eq!([decoded("xy"), decoded(""), decoded("\u{1}\u{1}\u{1}")], [None, None, None]);
        assert!(decode("?", "x").is_err());
    }
}
