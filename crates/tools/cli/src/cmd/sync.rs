//! `holdfast sync`: copies of secrets in other systems.

use super::kv::Location;
use crate::cli::EXIT_FOUND;
use crate::failure::Failure;
use crate::output::{plain_text, quoted};
use crate::response::{data_of, elements, optional};
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::{Request, Response};
use serde_json::{Map, Value as Json, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Manage secrets sync to cloud secret stores, CI systems and Kubernetes.
///
/// Without a subcommand, shows the sync status, and exits with 3 if a secret needs attention. New
/// versions are synced within seconds. Drift is detected every 30 minutes, and immediately by
/// `holdfast sync add`.
///
/// Create a destination at sys/sync/destinations/TYPE/NAME first. The types are aws-sm (AWS Secrets
/// Manager), azure-kv (Azure Key Vault), gcp-sm (Google Secret Manager), gh (GitHub Actions),
/// gitlab (GitLab CI/CD) and k8s (Kubernetes).
#[derive(Args)]
pub(crate) struct Sync {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Start syncing a secret to a destination, or check it for drift now.
    Add {
        #[command(flatten)]
        pair: Pair,
        /// Overwrite a value that was created or modified at the destination.
        #[arg(long)]
        force: bool,
    },
    /// Stop syncing a secret. The destination keeps its copy unless --delete-copy is set.
    Remove {
        #[command(flatten)]
        pair: Pair,
        /// Delete the copy at the destination.
        #[arg(long)]
        delete_copy: bool,
        /// Delete the copy even if it was modified at the destination.
        #[arg(long, requires = "delete_copy")]
        force: bool,
    },
}

#[derive(Args)]
struct Pair {
    /// Type and name of the destination, such as aws-sm/prod.
    #[arg(value_name = "DESTINATION")]
    destination: String,
    /// Path of the secret, such as secret/app/db.
    #[arg(value_name = "PATH")]
    secret: String,
}

impl Pair {
    async fn send(
        &self,
        session: &Session,
        action: &str,
        flags: Json,
    ) -> Result<Response, Failure> {
        let (mount, name) = match Location::find(session, &self.secret).await {
            Ok(found) => (found.mount().to_owned(), found.path().to_owned()),
            // Its engine may have been removed.
            Err(failure) if action == "set" => return Err(failure),
            Err(_) => {
                let path = self.secret.trim_matches('/');
                let (mount, name) = path.split_once('/').unwrap_or((path, ""));
                (mount.to_owned(), name.to_owned())
            }
        };
        let mut body = json!({ "mount": mount, "secret_name": name });
        if let (Json::Object(body), Json::Object(flags)) = (&mut body, flags) {
            body.extend(flags);
        }
        let destination = self.destination.trim_matches('/');
        let path = format!("sys/sync/destinations/{destination}/associations/{action}");
        session.call(Request::post(&path, body)).await
    }
}

/// The secrets in a response of the server.
fn associated(response: &Response) -> Map<String, Json> {
    let data = response.data();
    data.and_then(|data| data["associated_secrets"].as_object()).cloned().unwrap_or_default()
}

impl Sync {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = session.out;
        match self.command {
            None => show(session).await,
            Some(Command::Add { pair, force }) => {
                let response = pair.send(session, "set", json!({ "force": force })).await?;
                if out.is_json() {
                    out.body(response.body.as_ref())?;
                }
                let flag = session.namespace_flag();
                for secret in associated(&response).values() {
                    if let Some(advice) = advice(&pair.destination, secret, &flag) {
                        let hint = format!(
                            "The association is kept, and the server retries. To remove it: holdfast sync remove {} {}{flag}",
                            quoted(&pair.destination),
                            quoted(&pair.secret)
                        );
                        return Err(Failure::new(EXIT_FOUND, advice).with_hint(&hint));
                    }
                }
                out.done(&format!("Synced to {}: {}", pair.destination, pair.secret))
            }
            Some(Command::Remove { pair, delete_copy, force }) => {
                let flags = json!({ "delete_copy": delete_copy, "force": force });
                let response = pair.send(session, "remove", flags).await?;
                if out.is_json() {
                    return out.body(response.body.as_ref());
                }
                out.line(&format!("No longer synced to {}: {}", pair.destination, pair.secret))
            }
        }
    }
}

/// The entries of a list, which the server does not have if it is empty.
async fn list(session: &Session, path: &str) -> Result<Map<String, Json>, Failure> {
    let found = optional(session.client.call(Request::list(path)).await)?;
    let info = found.and_then(|found| data_of(&found)["key_info"].as_object().cloned());
    Ok(info.unwrap_or_default())
}

