//! `holdfast lease`: leases of issued secrets.

use super::paths::{self};
use crate::failure::Failure;
use crate::response::data_of;
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::{CallError, Request};
use serde_json::{Value as Json, json};

#[derive(Subcommand)]
pub(crate) enum Lease {
    /// Show a lease's TTL and other properties.
    Lookup {
        /// Lease ID.
        id: String,
    },
    /// Renew a lease.
    Renew {
        /// Lease ID.
        id: String,
        /// Requested TTL from now, such as 1h. Defaults to the lease's original TTL.
        #[arg(long, value_name = "DURATION")]
        increment: Option<String>,
    },
    Revoke(Revoke),
}

/// Revoke a lease and its dynamic credentials.
#[derive(Args)]
pub(crate) struct Revoke {
    /// Lease ID, or a path prefix with --prefix.
    id: String,
    /// Revoke all leases below the path, such as database/creds.
    #[arg(long)]
    prefix: bool,
    /// Delete the leases without revoking their credentials, for systems that no longer exist.
    #[arg(long, short, requires = "prefix")]
    force: bool,
    /// Delete only the leases of disabled engines, if another engine is now mounted at the path.
    #[arg(long, requires = "force")]
    removed: bool,
    /// For compatibility with Vault: the command always waits for the revocation.
    #[arg(long, hide = true)]
    sync: bool,
}

impl Lease {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Lookup { id } => {
                let request = Request::post("sys/leases/lookup", json!({ "lease_id": id }));
                paths::show(session, request).await
            }
            Self::Renew { id, increment } => {
                let mut body = json!({ "lease_id": id });
                if let Some(increment) = increment {
                    body["increment"] = Json::from(increment);
                }
                paths::show(session, Request::post("sys/leases/renew", body)).await
            }
            Self::Revoke(revoke) => {
                let (path, body) = revoke.route();
                let count = revoke_counting(session, &path, body).await?;
                if session.is_vault() {
                    return session.out.line(&revoke.result_of_vault());
                }
                session.out.done(&revoke.result(count))
            }
        }
    }
}

/// Sends a revocation, and returns how many leases or tokens it has ended. That is unknown with an older server, with Vault's
/// output, and if `allowed_parameters` of a policy keeps us from asking.
pub(super) async fn revoke_counting(
    session: &Session,
    path: &str,
    body: Json,
) -> Result<Option<u64>, Failure> {
    if !session.is_vault() && !session.prints_curl() {
        let mut counting = body.clone();
        counting["count"] = true.into();
        match session.client.call(Request::post(path, counting)).await {
            Err(CallError::Refused(refusal)) if refusal.status == 403 => {}
            result => {
                return Ok(data_of(&session.answered(path, result).await?)["lease_count"].as_u64());
            }
        }
    }
    session.call(Request::post(path, body)).await.map(|_| None)
}

impl Revoke {
    fn route(&self) -> (String, Json) {
        let prefix = self.id.trim_matches('/');
        match (self.prefix, self.force) {
            (false, _) => ("sys/leases/revoke".to_owned(), json!({ "lease_id": self.id })),
            (true, false) => (format!("sys/leases/revoke-prefix/{prefix}"), json!({})),
            (true, true) => {
                let body = if self.removed { json!({ "removed": true }) } else { json!({}) };
                (format!("sys/leases/revoke-force/{prefix}"), body)
            }
        }
    }

    fn result_of_vault(&self) -> String {
        let id = &self.id;
        match (self.force, self.sync, self.prefix) {
            (true, ..) => format!("Success! Force revoked any leases with prefix: {id}"),
            (_, true, true) => format!("Success! Revoked any leases with prefix: {id}"),
            (_, true, false) => format!("Success! Revoked lease: {id}"),
            _ => "All revocation operations queued successfully!".to_owned(),
        }
    }

    /// `count` is the result of [`revoke_counting`].
    fn result(&self, count: Option<u64>) -> String {
        let id = &self.id;
        let leases = match count {
            Some(0) if !self.prefix => {
                return format!(
                    "Nothing was revoked: this namespace has no lease {id}. It may have expired."
                );
            }
            Some(_) if !self.prefix => return format!("Revoked: {id}"),
            None if !self.prefix => return format!("Revoked (if it existed): {id}"),
            Some(0) => {
                return format!("There were no leases to revoke below {id} in this namespace");
            }
            Some(1) => "1 lease".to_owned(),
            Some(count) => format!("{count} leases"),
            None => "any leases".to_owned(),
        };
        if self.force {
            format!("Deleted {leases} below {id}. The secrets were not removed.")
        } else {
            format!("Revoked {leases} below {id}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revoke_flags_select_the_route() {
        let route = |prefix, force, removed| {
            let revoke = Revoke { id: "db/creds/".to_owned(), prefix, force, removed, sync: false };
            revoke.route()
        };
        let one = json!({ "lease_id": "db/creds/" });
        let first = route(false, false, false);
        assert_eq!(first, ("sys/leases/revoke".to_owned(), one));
        let prefix = route(true, false, false).0;
        assert_eq!(prefix, "sys/leases/revoke-prefix/db/creds");
        for (removed, body) in [(false, json!({})), (true, json!({ "removed": true }))] {
            let path = "sys/leases/revoke-force/db/creds".to_owned();
            assert_eq!(route(true, true, removed), (path, body));
        }
    }

    #[test]
    fn result_says_how_many_leases_there_were() {
        let result = |force, count| {
            let revoke =
                Revoke { id: "db".to_owned(), prefix: true, force, removed: false, sync: false };
            revoke.result(count)
        };
        assert_eq!(result(false, Some(40)), "Revoked 40 leases below db");
        for force in [false, true] {
            let none = "There were no leases to revoke below db in this namespace";
            assert_eq!(result(force, Some(0)), none);
        }
    }
}
