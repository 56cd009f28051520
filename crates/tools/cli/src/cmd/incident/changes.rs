//! Revokes leases and changes secrets, several at a time: one system that does not answer delays no other.

use crate::failure::Failure;
use crate::response::typed;
use crate::session::Session;
use futures::StreamExt as _;
use holdfast_client::Request;
use holdfast_wire::{LeakedLease, OpenIncident, RotatedSecret};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// Number of changes at the same time.
const AT_ONCE: usize = 8;
/// Maximum number of changes of one secret. With two accounts in turn, the leaked password is invalid after the second; a
/// change with a canary takes two requests.
const ROUNDS_MAX: usize = 6;

/// The work on one incident.
pub(super) struct Changes<'a> {
    pub(super) session: &'a Session,
    /// The route of the incident.
    pub(super) route: String,
    pub(super) leases: usize,
    pub(super) secrets: usize,
    /// What is not done, and why.
    pub(super) failed: BTreeMap<String, String>,
}

impl Changes<'_> {
    /// What is left to do.
    pub(super) async fn left(&self) -> Result<OpenIncident, Failure> {
        typed(&self.route, &self.session.get(&self.route).await?)
    }

    pub(super) async fn revoke_leases(&mut self) -> Result<(), Failure> {
        let leases = self.left().await?.leases;
        let this = &*self;
        let revoke = |lease: LeakedLease| async move {
            let id = lease.lease_id;
            let namespace = lease.namespace;
            let route = format!("{namespace}sys/leases/revoke");
            let done = this.send(&route, json!({ "lease_id": id })).await;
            (format!("{namespace}{id}"), done)
        };
        let total = leases.len();
        let mut results = futures::stream::iter(leases.into_iter().map(revoke)).buffered(AT_ONCE);
        let (mut count, mut failed) = (0, BTreeMap::new());
        while let Some((id, done)) = results.next().await {
            match done {
                // It ended in the meantime.
                Err(why) if !why.contains("invalid lease") => {
                    self.session.out.done(&format!("Failed: lease {id}: {why}"))?;
                    failed.insert(id, why);
                }
                _ => count += 1,
            }
        }
        drop(results);
        if total > 0 {
            let text = format!("Revoked {count} of {total} leases.");
            self.session.out.done(&text)?;
        }
        self.leases += count;
        self.failed.extend(failed);
        Ok(())
    }

    pub(super) async fn change_secrets(&mut self) -> Result<(), Failure> {
        for _ in 0..ROUNDS_MAX {
            let secrets = self.left().await?.secrets;
            let (changed, left): (Vec<RotatedSecret>, Vec<RotatedSecret>) =
                secrets.into_iter().partition(|secret| secret.changed == Some(true));
            self.secrets = changed.len();
            let is_failed = |secret: &RotatedSecret| self.failed.contains_key(&secret.path);
            let left: Vec<RotatedSecret> =
                left.into_iter().filter(|left| !is_failed(left)).collect();
            if left.is_empty() {
                return Ok(());
            }
            let failed = self.change_once(left).await?;
            self.failed.extend(failed);
        }
        for secret in self.left().await?.secrets {
            if secret.changed != Some(true) {
                let text = "the old value is still valid".to_owned();
                self.failed.entry(secret.path).or_insert(text);
            }
        }
        Ok(())
    }

    /// Changes each secret once. Returns those that failed.
    async fn change_once(
        &self,
        secrets: Vec<RotatedSecret>,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let total = secrets.len();
        let change = |secret: RotatedSecret| async move {
            let route = secret.rotate_path;
            let done = self.send(&route, json!({})).await;
            (secret.path, done)
        };
        let mut results =
            futures::stream::iter(secrets.into_iter().map(change)).buffer_unordered(AT_ONCE);
        let (mut count, mut failed) = (0, BTreeMap::new());
        while let Some((path, done)) = results.next().await {
            count += 1;
            let text = match &done {
                Ok(()) => format!("[{count}/{total}] Rotated: {path}"),
                Err(why) => format!("[{count}/{total}] Failed: {path}: {why}"),
            };
            self.session.out.done(&text)?;
            failed.extend(done.err().map(|why| (path, why)));
        }
        Ok(failed)
    }

    async fn send(&self, route: &str, body: Json) -> Result<(), String> {
        let done = self.session.client.call(Request::post(route, body)).await;
        done.map(drop).map_err(|error| self.session.failure(error).first_line())
    }
}