async fn show(session: &Session) -> Result<(), Failure> {
    let mut all = Map::new();
    for (kind, names) in list(session, "sys/sync/destinations").await? {
        for name in names.as_array().into_iter().flatten() {
            let destination = format!("{kind}{}", plain_text(name));
            let path = format!("sys/sync/destinations/{destination}/associations");
            let response = session.call(Request::get(&path)).await?;
            let secrets = associated(&response).into_iter().map(|(_, secret)| secret);
            all.insert(destination, secrets.collect());
        }
    }
    let flag = session.namespace_flag();
    let attention = all.iter().any(|(destination, list)| {
        elements(list).iter().any(|secret| advice(destination, secret, &flag).is_some())
    });
    if session.out.is_json() {
        session.out.json(&Json::Object(all))?;
    } else if all.is_empty() {
        session.out.line("No secrets are synced. `holdfast sync --help` shows how to start.")?;
    } else {
        let mut rows = Vec::new();
        for (destination, list) in &all {
            let secrets = elements(list);
            if secrets.is_empty() {
                let nothing = ["-", "-", "-", "-", ""].map(str::to_owned);
                rows.push([vec![destination.clone()], Vec::from(nothing)].concat());
            }
            rows.extend(secrets.iter().map(|secret| row(destination, secret, &flag)));
        }
        let headings = ["Destination", "Secret", "State", "Compared", "Copy", "What to do"];
        session.out.table(&headings, &rows)?;
    }
    if attention {
        return Err(Failure::new(EXIT_FOUND, ""));
    }
    Ok(())
}

fn row(destination: &str, secret: &Json, flag: &str) -> Vec<String> {
    let copies = elements(&secret["copies"]);
    let copy = match copies {
        [] => "-".to_owned(),
        [one] => plain_text(&one["name"]),
        [first, more @ ..] => format!("{} and {} more", plain_text(&first["name"]), more.len()),
    };
    vec![
        destination.to_owned(),
        plain_text(&secret["path"]),
        plain_text(&secret["sync_status"]).to_lowercase(),
        compared(&secret["updated_at"], OffsetDateTime::now_utc()),
        copy,
        advice(destination, secret, flag).unwrap_or_default(),
    ]
}

/// How long ago the server last compared the copies, or tried to.
fn compared(time: &Json, now: OffsetDateTime) -> String {
    let time = time.as_str().unwrap_or_default();
    let time = OffsetDateTime::parse(time, &Rfc3339).ok();
    // The server shows the beginning of 1970 for a secret that waits for its first comparison.
    match time.filter(|time| time.unix_timestamp() > 0) {
        Some(time) => format!("{} min ago", (now - time).whole_minutes().max(0)),
        None => "never".to_owned(),
    }
}

/// What to do about a secret; `None` if nothing has to be done.
fn advice(destination: &str, secret: &Json, flag: &str) -> Option<String> {
    let (destination, path) = (quoted(destination), quoted(&plain_text(&secret["path"])));
    let copies = secret["copies"].as_array().into_iter().flatten();
    let mut errors = copies.filter_map(|copy| {
        let error = copy["error"].as_str().filter(|error| !error.is_empty())?;
        Some(format!("{}: {error}", plain_text(&copy["name"])))
    });
    let error = match secret["error"].as_str() {
        Some(error) if !error.is_empty() => error.to_owned(),
        _ => errors.next().unwrap_or_default(),
    };
    let command = |rest: &str| format!("holdfast sync {rest}{flag}");
    match secret["sync_status"].as_str().unwrap_or_default() {
        "SYNCED" | "PENDING" => None,
        "DRIFTED" | "CONFLICT" => {
            let replace = command(&format!("add {destination} {path} --force"));
            Some(format!("{error}; to replace it: {replace}"))
        }
        "ORPHANED" => {
            let delete = command(&format!("remove {destination} {path} --delete-copy"));
            Some(format!("deleted here, but not there; to delete the copy: {delete}"))
        }
        "DELETING" if error.is_empty() => None,
        _ => Some(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_of_the_last_comparison_is_shown() {
        let now = OffsetDateTime::from_unix_timestamp(1_767_225_600).unwrap();
        for (time, expected) in [
            ("2025-12-31T23:47:30.000000000Z", "12 min ago"),
            ("1970-01-01T00:00:00.000000000Z", "never"),
        ] {
            assert_eq!(compared(&json!(time), now), expected);
        }
    }

    #[test]
    fn advice_names_the_command() {
        let secret = |status: &str| {
            json!({
                "path": "secret/app", "sync_status": status, "error": "",
                "copies": [{ "name": "app", "error": "changed" }],
            })
        };
        for (status, expected) in [
            ("SYNCED", None),
            ("PENDING", None),
            ("DRIFTED", Some("holdfast sync add gh/web secret/app --force --namespace t")),
            (
                "ORPHANED",
                Some("holdfast sync remove gh/web secret/app --delete-copy --namespace t"),
            ),
            ("EXTERNAL_SERVICE_ERROR", Some("app: changed")),
        ] {
            let advice = advice("gh/web", &secret(status), " --namespace t");
            assert_eq!(advice.is_some(), expected.is_some(), "{status}");
            assert!(advice.unwrap_or_default().ends_with(expected.unwrap_or("")), "{status}");
        }
    }
}
