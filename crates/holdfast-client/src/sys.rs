//! The routes below `sys/`.

use crate::client::Client;
use crate::envelope::Response;
use crate::error::CallError;
use crate::request::Request;
use crate::sys_types::{Health, Initialized, Leader, Member, Mount, SealStatus};
use crate::token::Token;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

#[derive(Deserialize)]
struct InitStatus {
    initialized: bool,
}

#[derive(Deserialize)]
struct InitAnswer {
    keys: Vec<String>,
    keys_base64: Vec<String>,
    #[serde(deserialize_with = "crate::envelope::token")]
    root_token: Token,
}

#[derive(Deserialize)]
struct Members {
    nodes: Vec<Member>,
}

/// The routes below `sys/`.
pub struct Sys<'a> {
    pub(crate) client: &'a Client,
}

impl Sys<'_> {
    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CallError> {
        self.client.call(Request::get(path)).await?.parse()
    }

    async fn post(&self, path: &str, body: Json) -> Result<Response, CallError> {
        self.client.call(Request::post(path, body)).await
    }

    /// Whether the cluster is initialised.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn is_initialized(&self) -> Result<bool, CallError> {
        Ok(self.get::<InitStatus>("sys/init").await?.initialized)
    }

    /// Initialises the cluster: creates its keys and returns the shares, which cannot be read again.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached. After [`CallError::NoAnswer`] the cluster may be initialised
    /// although the shares are lost.
    pub async fn init(&self, shares: u8, threshold: u8) -> Result<Initialized, CallError> {
        let body = json!({ "secret_shares": shares, "secret_threshold": threshold });
        let answer: InitAnswer = self.post("sys/init", body).await?.parse()?;
        let wiped = |keys: Vec<String>| keys.into_iter().map(Zeroizing::new).collect();
        Ok(Initialized {
            keys: wiped(answer.keys),
            keys_base64: wiped(answer.keys_base64),
            root_token: answer.root_token,
        })
    }

    /// Seal status of the node that answers.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn seal_status(&self) -> Result<SealStatus, CallError> {
        self.get("sys/seal-status").await
    }

    /// Submits one share. The node sends it to all others.
    ///
    /// # Errors
    /// When the share is not valid, or the server cannot be reached.
    pub async fn unseal(&self, share: &str) -> Result<SealStatus, CallError> {
        self.post("sys/unseal", json!({ "key": share })).await?.parse()
    }

    /// Cancels the unseal attempt: the node forgets the shares submitted so far. Within ten minutes of a share this
    /// needs the attempt's nonce, which [`Sys::unseal`] returns.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn reset_unseal(&self, nonce: Option<&str>) -> Result<SealStatus, CallError> {
        let body = match nonce {
            Some(nonce) => json!({ "reset": true, "nonce": nonce }),
            None => json!({ "reset": true }),
        };
        self.post("sys/unseal", body).await?.parse()
    }

    /// Seals every node of the cluster.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn seal(&self) -> Result<(), CallError> {
        self.post("sys/seal", json!({})).await.map(drop)
    }

    /// Health of the node that answers, whatever the HTTP status.
    ///
    /// # Errors
    /// When the server cannot be reached.
    pub async fn health(&self) -> Result<Health, CallError> {
        let response = self.client.call(Request::get("sys/health").any_status()).await?;
        let status = response.status;
        Ok(Health { status, ..response.parse()? })
    }

    /// The current leader.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn leader(&self) -> Result<Leader, CallError> {
        self.get("sys/leader").await
    }

    /// All members, as the node that answers sees them.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn ha_status(&self) -> Result<Vec<Member>, CallError> {
        Ok(self.get::<Members>("sys/ha-status").await?.nodes)
    }

    /// Makes the leader hand over, to the node `to` if given (Holdfast only).
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn step_down(&self, to: Option<u64>) -> Result<(), CallError> {
        let body = to.map_or_else(|| json!({}), |to| json!({ "node_id": to }));
        self.post("sys/step-down", body).await.map(drop)
    }

    /// All mounts by path.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn mounts(&self) -> Result<BTreeMap<String, Mount>, CallError> {
        let response = self.client.call(Request::get("sys/mounts")).await?;
        let data =
            response.data().cloned().ok_or(CallError::Malformed("an answer without data"))?;
        serde_json::from_value(Json::Object(data))
            .map_err(|_| CallError::Malformed("not a table of mounts"))
    }

    /// The mount that a path belongs to.
    ///
    /// # Errors
    /// When the token has no access there, or the server cannot be reached.
    pub async fn mount_of(&self, path: &str) -> Result<Mount, CallError> {
        let response =
            self.client.call(Request::get(&format!("sys/internal/ui/mounts/{path}"))).await?;
        let data =
            response.data().cloned().ok_or(CallError::Malformed("an answer without data"))?;
        serde_json::from_value(Json::Object(data)).map_err(|_| CallError::Malformed("not a mount"))
    }

    /// Mounts an engine. `settings` holds `type`, `options`, `description`, `config`.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn enable(&self, path: &str, settings: Json) -> Result<(), CallError> {
        self.post(&mount_path(path), settings).await.map(drop)
    }

    /// Removes a mount and all its data.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn disable(&self, path: &str) -> Result<(), CallError> {
        self.client.call(Request::delete(&mount_path(path))).await.map(drop)
    }

    /// Changes a mount's settings.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn tune(&self, path: &str, settings: Json) -> Result<(), CallError> {
        self.post(&format!("{}/tune", mount_path(path)), settings).await.map(drop)
    }

    /// Lists the names of all policies.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn policies(&self) -> Result<Vec<String>, CallError> {
        self.client.list("sys/policies/acl").await
    }

    /// A policy's text; `None` when it does not exist.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn policy(&self, name: &str) -> Result<Option<String>, CallError> {
        let found = self.client.read(&format!("sys/policies/acl/{name}")).await?;
        let text =
            |data: Map<String, Json>| data.get("policy").and_then(Json::as_str).map(str::to_owned);
        Ok(found.and_then(|secret| secret.data).and_then(text))
    }

    /// Writes a policy, in HCL or JSON.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn put_policy(&self, name: &str, text: &str) -> Result<(), CallError> {
        self.post(&format!("sys/policies/acl/{name}"), json!({ "policy": text })).await.map(drop)
    }

    /// Deletes a policy.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn delete_policy(&self, name: &str) -> Result<(), CallError> {
        self.client.call(Request::delete(&format!("sys/policies/acl/{name}"))).await.map(drop)
    }
}

fn mount_path(path: &str) -> String {
    format!("sys/mounts/{}", path.trim_matches('/'))
}
