//! `holdfast device`: identities of laptops and machines.

use crate::failure::Failure;
use crate::input;
use crate::output::{plain_text, print_stderr};
use crate::response::{optional, short_time};
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::{CallError, Request};
use serde_json::{Map, Value as Json, json};

/// Number of devices in one request.
const PAGE: usize = 500;

/// Manage device identities for laptops and machines.
///
/// An administrator invites a device, which generates a private key that never leaves it. Without a
/// token, all commands and `holdfast agent` log in with this key and renew its certificate.
///
/// The device can also use certificate.pem and key.pem in ~/.holdfast-device for mutual TLS with
/// other services. These must trust the issuing CA, which is at auth/device/ca.
#[derive(Args)]
pub(crate) struct Device {
    /// Mount path of the auth method.
    #[arg(long, global = true, default_value = "device")]
    path: String,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    Invite(Invite),
    Enroll(Enroll),
    /// List the devices with their owners, last logins and certificate expiry.
    List,
    /// Revoke a lost device with its key, tokens and leases, immediately and on all nodes.
    ///
    /// Other services that trust its certificate may accept it until it expires.
    Revoke {
        /// Name of the device.
        name: String,
    },
}

/// Create a single-use enrollment code, and print the command that enrolls a device with it.
///
/// Enables the `device` auth method if necessary.
#[derive(Args)]
struct Invite {
    /// Name of the device, such as its host name.
    name: String,
    /// Policy to attach to the device's tokens. Can be repeated.
    #[arg(long = "policy", value_name = "NAME")]
    policies: Vec<String>,
    /// Owner of the device.
    #[arg(long, value_name = "NAME")]
    owner: Option<String>,
    /// TTL of the enrollment code.
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    ttl: String,
}

/// Enroll this machine with the code of an invitation.
///
/// Generates a private key, readable only by you, in ~/.holdfast-device or HOLDFAST_DEVICE.
#[derive(Args)]
struct Enroll {
    /// Enrollment code, or `-` for standard input.
    code: String,
    /// Generate a non-exportable key in this machine's TPM. Requires tpm2-tools.
    #[arg(long)]
    tpm: bool,
}

impl Device {
    /// Whether it gives this machine an identity, so there is none yet.
    pub(crate) const fn enrolls(&self) -> bool {
        matches!(self.action, Action::Enroll(_))
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let mount = format!("auth/{}", self.path.trim_matches('/'));
        match self.action {
            Action::Invite(invite) => invite.run(session, &mount).await,
            Action::Enroll(enroll) => enroll.run(session, mount).await,
            Action::List => list(session, &mount).await,
            Action::Revoke { name } => revoke(session, &mount, &name).await,
        }
    }
}

impl Invite {
    async fn run(self, session: &Session, mount: &str) -> Result<(), Failure> {
        let body = json!({
            "token_policies": self.policies,
            "owner": self.owner.unwrap_or_default(),
            "code_ttl": self.ttl,
            "server_authority": session.authority().map(String::from_utf8_lossy),
        });
        let path = format!("{mount}/invite/{}", self.name);
        let made = match session.client.call(Request::post(&path, body.clone())).await {
            Err(error) if error.status() == Some(404) => {
                let method = json!({ "type": "device" });
                let enable = format!("sys/{mount}");
                session.call(Request::post(&enable, method)).await?;
                print_stderr(&format!("Enabled the auth method {mount}."));
                session.call(Request::post(&path, body)).await?
            }
            made => session.accept(made?)?,
        };
        let mut made = made.body.unwrap_or_default()["data"].clone();
        let code = made["code"].as_str().ok_or_else(|| {
            Failure::local(
                "the response has no code: invite without --wrap-ttl or HOLDFAST_WRAP_TTL",
            )
        })?;
        let connection = session.connection();
        let addresses = connection.addresses.join(",");
        let note = if addresses.contains("http://") {
            "\n\nDevices authenticate with mutual TLS: use a cluster address that starts with https://."
        } else {
            ""
        };
        let mut command = format!("holdfast device enroll --addr {addresses}");
        if !connection.namespace.is_empty() {
            command = format!("{command} --namespace {}", connection.namespace);
        }
        if mount != "auth/device" {
            command = format!("{command} --path {}", mount.trim_start_matches("auth/"));
        }
        let command = format!("{command} {code}");
        if session.out.is_json() {
            made["command"] = command.into();
            return session.out.json(&made);
        }
        let until = plain_text(&made["expire_time"]);
        session.out.line(&format!(
            "Run this on the device before {until}. It works once.\n\n  {command}{note}"
        ))
    }
}

