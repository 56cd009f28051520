//! Live values that follow a KV secret.

use super::value::{Live, LiveSource};
use crate::cache::AGE_MAX;
use crate::client::Client;
use crate::conversions::decode;
use crate::request::{Consistency, Request};
use crate::retry::half_random;
use crate::sdk_error::SdkError;
use crate::watch::{Step, Watch};
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use std::marker::PhantomData;
use tokio::time::{Instant, timeout_at};

pub(crate) struct KvSource<T> {
    client: Client,
    request: Request,
    /// The JSON pointer to the secret in a response.
    part: &'static str,
    watch: Watch,
    last: Option<Json>,
    value: PhantomData<T>,
}

impl<T: DeserializeOwned + Send + Sync + 'static> KvSource<T> {
    pub(crate) async fn start(
        client: &Client,
        watched: &str,
        request: Request,
        part: &'static str,
    ) -> Result<Live<T>, SdkError> {
        let own = client.with_wrap_ttl("");
        // The node that answers may be behind the one that reported the change.
        let request = request.consistency(Consistency::Linearizable);
        let source = Self {
            watch: own.watch(watched),
            client: own,
            request,
            part,
            last: None,
            value: PhantomData,
        };
        Live::start(client, source).await
    }
}

impl<T: DeserializeOwned + Send + Sync + 'static> LiveSource for KvSource<T> {
    type Value = T;

    async fn fetch(&mut self) -> Result<Option<T>, SdkError> {
        let data = self
            .client
            .typed::<Json>(self.request.clone(), self.part)
            .await
            .inspect_err(|error| drop(self.last.take_if(|_| !error.kind().is_transient())))?;
        let is_new = self.last.take().is_none_or(|last| last != data);
        let value = is_new
            .then(|| decode(&data))
            .transpose()
            .map_err(|error| error.about(&self.request.path))?;
        self.last = Some(data);
        Ok(value)
    }

    async fn outdated(&mut self) {
        // A subscription is silent about secrets that the token may no longer read, or not subscribe to.
        let interval = self.client.shared.poll_interval;
        let due = Instant::now()
            + half_random(if self.watch.is_connected() { AGE_MAX.max(interval) } else { interval });
        while let Ok(Ok(Step::Nothing)) = timeout_at(due, self.watch.step_or_wait()).await {}
    }
}
