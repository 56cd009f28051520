//! `holdfast user accept | password`: people choose their own password.

use crate::failure::Failure;
use crate::input;
use crate::output::{one_line, plain_text, qr_code, quoted};
use crate::response::{data_of, elements};
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use holdfast_team::{InvitationLink, PASSWORD_TOO_SHORT, is_too_short};
use serde_json::{Value as Json, json};
use std::io::IsTerminal as _;
use zeroize::Zeroizing;

/// Accept an invitation in the terminal: choose your password.
///
/// Without a terminal, the password is read from standard input.
#[derive(Args)]
pub(crate) struct Accept {
    /// The link of the invitation, in quotes.
    pub(super) link: String,
}

/// Change your own password.
///
/// Without a terminal, standard input has the current password, the new one, and a TOTP code if you
/// have MFA, each on a line.
#[derive(Args)]
pub(crate) struct Change {
    /// Login name.
    name: String,
    /// Path of the userpass auth method.
    #[arg(long, value_name = "PATH", default_value = "userpass")]
    mount: String,
}

/// The lines of standard input; `None` at a terminal.
fn piped_lines() -> Result<Option<Vec<Zeroizing<String>>>, Failure> {
    if std::io::stdin().is_terminal() {
        return Ok(None);
    }
    Ok(Some(input::stdin_text()?.lines().map(|line| Zeroizing::new(line.to_owned())).collect()))
}

fn new_password() -> Result<Zeroizing<String>, Failure> {
    let chosen = input::prompted("New password (hidden): ")?;
    if chosen != input::prompted("The same again: ")? {
        return Err(Failure::local("the two passwords differ; nothing was changed"));
    }
    Ok(chosen)
}

impl Accept {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let link = InvitationLink::parse(&self.link).ok_or_else(|| {
            Failure::local("this is not the whole link of an invitation; put the link in quotes")
        })?;
        let chosen = match piped_lines()?.as_deref() {
            None => new_password()?,
            Some([chosen]) => chosen.clone(),
            Some(_) => {
                return Err(Failure::local("standard input must have one line: the password"));
            }
        };
        if is_too_short(&chosen) {
            return Err(Failure::local(PASSWORD_TOO_SHORT));
        }
        let InvitationLink { namespace, mount, user, code } = link;
        let path = format!("{namespace}/auth/{mount}/password/{user}");
        let body = json!({ "password": code, "new_password": *chosen });
        let request = Request::post(path.trim_start_matches('/'), body);
        let response = session.in_root_namespace()?.call(request).await?;
        if session.out.is_json() {
            return session.out.body(response.body.as_ref());
        }
        for key in elements(&data_of(&response)["totp_keys"]) {
            let url = plain_text(&key["url"]);
            session.out.line(&qr_code(&url))?;
            session.out.line(&format!(
                "Your login needs a code. Scan this with your authenticator app, or enter the URL. It is not shown again.\n\n{url}\n"
            ))?;
        }
        let mut command = format!("holdfast login --method userpass username={}", quoted(&user));
        let ca = session.to_remember().ca_cert.unwrap_or_default().display().to_string();
        let address = session.first_address().to_owned();
        for (flag, value, default) in [
            ("path", mount, "userpass"),
            ("namespace", namespace, ""),
            ("addr", address, ""),
            ("ca-cert", ca, ""),
        ] {
            if value != default {
                command = format!("{command} --{flag} {}", quoted(&value));
            }
        }
        session.out.done(&one_line(&format!("Your password is set. Log in with `{command}`")))
    }
}

impl Change {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let path = format!("auth/{}/password/{}", self.mount.trim_matches('/'), self.name);
        let piped = piped_lines()?;
        let mut body: Json = match piped.as_deref() {
            None => {
                let current = input::prompted("Current password (hidden): ")?;
                json!({ "password": *current, "new_password": *new_password()? })
            }
            Some([current, chosen]) => json!({ "password": **current, "new_password": **chosen }),
            Some([current, chosen, code]) => {
                json!({ "password": **current, "new_password": **chosen, "passcode": **code })
            }
            Some(_) => {
                let text =
                    "standard input must have the current password and the new one, each on a line";
                return Err(Failure::local(text));
            }
        };
        match session.call(Request::post(&path, body.clone())).await {
            Err(failure) if piped.is_none() && failure.text.contains("\"passcode\"") => {
                body["passcode"] =
                    input::prompted("Code of your authenticator app (hidden): ")?.trim().into();
                session.call(Request::post(&path, body)).await?
            }
            changed => changed?,
        };
        session.out.done("Your password is changed.")
    }
}
