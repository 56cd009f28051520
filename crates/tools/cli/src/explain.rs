//! Finds out why the cluster refused a command, so that the error names one cause and what to do.

use crate::cmd::suggestion;
use crate::failure::{Failure, TEMPORARY, is_outcome_unknown, lacks_leader};
use crate::output::{one_line, quoted};
use crate::session::Session;
use holdfast_client::Request;
use holdfast_readiness::majority;
use holdfast_team::{missing_capability, requestable_roles};
use std::fmt::Write as _;

const DENIED: &str = "answered 403: permission denied";
const LOGIN_REFUSED: &str = "The login was refused: check the path, the credentials, the role and what the role is bound to. Your own token plays no part in it.";

/// Adds the cause to a refusal for which the server gives only a general reason.
pub(crate) async fn refusal(session: &Session, failure: Failure) -> Failure {
    // `import` also reports refusals of the source, of which this cluster knows nothing.
    if failure.text.contains("at the source: ") || failure.text.ends_with(LOGIN_REFUSED) {
        return failure;
    }
    let hint = if failure.text.contains(DENIED) {
        why_denied(session).await
    } else if lacks_leader(&failure.text) {
        match why_no_leader(session).await {
            Some(cause) => cause,
            None if is_outcome_unknown(&failure.text) => String::new(),
            None => TEMPORARY.to_owned(),
        }
    } else {
        String::new()
    };
    failure.with_hint(&hint)
}

/// How every text about a path that does not exist begins.
pub(crate) const NOTHING_AT: &str = "there is nothing at ";
/// Types of auth methods and secrets engines, which are enabled at a path of this name by default.
const METHODS: [&str; 12] = [
    "approle",
    "aws",
    "azure",
    "cert",
    "device",
    "gcp",
    "github",
    "jwt",
    "kubernetes",
    "ldap",
    "oidc",
    "userpass",
];
const ENGINES: [&str; 11] = [
    "aws",
    "azure",
    "database",
    "gcp",
    "kubernetes",
    "ldap",
    "pki",
    "rabbitmq",
    "ssh",
    "totp",
    "transit",
];

/// Whether a path is `auth/MOUNT/login`, or that with a user name.
fn is_login(path: &str) -> bool {
    let components: Vec<&str> = path.trim_matches('/').split('/').collect();
    match components[..] {
        ["auth", .., "role" | "roles" | "users" | "groups" | "certs", "login"] => false,
        ["auth", _, .., "login"] | ["auth", _, .., "login", _] => true,
        _ => false,
    }
}

/// Explains what only the path can: a refused login, or what does not exist if the server only said that something does not.
pub(crate) async fn missing(session: &Session, failure: Failure, path: &str) -> Failure {
    if failure.text.contains(DENIED) && is_login(path) {
        return failure.with_hint(LOGIN_REFUSED);
    }
    let says = |text: &str| failure.text.contains(&format!("answered 404: {text}"));
    if !(says("nothing there") || says("no handler for route") || says("unsupported path")) {
        return failure;
    }
    let path = path.trim_matches('/');
    let text = match session.client.sys().mount_of(path).await {
        Ok(mount) => format!("{NOTHING_AT}{path}{}", suggestion(&mount, path, session)),
        Err(error) if error.status() == Some(403) => without_mount(path, &session.namespace_flag()),
        Err(_) => format!("{NOTHING_AT}{path}"),
    };
    failure.map_text(|_| text.clone())
}

/// The command that enables what a path belongs to.
fn without_mount(path: &str, flag: &str) -> String {
    let (what, verb, types, rest) = match path.strip_prefix("auth/") {
        Some(rest) => ("auth method", "auth", &METHODS[..], rest),
        None => ("secrets engine", "secrets", &ENGINES[..], path),
    };
    let name = rest.split('/').next().unwrap_or_default();
    let arguments = if types.contains(&name) {
        name.to_owned()
    } else {
        format!("--path {} TYPE", quoted(name))
    };
    format!("there is no {what} at {path}: `holdfast {verb} enable {arguments}{flag}`")
}

