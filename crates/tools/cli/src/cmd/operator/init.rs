//! `holdfast operator init`.

use super::shamir::{Recovery, Shamir, fingerprints, show_named, warn_of_repeats};
use super::share_number;
use crate::cli::{EXIT_LOCAL, EXIT_REFUSED};
use crate::cmd::ceremony::{join::require_names, link};
use crate::failure::Failure;
use crate::new_file::NewFile;
use crate::output::{plain_text, print_stderr};
use crate::recipient::Holder;
use crate::response::{elements, without_nulls};
use crate::session::Session;
use crate::vault;
use clap::Args;
use holdfast_client::Request;
use serde_json::{Value as Json, json};
use std::path::PathBuf;

/// Initialize the cluster: generate its keys, Shamir key shares and initial root token.
///
/// The shares and the root token are shown only once. Give each share to a different person. With
/// --recipient, each share is encrypted to its holder, so that nobody else sees it. With --holder,
/// the cluster also keeps the encrypted shares, so that each holder keeps only a key.
#[derive(Args)]
pub(crate) struct Init {
    #[command(flatten)]
    shamir: Shamir,
    #[command(flatten)]
    recovery: Recovery,
    /// PGP public key, age recipient, or file with one, to encrypt the root token to.
    #[arg(long, alias = "root-token-pgp-key", value_name = "FILE_OR_KEY")]
    root_token_recipient: Option<String>,
    /// Write the shares and the root token to this new file (mode 0600) instead of printing them.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Name by which key holders recognize the cluster. Defaults to a configured `cluster.name`, or a unique name.
    #[arg(long, value_name = "NAME")]
    display_name: Option<String>,
    /// Only show whether the cluster is initialized.
    #[arg(long)]
    status: bool,
}

async fn show_status(session: &Session) -> Result<(), Failure> {
    let body = session.get("sys/init").await.map_err(vault::exits_with(EXIT_LOCAL))?;
    if session.is_vault() {
        return show_status_as_vault(session, body["initialized"] == true);
    }
    if session.out.is_json() {
        return session.out.json(&body);
    }
    session.out.line(if body["initialized"] == true {
        "The cluster is initialized."
    } else {
        "The cluster is not initialized."
    })
}

fn show_status_as_vault(session: &Session, is_initialized: bool) -> Result<(), Failure> {
    match (session.out.is_json(), is_initialized) {
        (true, _) => session.out.json(&json!({ "Initialized": is_initialized }))?,
        (false, true) => session.out.line("Vault is initialized")?,
        (false, false) => session.out.line("Vault is not initialized")?,
    }
    is_initialized.then_some(()).ok_or_else(|| Failure::new(EXIT_REFUSED, ""))
}

impl Init {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        if self.status {
            return show_status(session).await;
        }
        let is_named = !self.shamir.named.is_empty();
        if is_named {
            require_names(session).await?;
        }
        // With auto-unseal, scripts for Vault expect the shares under the name of recovery keys.
        let is_recovery =
            session.is_vault() && session.get("sys/seal-status").await?["recovery_seal"] == true;
        let (mut body, holders) = self.shamir.with(self.recovery, is_recovery).request()?;
        let [shares, threshold] = ["secret_shares", "secret_threshold"].map(|n| body[n].clone());
        if !is_named {
            warn_of_repeats(
                &json!({ "recipients": fingerprints(&holders), "threshold": threshold }),
            );
        }
        if is_recovery && !is_named {
            body = without_nulls(&json!({
                "recovery_shares": shares,
                "recovery_threshold": threshold,
                "recovery_pgp_keys": body["pgp_keys"],
            }))
            .into();
        }
        if let Some(recipient) = &self.root_token_recipient {
            body["root_token_pgp_key"] = Holder::read(recipient)?.key.into();
        }
        if let Some(name) = self.display_name {
            body["display_name"] = name.into();
        }
        // Create the file first: the keys are returned only once.
        let file = self.out.as_deref().map(NewFile::create).transpose()?;
        let response = session.call(Request::post("sys/init", body)).await?;
        let keys = response.body.unwrap_or_default();
        match file {
            None if session.is_vault() => vault::seal::initialized(session.out, &keys, &threshold),
            None if session.out.is_json() => session.out.json(&keys),
            None => {
                print(session, &keys, &threshold, &holders)?;
                print_next_step(session).await
            }
            Some(file) => {
                let path = file.path().to_owned();
                if let Err(error) = file.write(&format!("{keys:#}\n")) {
                    print_stderr(&format!(
                        "error: cannot write {}: {error}\nSave the keys printed below, there is no other copy:",
                        path.display()
                    ));
                    session.out.json(&keys)?;
                    return Err(Failure::local(""));
                }
                show_named(session.out, &keys)?;
                let next = match is_named {
                    true => "Store the root token",
                    false => "Give the shares to their holders",
                };
                session.out.done(&format!(
                    "Initialized with {shares} key shares, of which {threshold} unseal the cluster. The shares and the root token are in {}. {next}, then delete the file.",
                    path.display()
                ))?;
                print_next_step(session).await
            }
        }
    }
}

/// Asks only after the keys are safe, because the server returns them once.
async fn print_next_step(session: &Session) -> Result<(), Failure> {
    let status = session.get("sys/seal-status").await;
    let is_automatic = status.is_ok_and(|status| status["recovery_seal"] == true);
    session.out.done(if is_automatic {
        "The nodes unseal automatically; the shares are for when their seal fails.\nNext: holdfast login"
    } else {
        "Next: holdfast operator unseal"
    })?;
    link::offer(session, "").await;
    Ok(())
}

fn print(
    session: &Session,
    keys: &Json,
    threshold: &Json,
    holders: &[Holder],
) -> Result<(), Failure> {
    let token = keys.get("root_token").map(plain_text).unwrap_or_default();
    if !elements(&keys["holders"]).is_empty() {
        show_named(session.out, keys)?;
        return session.out.line(&format!("\nRoot token: {token}\n\nIt is shown only once. Any {threshold} of the key holders unseal the cluster."));
    }
    for (at, share) in elements(&keys["keys_base64"]).iter().enumerate() {
        let holder = holders.get(at);
        let holder =
            holder.map_or_else(String::new, |holder| format!(" for {}", holder.fingerprint));
        let share = plain_text(share);
        let line = format!("Share{}{holder}: {share}", share_number(&share));
        session.out.line(&line)?;
    }
    session.out.line(&format!("\nRoot token: {token}"))?;
    let hint = if holders.is_empty() {
        ""
    } else {
        "\nSend each share to its holder, who decrypts it with `holdfast ceremony open --key KEY_FILE` or `base64 -d | gpg -d`."
    };
    session.out.line(&format!(
        "\nThese are shown only once. Any {threshold} of the shares unseal the cluster: give each to a different person. Their numbers are random, and only identify them.{hint}"
    ))
}
