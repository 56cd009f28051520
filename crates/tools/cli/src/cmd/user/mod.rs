//! `holdfast user`: invites people, changes their groups, and offboards them.

mod offboard;
mod password;

use crate::cli::Global;
use crate::failure::Failure;
use crate::input;
use crate::output::{one_line, print_stderr, quoted};
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::Request;
use holdfast_team::{
    Among, InvitationRequest, find_entity, invite, invited_name, leave_group, set_member,
};
use holdfast_types::parse_duration;
use serde_json::json;
use std::io::IsTerminal as _;
use std::time::Duration;
use url::Url;

#[derive(Subcommand)]
pub(crate) enum User {
    Invite(Invite),
    Accept(password::Accept),
    Password(password::Change),
    /// Add a person to groups.
    Join(Membership),
    /// Remove a person from groups. A developer also loses approved access to the application.
    Leave(Membership),
    Offboard(offboard::Offboard),
}

/// Create a user, and print a one-time link with which its owner chooses the password.
///
/// The link also sets up TOTP if a login needs it, and you may enroll the user. For an existing
/// user this is a password reset: the current password and its sessions stop working at once. With --json, each
/// user gets one object.
#[derive(Args)]
pub(crate) struct Invite {
    /// Login names.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Groups of the user, such as shop-developers. Can be repeated.
    #[arg(long = "group", value_name = "NAME", value_delimiter = ',')]
    groups: Vec<String>,
    /// For how long the link is valid, at most 30 days.
    #[arg(long, value_name = "DURATION", default_value = "72h", value_parser = duration)]
    ttl: Duration,
    /// Path of the userpass auth method. The default one is enabled if it is missing.
    #[arg(long, value_name = "PATH", default_value = "userpass")]
    mount: String,
}

fn duration(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(|why| why.to_string())
}

#[derive(Args)]
pub(crate) struct Membership {
    /// Login name, or an entity's name or ID.
    name: String,
    /// Names of the groups.
    #[arg(required = true)]
    groups: Vec<String>,
}

impl User {
    pub(super) fn session(&self, global: Global) -> Result<Session, Failure> {
        match self {
            Self::Accept(accept) if let Ok(link) = Url::parse(&accept.link) => {
                Session::open_for_link(global, &link)
            }
            _ => Session::open(global),
        }
    }

    pub(crate) const fn needs_token(&self) -> bool {
        !matches!(self, Self::Accept(_) | Self::Password(_))
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let session = &session.without_wrapping()?;
        match self {
            Self::Invite(invite) => invite.run(session).await,
            Self::Accept(accept) => accept.run(session).await,
            Self::Password(change) => change.run(session).await,
            Self::Join(membership) => membership.set(session, true).await,
            Self::Leave(membership) => membership.set(session, false).await,
            Self::Offboard(offboard) => offboard.run(session).await,
        }
    }
}

impl Invite {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let failed = |name: &str, failure: Failure| {
            failure.map_text(|text| format!("cannot invite {}: {text}", one_line(name)))
        };
        for name in &self.names {
            let name = invited_name::<Session>(name).map_err(|failure| failed(name, failure))?;
            // With groups, the command was probably meant for a new person.
            let user = Request::get(&format!("auth/{}/users/{name}", self.mount.trim_matches('/')));
            let asks = !self.groups.is_empty() && std::io::stdin().is_terminal();
            if asks && session.client.call(user).await.is_ok() {
                input::confirm(&format!("{name} exists. Reset that user's password?"), false)?;
            }
        }
        for name in &self.names {
            self.invite(session, name).await.map_err(|failure| failed(name, failure))?;
        }
        Ok(())
    }

    /// Prints the link at once, so that a later failure does not lose it.
    async fn invite(&self, session: &Session, name: &str) -> Result<(), Failure> {
        let ttl_s = self.ttl.as_secs();
        let asked = InvitationRequest {
            name,
            mount: &self.mount,
            groups: &self.groups,
            ttl_s,
            may_reset: true,
        };
        let mut invited = invite(session, &asked).await?;
        session.full_path("").trim_matches('/').clone_into(&mut invited.link.namespace);
        let (link, user) = (invited.link.url(session.first_address()), &invited.link.user);
        if session.out.is_json() {
            let (groups, reset, until) =
                (&self.groups, invited.reset.is_some(), &invited.expire_time);
            let shown = json!({ "user": user, "groups": groups, "link": link, "expire_time": until, "reset": reset });
            invited.reset.iter().for_each(|text| print_stderr(&one_line(text)));
            return session.out.json(&shown);
        }
        let reset = invited.reset.map(|text| format!(" {}", one_line(&text))).unwrap_or_default();
        let until: String = invited.expire_time.chars().take(16).collect();
        let until = until.replace('T', " ");
        session
            .out
            .done(&format!("Send this link to {user}. It works once, until {until} UTC.{reset}"))?;
        session.out.line(&link)
    }
}

impl Membership {
    async fn set(self, session: &Session, is_member: bool) -> Result<(), Failure> {
        let id = find_entity(session, &self.name, Among::EnabledFirst).await?.ok_or_else(|| {
            Failure::local(format!(
                "nobody has this name yet; invite the person with `holdfast user invite {}{}`",
                quoted(&self.name),
                session.namespace_flag()
            ))
        })?;
        for group in &self.groups {
            let path = format!("identity/group/name/{group}");
            let is_changed = if is_member {
                set_member(session, &path, ("entity", &id), true).await?
            } else {
                leave_group(session, &path, &id).await?
            };
            let text = match (is_member, is_changed) {
                (true, true) => "is now in",
                (true, false) => "was already in",
                (false, true) => "has left",
                (false, false) => "is no direct member of",
            };
            session.out.done(&one_line(&format!("{} {text} {group}.", self.name)))?;
        }
        Ok(())
    }
}