impl Enroll {
    async fn run(self, session: &Session, mount: String) -> Result<(), Failure> {
        let code = input::secret(Some(&self.code), "")?;
        let connection = session.connection();
        let invitation = holdfast_agent::Invitation {
            code,
            mount,
            addresses: connection.addresses,
            namespace: connection.namespace,
            authority: session.authority().map(<[u8]>::to_vec),
            tpm: self.tpm,
        };
        let directory = session.device_directory()?;
        if self.tpm {
            print_stderr("Generating a key in the TPM, which can take a few seconds.");
        }
        let enrolled = holdfast_agent::Device::enroll(&directory, invitation).await?;
        if session.out.is_json() {
            return session.out.json(&json!({
                "name": enrolled.name,
                "directory": directory,
                "expire_time": enrolled.expire_time,
                "hardware_bound": self.tpm && enrolled.unverified.is_none(),
            }));
        }
        if let Some(reason) = enrolled.unverified {
            print_stderr(&format!(
                "warning: the key is in the TPM, but the cluster did not verify its attestation, so the certificate is not marked as hardware-bound: {reason}"
            ));
        }
        session.out.line(&format!(
            "This device is {}. Commands log in with its key, which is in {}.",
            enrolled.name,
            directory.display()
        ))
    }
}

async fn list(session: &Session, mount: &str) -> Result<(), Failure> {
    let mut all = Map::new();
    loop {
        let last = all.keys().next_back().cloned().unwrap_or_default();
        let request = Request::list(&format!("{mount}/devices"));
        let request = request.query("after", last).query("limit", PAGE.to_string());
        let Some(found) = optional(session.client.call(request).await)? else {
            break;
        };
        let found = session.accept(found)?.body.unwrap_or_default();
        let Some(page) = found["data"]["key_info"].as_object() else {
            break;
        };
        all.extend(page.clone());
        if page.len() < PAGE {
            break;
        }
    }
    if session.out.is_json() {
        return session.out.json(&all.into());
    }
    if all.is_empty() {
        return session.out.line("There are no devices: `holdfast device invite NAME`.");
    }
    let row = |(name, one): (&String, &Json)| {
        let key = if one["hardware_bound"] == true { "TPM" } else { "" };
        vec![
            name.clone(),
            plain_text(&one["owner"]),
            plain_text(&one["state"]),
            short_time(&one["last_login"]),
            short_time(&one["expire_time"]),
            key.to_owned(),
        ]
    };
    let rows: Vec<_> = all.iter().map(row).collect();
    let headings = ["Name", "Owner", "State", "Last login (UTC)", "Expires (UTC)", "Key"];
    session.out.table(&headings, &rows)
}

async fn revoke(session: &Session, mount: &str, name: &str) -> Result<(), Failure> {
    let request = Request::delete(&format!("{mount}/devices/{name}"));
    match session.client.call(request).await {
        Err(CallError::Refused(refusal)) if refusal.status == 404 => {
            let text = format!("there is no device {name}; `holdfast device list` shows all");
            return Err(Failure::new(crate::cli::EXIT_REFUSED, text));
        }
        done => session.accept(done?)?,
    };
    let text = format!("Revoked {name}: all nodes reject its key and its tokens.");
    session.out.done(&text)
}
