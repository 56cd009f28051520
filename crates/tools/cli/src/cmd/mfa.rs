//! `holdfast mfa`: authenticator apps for multi-factor login.

use super::incident::entity_id;
use super::paths::print_response;
use crate::failure::Failure;
use crate::output::{plain_text, quoted};
use crate::session::Session;
use clap::Subcommand;
use holdfast_client::Request;
use holdfast_types::MountId;
use serde_json::{Value as Json, json};

#[derive(Subcommand)]
pub(crate) enum Mfa {
    /// Generate a TOTP secret and show it as a QR code for an authenticator app.
    Enroll {
        /// Name or ID of the MFA method.
        method: String,
        /// Enroll this user instead of yourself: a login name, or an entity's name or ID.
        #[arg(long = "for", value_name = "USER")]
        user: Option<String>,
    },
    /// List the MFA methods.
    List,
    /// Delete a user's TOTP secret, for example after a lost phone.
    Remove {
        /// Name or ID of the MFA method.
        method: String,
        /// Login name, or an entity's name or ID.
        user: String,
    },
}

const TOTP: &str = "identity/mfa/method/totp";

impl Mfa {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Enroll { method, user } => enroll(session, &method, user.as_deref()).await,
            Self::List => list(session).await,
            Self::Remove { method, user } => {
                let entity = entity(session, &user).await?;
                let body = json!({ "method_id": method, "entity_id": entity });
                let path = format!("{TOTP}/admin-destroy");
                session.call(Request::post(&path, body)).await?;
                session.out.done(&format!(
                    "Deleted the TOTP secret. Where MFA is enforced, the user must enroll again: `holdfast mfa enroll {} --for {}{}`",
                    quoted(&method),
                    quoted(&user),
                    session.namespace_flag()
                ))
            }
        }
    }
}

/// The id of a user's entity. Whoever gives the id needs no rights to look for it.
async fn entity(session: &Session, user: &str) -> Result<String, Failure> {
    if user.parse::<MountId>().is_ok() {
        return Ok(user.to_owned());
    }
    entity_id(session, user).await
}

async fn enroll(session: &Session, method: &str, user: Option<&str>) -> Result<(), Failure> {
    let mut body = json!({ "method_id": method });
    let route = match user {
        Some(user) => {
            body["entity_id"] = entity(session, user).await?.into();
            "admin-generate"
        }
        None => "generate",
    };
    let response = session.call(Request::post(&format!("{TOTP}/{route}"), body)).await?;
    if response.is_wrapped() {
        return print_response(session, &response, None);
    }
    let url = response.data().and_then(|data| data.get("url")?.as_str()).ok_or_else(|| {
        Failure::local(format!(
            "already enrolled. To replace the TOTP secret, an administrator first runs `holdfast mfa remove {} {}{}`",
            quoted(method),
            user.map_or_else(|| "USER".to_owned(), quoted),
            session.namespace_flag()
        ))
    })?;
    if session.out.is_json() {
        return session.out.body(response.body.as_ref());
    }
    session.out.line(&crate::output::qr_code(url))?;
    let whose = user.map_or_else(String::new, |user| format!(" of {user}"));
    session.out.line(&format!(
        "Scan the code with the authenticator app{whose}, or enter this URL. It contains the TOTP secret and is not shown again.\n\n{url}"
    ))
}

async fn list(session: &Session) -> Result<(), Failure> {
    let response = session.call(Request::list("identity/mfa/method")).await?;
    if session.out.is_json() {
        return session.out.body(response.body.as_ref());
    }
    let info = response.data().and_then(|data| data.get("key_info")?.as_object());
    let row = |(id, method): (&String, &Json)| {
        let text = |name: &str| method.get(name).map(plain_text).unwrap_or_default();
        vec![text("name"), text("type"), text("issuer"), id.clone()]
    };
    let rows: Vec<_> = info.into_iter().flatten().map(row).collect();
    session.out.table(&["Name", "Type", "Issuer", "ID"], &rows)
}
