//! `holdfast operator generate-root`.

use crate::failure::Failure;
use crate::input;
use crate::output::plain_text;
use crate::recipient::Holder;
use crate::response::without_nulls;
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
/// and the last gets the encoded token. The first holder then decodes it with --decode.
#[derive(Args)]
pub(crate) struct GenerateRoot {
    /// Key share, or `-` for standard input. Prompted for if omitted.
    share: Option<String>,
    /// TTL of the token, at most 24h. Set by the first holder.
    #[arg(long, default_value = "1h", value_name = "DURATION")]
    ttl: String,
    /// Only show the progress.
    #[arg(long, conflicts_with_all = ["share", "cancel", "decode"])]
    status: bool,
    /// Cancel the root token generation. Requires a key share.
    #[arg(long, conflicts_with = "decode")]
    cancel: bool,
    /// Decode this encoded token offline. The OTP is prompted for, or read from standard input.
    #[arg(long, value_name = "ENCODED", conflicts_with = "share")]
    decode: Option<String>,
    /// One-time password for --decode or --init. Other local users can see arguments.
    #[arg(long, value_name = "OTP")]
    otp: Option<String>,
    /// Start the generation with a token that has `sudo`, without submitting a share.
    #[arg(long, conflicts_with_all = ["share", "status", "cancel", "decode"])]
    init: bool,
    /// With --init: PGP public key, age recipient, or file with one, to encrypt the token to.
    #[arg(
        long,
        value_name = "FILE_OR_KEY",
        requires = "init",
        conflicts_with = "otp"
    )]
    pgp_key: Option<String>,
    /// Submit the share only to the generation with this nonce.
    #[arg(long, value_name = "NONCE")]
    nonce: Option<String>,
    /// Print a random one-time password for --init.
    #[arg(long, hide = true, conflicts_with_all = ["share", "init", "cancel", "decode"])]
    generate_otp: bool,
}

const ATTEMPT: &str = "sys/generate-root/attempt";

impl GenerateRoot {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        if let Some(encoded) = &self.decode {
            let encoded = input::secret(Some(encoded), "Encoded token (hidden): ")?;
            let piped = (!std::io::stdin().is_terminal()).then_some("-");
            let otp = input::secret(
                self.otp.as_deref().or(piped),
                "One-time password (hidden): ",
            )?;
            let token = decode(&encoded, &otp)?;
            if session.out.is_json() {
                return session.out.json(&json!({ "token": token.as_str() }));
            }
            return session.out.value(&token);
        }
        if self.init {
            let holder = self.pgp_key.as_deref().map(Holder::read).transpose()?;
            let key = holder.map(|holder| holder.key);
            let body = without_nulls(&json!({ "otp": self.otp, "pgp_key": key, "ttl": self.ttl }));
            return send(session, Request::post(ATTEMPT, body.into())).await;
        }
        if self.cancel && self.share.is_none() && session.is_vault() {
            session.call(Request::delete(ATTEMPT)).await?;
            return session
                .out
                .success("", "Root token generation canceled (if it was started)");
        }
        let status = session.get(ATTEMPT).await?;
        if self.generate_otp {
            return print_new_otp(session, &status);
        }
        if self.status {
            return show_progress(session, &status);
        }
        let share = input::secret(self.share.as_deref(), "Share (hidden): ")?;
        let share = share.as_str();
        if self.cancel {
            let cancel = Request::delete(ATTEMPT).with_body(json!({ "key": share }));
            session.call(cancel).await?;
            return session.out.done("Canceled.");
        }
        if status["started"] == true || self.nonce.is_some() {
            let nonce = self
                .nonce
                .map_or_else(|| status["nonce"].clone(), Json::from);
            return contribute(session, &nonce, share).await;
        }
        let body = without_nulls(&json!({ "key": share, "otp": self.otp, "ttl": self.ttl }));
        send(session, Request::post(ATTEMPT, body.into())).await
    }
}

fn print_new_otp(session: &Session, status: &Json) -> Result<(), Failure> {
    let mut random = Zeroizing::new([0; 512]);
    getrandom::fill(&mut *random).map_err(|_| Failure::local("cannot get random numbers"))?;
    let length = status["otp_length"]
        .as_u64()
        .and_then(|length| length.try_into().ok());
    let otp: String = (BASE64_STANDARD_NO_PAD.encode(random.as_slice()).chars())
        .filter(char::is_ascii_alphanumeric)
        .take(length.unwrap_or_default())
        .collect();
    if session.out.is_json() {
        return session
            .out
            .json(&json!({ "otp": otp, "otp_length": otp.len() }));
    }
    session.out.value(&otp)
}

/// Submits a share for the attempt with this nonce.
pub(crate) async fn contribute(
    session: &Session,
    nonce: &Json,
    share: &str,
) -> Result<(), Failure> {
    let body = json!({ "key": share, "nonce": nonce });
    send(session, Request::post("sys/generate-root/update", body)).await
}

async fn send(session: &Session, request: Request) -> Result<(), Failure> {
    let answer = session.call(request).await?.body.unwrap_or_default();
    if session.out.is_json() || session.is_vault() {
        return show_progress(session, &answer);
    }
    show(session, &answer)
}

fn show(session: &Session, answer: &Json) -> Result<(), Failure> {
    let text = |name: &str| answer.get(name).and_then(Json::as_str).unwrap_or_default();
    let (otp, encoded) = (text("otp"), text("encoded_token"));
    match (otp, encoded) {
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
    token
        .map(Zeroizing::new)
        .ok_or_else(|| Failure::local(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_decoded_only_with_its_password() {
        let encoded = BASE64_STANDARD_NO_PAD.encode([b'h' ^ b'x', b'f' ^ b'y', b's' ^ b'z']);
        let decoded = |otp| decode(&encoded, otp).map(|token| token.to_string()).ok();
        assert_eq!(decoded("xyz").as_deref(), Some("hfs"));
        assert_eq!(
            [decoded("xy"), decoded(""), decoded("\u{1}\u{1}\u{1}")],
            [None, None, None]
        );
        assert!(decode("?", "x").is_err());
    }
}
