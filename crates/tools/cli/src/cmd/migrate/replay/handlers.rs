//! Recognizes the requests that policies allow on both servers, but that Holdfast's handlers may answer differently.

use super::Outcome::{Refused, Unjudged};
use super::judge::{Mounts, Verdict};
use crate::cmd::policy::log::Requested;
use holdfast_contract::pattern::matches;
use holdfast_contract::{Field, Matched, Operation};

/// Longer names of roles and keys are refused.
const LONGEST_NAME: usize = 256;

pub(super) fn check(
    mounts: &Mounts,
    kind: &str,
    matched: &Matched,
    request: &Requested,
) -> Result<(), Verdict> {
    let (path, operation) = (matched.path.as_str(), matched.method.operation);
    let is = |patterns: &str| patterns.split(' ').any(|pattern| matches(pattern, path));
    let last = request.path.rsplit('/').next().unwrap_or_default();
    let is_sent = |field: &Field| {
        (field.name.strip_prefix('!')).is_some_and(|name| !request.data[name].is_null())
    };
    let why = match kind {
        _ if matched.route.fields.iter().any(is_sent) => {
            "it sets a field of which Holdfast accepts only the default, and the log hashes values"
        }
        "kv2" if last.is_empty() && operation == Operation::Read => "its path ends with a slash",
        "kv" | "kv2" | "cubbyhole" => return Ok(()),
        _ if path.split('/').any(|name| name.len() > LONGEST_NAME) => "a name may be too long",
        "transit" if is("sign/*/sha1 verify/*/sha1") => "Holdfast refuses SHA-1 with RSA keys",
        "kubernetes" | "auth/token"
            if is("roles/* creds/* create/*") && last.contains(char::is_uppercase) =>
        {
            "only one of the servers ignores the case of this name"
        }
        "system"
            if is("loggers/* plugins/catalog/*/* polic*/control-group internal/ui/namespaces") =>
        {
            "the servers have different built-in records here"
        }
        "system" if is("mounts/* auth/*") && (operation == Operation::Read || is("*/tune")) => {
            let path = path.strip_prefix("mounts/").unwrap_or(path);
            let path = format!("{}/", path.strip_suffix("/tune").unwrap_or(path));
            match mounts.enclosing(&path) {
                Some((mount, _)) if mount == path => return Ok(()),
                Some(_) => return Err((Refused, "the path must be that of the mount itself")),
                None => "it asks about a mount that Holdfast lacks",
            }
        }
        _ => match path.strip_prefix("internal/ui/mounts/") {
            Some(path) if mounts.enclosing(&format!("{path}/")).is_none() => {
                "it asks about a mount that Holdfast lacks"
            }
            _ => return Ok(()),
        },
    };
    Err((Unjudged, why))
}