/// What the caller lacks for the last denied request, and which roles the caller may request.
async fn what_is_missing(session: &Session, (method, path): (String, String)) -> Option<String> {
    let session = &session.without_wrapping().ok()?;
    // `kv` commands begin with this request.
    let (mut text, path) = match path.strip_prefix("sys/internal/ui/mounts/") {
        Some(path) => {
            (format!("There is no engine at {path}, or your policies do not allow this."), path)
        }
        None => (missing_capability(session, &method, &path).await?, path.as_str()),
    };
    text = one_line(&text);
    let roles = requestable_roles(session, path).await;
    for role in &roles {
        let (role, flag) = (one_line(&quoted(role)), session.namespace_flag());
        let _infallible = write!(
            text,
            "\nYou may request a role: holdfast elevate {role} --reason TEXT --wait{flag}"
        );
    }
    if roles.is_empty() {
        text += " `holdfast whoami` shows what they allow.";
    }
    if let Some(elevated) = session.login().and_then(|login| login.remembered.elevated.as_ref()) {
        let role = one_line(&elevated.role);
        let _infallible = write!(
            text,
            "\nYou are using the role {role}. `holdfast elevate --end` returns to your login."
        );
    }
    Some(text)
}

async fn why_denied(session: &Session) -> String {
    let denied = session.last_denied();
    match session.has_valid_token().await {
        Some(true) => {}
        Some(false) => return session.why_logged_out().await,
        None => return String::new(),
    }
    let rights = Request::get("sys/internal/ui/resultant-acl");
    let namespace = one_line(session.full_path("").trim_end_matches('/'));
    let home = session.login().map_or("", |login| &login.remembered.namespace);
    if namespace.is_empty() && !home.is_empty() {
        let home = one_line(home.trim_end_matches('/'));
        return format!(
            "You logged in to {home}: pass --namespace {home}, or set HOLDFAST_NAMESPACE."
        );
    }
    if denied.as_ref().is_some_and(|(_, path)| path.ends_with("sys/control-group/authorize")) {
        return "Only a person in a group that the request names can approve it.".to_owned();
    }
    // The server does not say which of the causes it is.
    match session.client.call(rights).await {
        Ok(rights) if rights.data().is_some_and(|data| data["root"] == true) => {
            "Nothing is enabled at this path: `holdfast secrets enable` adds a secrets engine."
                .to_owned()
        }
        Err(_) if !namespace.is_empty() => format!(
            "Check the namespace {namespace}: either it does not exist, or your policies do not allow this in it."
        ),
        _ => {
            let known = match denied {
                Some(denied) => what_is_missing(session, denied).await,
                None => None,
            };
            let unknown = "There is no such path, or your policies do not allow this: `holdfast whoami` shows what they allow.";
            known.unwrap_or_else(|| unknown.to_owned())
        }
    }
}

/// `None` if a majority answers, or the token may not see the members.
async fn why_no_leader(session: &Session) -> Option<String> {
    let answer = session.client.call(Request::get("sys/ha-status")).await;
    majority::explain(&answer.ok()?.body?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_are_recognized_by_their_path() {
        for (path, expected) in [
            ("auth/kubernetes/login", true),
            ("/auth/eu/kubernetes/login/", true),
            ("auth/userpass/login/alice", true),
            ("auth/kubernetes/role/login", false),
            ("auth/login/config", false),
            ("secret/data/login", false),
        ] {
            assert_eq!(is_login(path), expected, "{path}");
        }
    }

    #[test]
    fn missing_mounts_are_named_with_their_command() {
        for (path, command) in [
            ("auth/userpass/users/a", "`holdfast auth enable userpass`"),
            ("auth/people/users/a", "`holdfast auth enable --path people TYPE`"),
            ("database/config/pg", "`holdfast secrets enable database`"),
            ("secret/app", "`holdfast secrets enable --path secret TYPE`"),
        ] {
            let text = without_mount(path, "");
            assert!(text.ends_with(command), "{text}");
        }
    }
}
