//! Requests to Google and to the metadata server.

use crate::{Call, Client, io};
use bytes::Bytes;
use http::{Method, Request, Response};
use reqsign_core::{Error, HttpSend};
use std::sync::{Arc, OnceLock};
use url::Url;

#[derive(Clone, Debug)]
pub(super) struct Http {
    client: Client,
    /// Why a request of the library failed. Its own errors leave that out.
    failure: Arc<OnceLock<String>>,
}

impl Http {
    pub(super) fn new(client: Client) -> Self {
        let failure = Arc::default();
        Self { client, failure }
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }

    /// The body of a successful response.
    pub(super) async fn send(&self, call: Call) -> Result<Vec<u8>, String> {
        let url = Url::parse(&call.url).map_err(|_| "an endpoint is not a URL".to_owned())?;
        // Metadata servers have no TLS, and get only GET and PUT.
        let answer = if url.scheme() == "https" || call.method == Method::POST {
            io::ask_cloud(self.client, call).await
        } else {
            io::ask_metadata(call).await
        };
        let host = url.host_str().unwrap_or_default();
        answer.and_then(io::accepted).map_err(|why| format!("{host}: {why}"))
    }
}

impl HttpSend for Http {
    async fn http_send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        match self.send(Call::of(request)).await {
            Ok(body) => Ok(Response::new(Bytes::from(body))),
            Err(why) => Err(Error::unexpected(self.failure.get_or_init(|| why).clone())),
        }
    }
}
