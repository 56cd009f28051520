//! Key holders replace their shares and create root tokens. Each share goes to another node.

use super::Operator;
use crate::holders::ShareSet;
use holdfast_workload::{Nodes as _, Request, Verb};
use serde_json::{Value as Json, json};

/// How often the holders show their new shares before they give up.
const VERIFY_ROUNDS: usize = 3;

impl Operator {
    fn any_set(&self) -> Result<ShareSet, String> {
        let keys = self.cluster.keys.lock();
        self.rng.pick(keys.held()).ok_or_else(|| "nobody has shares".to_owned())
    }

    /// Starts a ceremony with the first share of a set. If that fails, an earlier one may still be open, so it is
    /// cancelled.
    async fn start(&self, path: &str, set: &ShareSet, mut body: Json) -> Result<Json, String> {
        let key = json!({ "key": set.shares[0] });
        body["key"] = key["key"].clone();
        let started = self.write(path, body).await;
        if started.is_err() {
            let cancel = Request { body: key, ..Request::new(Verb::Delete, path, None) };
            drop(self.ask(cancel).await);
        }
        started
    }

    /// Submits the other shares of a set. Returns the response that completes the ceremony.
    async fn complete(&self, path: &str, set: &ShareSet) -> Result<Json, String> {
        let mut last = Err("too few shares".to_owned());
        for share in &set.shares[1..] {
            last = self.write(path, json!({ "key": share })).await;
            if let Ok(shown) = &last
                && shown["complete"] == json!(true)
            {
                return last;
            }
        }
        Err(last.err().unwrap_or_else(|| "not completed".to_owned()))
    }

    /// Replaces the shares. Unless they receive the new ones, the holders keep those that they have.
    pub(super) async fn rekey(&self) -> Result<(), String> {
        let set = self.any_set()?;
        let (count, verify) = (self.rng.number(2..6), self.rng.percent(50));
        let threshold = self.rng.number(2..count + 1);
        let new = json!({
            "secret_shares": count, "secret_threshold": threshold, "require_verification": verify,
        });
        self.start("sys/rekey/init", &set, new).await?;
        let made = self.complete("sys/rekey/update", &set).await?;
        let shares = made["keys"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|share| share.as_str().map(str::to_owned));
        let new = ShareSet {
            shares: shares.collect(),
            threshold: usize::try_from(threshold).unwrap_or(usize::MAX),
        };
        if verify {
            self.cluster.keys.lock().hold(new.clone());
            self.verify(&new).await?;
            self.cluster.operator.count("verified-rekey");
        } else {
            self.cluster.operator.count("rekey");
        }
        // Some holders are careful and keep their former shares.
        let mut keys = self.cluster.keys.lock();
        if self.rng.percent(70) {
            keys.hold_only(new);
        } else {
            keys.hold(new);
        }
        Ok(())
    }

    /// The holders show their new shares.
    async fn verify(&self, new: &ShareSet) -> Result<(), String> {
        let mut last = Ok(Json::Null);
        for share in new.shares.iter().cycle().take(VERIFY_ROUNDS * new.shares.len()) {
            last = self.write("sys/rekey/verify", json!({ "key": share })).await;
            if last.as_ref().is_ok_and(|shown| shown["complete"] == json!(true)) {
                return Ok(());
            }
        }
        Err(last.err().unwrap_or_else(|| "not verified by all".to_owned()))
    }

    /// Replaces the key ring or the root key.
    pub(super) async fn rotate(&self, what: &str) -> Result<(), String> {
        let (path, root) = (format!("sys/rotate/{what}"), self.cluster.root_token());
        let request = Request::write(path, Some(&root), json!({}));
        self.ask(request).await?;
        let name = if what == "root" { "root-key-rotation" } else { "key-ring-rotation" };
        self.cluster.operator.count(name);
        Ok(())
    }

    /// The key holders create a root token, which clients then use.
    pub(crate) async fn create_root_token(&self) -> Result<(), String> {
        let set = self.any_set()?;
        let started = self.start("sys/generate-root/attempt", &set, json!({})).await?;
        let done = self.complete("sys/generate-root/update", &set).await?;
        let encoded = json!({ "encoded_token": done["encoded_token"], "otp": started["otp"] });
        let decoded = self.write("sys/decode-token", encoded).await?;
        let token = decoded["token"].as_str().unwrap_or_default();
        self.cluster.keys.lock().set_root(token.to_owned());
        Ok(())
    }
}
