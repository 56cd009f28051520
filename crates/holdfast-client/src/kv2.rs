//! KV version 2: versions, check-and-set, soft delete.

use crate::client::Client;
use crate::conversions::encode;
use crate::envelope::Response;
use crate::error::CallError;
use crate::live::{KvSource, Live};
use crate::request::Request;
use crate::sdk_error::SdkError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};

/// A KV version 2 mount.
pub struct Kv2<'a> {
    client: &'a Client,
    mount: String,
}

/// One version of a secret. It has no `Debug` because it contains the secret.
#[derive(Deserialize)]
pub struct Version {
    /// The secret; `None` when this version was deleted or destroyed.
    pub data: Option<Map<String, Json>>,
    /// Its metadata.
    pub metadata: VersionMetadata,
}

/// Metadata of a version.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
pub struct VersionMetadata {
    /// Its number, from 1.
    pub version: u64,
    /// Creation time, RFC 3339.
    pub created_time: String,
    /// Deletion time, RFC 3339; empty when it is not deleted.
    #[serde(default)]
    pub deletion_time: String,
    /// Whether the data was erased for good.
    #[serde(default)]
    pub destroyed: bool,
    /// Metadata set by users.
    #[serde(default)]
    pub custom_metadata: Option<Map<String, Json>>,
}

impl<'a> Kv2<'a> {
    pub(crate) fn new(client: &'a Client, mount: &str) -> Self {
        Self { client, mount: mount.trim_matches('/').to_owned() }
    }

    fn at(&self, kind: &str, path: &str) -> String {
        format!("{}/{kind}/{path}", self.mount)
    }

    /// Reads a secret into your type. If there is none, the error is [`crate::ErrorKind::NotFound`].
    pub async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, SdkError> {
        self.client.typed(self.reading(path), "/data/data").await
    }

    /// Like [`Self::read`], and follows the changes: by events if the token has the rights of [`Client::watch`], or else by polling.
    pub async fn live<T: DeserializeOwned + Send + Sync + 'static>(
        &self,
        path: &str,
    ) -> Result<Live<T>, SdkError> {
        KvSource::start(
            self.client,
            &format!("{}/{path}", self.mount),
            self.reading(path),
            "/data/data",
        )
        .await
    }

    fn reading(&self, path: &str) -> Request {
        Request::get(&self.at("data", path)).repeatable()
    }

    /// Like [`Self::read`], with the version for a check-and-set write.
    pub async fn read_versioned<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<(T, VersionMetadata), SdkError> {
        #[derive(Deserialize)]
        struct Versioned<T> {
            data: T,
            metadata: VersionMetadata,
        }
        let found: Versioned<T> = self.client.typed(self.reading(path), "/data").await?;
        Ok((found.data, found.metadata))
    }

    /// Like [`Self::put`], for your type.
    pub async fn write(
        &self,
        path: &str,
        value: &impl Serialize,
        cas: Option<u64>,
    ) -> Result<VersionMetadata, SdkError> {
        let request = Request::post(&self.at("data", path), versioned(&encode(value)?, cas));
        self.client.typed(request.once(), "/data").await
    }

    /// Reads a version, by default the latest. `None` when the secret does not exist; a deleted version has no data.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn get(
        &self,
        path: &str,
        version: Option<u64>,
    ) -> Result<Option<Version>, CallError> {
        let mut request = self.reading(path);
        if let Some(version) = version {
            request = request.query("version", version.to_string());
        }
        let data = match self.client.call(request).await {
            Ok(response) => response.data().cloned(),
            Err(CallError::Refused(refusal)) if refusal.status == 404 => match refusal.data() {
                None => return Ok(None),
                some => some.cloned(),
            },
            Err(other) => return Err(other),
        };
        let data = data.ok_or(CallError::Malformed("an answer without data"))?;
        serde_json::from_value(Json::Object(data))
            .map(Some)
            .map_err(|_| CallError::Malformed("not a version of a secret"))
    }

    /// Writes a new version. With `cas`, only if that is the current version (0: only if there is none).
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn put(
        &self,
        path: &str,
        value: &Json,
        cas: Option<u64>,
    ) -> Result<VersionMetadata, CallError> {
        metadata_of(
            self.client
                .call(Request::post(&self.at("data", path), versioned(value, cas)).once())
                .await?,
        )
    }

    /// Applies a JSON merge patch to the latest version, as a new version.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn patch(
        &self,
        path: &str,
        value: &Json,
        cas: Option<u64>,
    ) -> Result<VersionMetadata, CallError> {
        metadata_of(
            self.client
                .call(Request::patch(&self.at("data", path), versioned(value, cas)).once())
                .await?,
        )
    }

    /// Deletes the latest version. It can be restored.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn delete(&self, path: &str) -> Result<(), CallError> {
        self.client.call(Request::delete(&self.at("data", path)).once()).await.map(drop)
    }

    /// Deletes versions. They can be restored.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn delete_versions(&self, path: &str, versions: &[u64]) -> Result<(), CallError> {
        self.on_versions("delete", path, versions).await
    }

    /// Restores deleted versions.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn undelete(&self, path: &str, versions: &[u64]) -> Result<(), CallError> {
        self.on_versions("undelete", path, versions).await
    }

    /// Erases versions for good.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn destroy(&self, path: &str, versions: &[u64]) -> Result<(), CallError> {
        self.on_versions("destroy", path, versions).await
    }

    async fn on_versions(&self, kind: &str, path: &str, versions: &[u64]) -> Result<(), CallError> {
        let body = json!({ "versions": versions });
        self.client.call(Request::post(&self.at(kind, path), body).once()).await.map(drop)
    }

    /// Lists the names below a path.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn list(&self, path: &str) -> Result<Vec<String>, CallError> {
        self.client.list(&self.at("metadata", path)).await
    }

    /// Reads a secret's metadata; `None` when the secret does not exist.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn metadata(&self, path: &str) -> Result<Option<Map<String, Json>>, CallError> {
        Ok(self.client.read(&self.at("metadata", path)).await?.and_then(|secret| secret.data))
    }

    /// Sets `max_versions`, `cas_required`, `delete_version_after` or `custom_metadata`.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn put_metadata(&self, path: &str, settings: Json) -> Result<(), CallError> {
        self.client.call(Request::post(&self.at("metadata", path), settings).once()).await.map(drop)
    }

    /// Erases all versions and the metadata for good.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn delete_metadata(&self, path: &str) -> Result<(), CallError> {
        self.client.call(Request::delete(&self.at("metadata", path)).once()).await.map(drop)
    }
}

fn versioned(value: &Json, cas: Option<u64>) -> Json {
    match cas {
        Some(cas) => json!({ "data": value, "options": { "cas": cas } }),
        None => json!({ "data": value }),
    }
}

fn metadata_of(response: Response) -> Result<VersionMetadata, CallError> {
    let data = response.data().cloned().ok_or(CallError::Malformed("an answer without data"))?;
    serde_json::from_value(Json::Object(data))
        .map_err(|_| CallError::Malformed("not a version's metadata"))
}
