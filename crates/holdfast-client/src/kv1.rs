//! KV version 1: one value per path.

use crate::client::Client;
use crate::conversions::encode;
use crate::error::CallError;
use crate::live::{KvSource, Live};
use crate::request::Request;
use crate::sdk_error::SdkError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json};

/// A KV version 1 mount.
pub struct Kv1<'a> {
    client: &'a Client,
    mount: String,
}

impl<'a> Kv1<'a> {
    pub(crate) fn new(client: &'a Client, mount: &str) -> Self {
        Self { client, mount: mount.trim_matches('/').to_owned() }
    }

    fn at(&self, path: &str) -> String {
        format!("{}/{path}", self.mount)
    }

    /// Reads a secret into your type. If there is none, the error is [`crate::ErrorKind::NotFound`].
    pub async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, SdkError> {
        self.client.typed(self.reading(path), "/data").await
    }

    /// Like [`Self::read`], and follows the changes: by events if the token has the rights of [`Client::watch`], or else by polling.
    pub async fn live<T: DeserializeOwned + Send + Sync + 'static>(
        &self,
        path: &str,
    ) -> Result<Live<T>, SdkError> {
        KvSource::start(self.client, &self.at(path), self.reading(path), "/data").await
    }

    fn reading(&self, path: &str) -> Request {
        Request::get(&self.at(path)).repeatable()
    }

    /// Like [`Self::put`], for your type.
    pub async fn write(&self, path: &str, value: &impl Serialize) -> Result<(), SdkError> {
        self.client.done(Request::post(&self.at(path), encode(value)?).once()).await
    }

    /// Reads the value; `None` when there is none.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn get(&self, path: &str) -> Result<Option<Map<String, Json>>, CallError> {
        match self.client.call(self.reading(path)).await {
            Ok(response) if response.is_wrapped() => {
                Err(CallError::Malformed("the response is wrapped"))
            }
            Ok(response) => Ok(response.data().cloned()),
            Err(CallError::Refused(refusal)) if refusal.status == 404 && refusal.is_bare() => {
                Ok(None)
            }
            Err(other) => Err(other),
        }
    }

    /// Replaces the value.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn put(&self, path: &str, value: &Json) -> Result<(), CallError> {
        self.client.call(Request::post(&self.at(path), value.clone()).once()).await.map(drop)
    }

    /// Deletes the value.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn delete(&self, path: &str) -> Result<(), CallError> {
        self.client.call(Request::delete(&self.at(path)).once()).await.map(drop)
    }

    /// Lists the names below a path.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn list(&self, path: &str) -> Result<Vec<String>, CallError> {
        self.client.list(&self.at(path)).await
    }
}
