//! Requests whose responses are passed on while they arrive.

use crate::client::Client;
use crate::error::CallError;
use crate::request::Replay;
use crate::send::{failed, is_unsent, retry_after, shown, url};
use bytes::Bytes;
use reqwest::header::UPGRADE;
use reqwest::{RequestBuilder, Response};
use std::time::Duration;
use url::Url;

/// Longest time of a transfer.
const TRANSFER_TIME: Duration = Duration::from_hours(6);

impl Client {
    /// Sends another program's request unchanged, for API proxies. It gets the client's failover, but not its token or
    /// namespace. Only the path and query of the URI count, and every status is a response.
    ///
    /// # Errors
    /// When no server answers.
    pub async fn forward(&self, request: http::Request<Bytes>) -> Result<Response, CallError> {
        if self.shared.dry_run.is_some() {
            return Err(CallError::InvalidRequest("a dry run sends nothing"));
        }
        let (head, body) = request.into_parts();
        let http = match head.headers.contains_key(UPGRADE) {
            true => self.pools.http1()?,
            false => self.pools.http(),
        };
        let path = head.uri.path();
        let build = |address: &Url| {
            let mut url = url(address, path);
            url.set_query(head.uri.query());
            let request = http.request(head.method.clone(), url);
            Some(request.headers(head.headers.clone()).body(body.clone()))
        };
        let replay = Replay::of(&head.method, path.strip_prefix("/v1/").unwrap_or(path));
        Ok(self.stream(replay, build).await?.0)
    }

    /// Tries each node once, as far as that is safe and `build` gives a request. Also returns the address that answered.
    pub(crate) async fn stream(
        &self,
        replay: Replay,
        mut build: impl FnMut(&Url) -> Option<RequestBuilder>,
    ) -> Result<(Response, String), CallError> {
        let nodes = self.shared.nodes();
        let mut at = nodes.preferred();
        let mut result = Err(CallError::InvalidRequest("the body was already sent"));
        for _ in &nodes.addresses {
            if replay != Replay::Safe {
                at = nodes.checked(self, at, Replay::Safe.gives_up()).await;
            }
            let address = &nodes.addresses[at];
            let Some(request) = build(address) else {
                break;
            };
            let attempt = request.timeout(TRANSFER_TIME).send();
            let is_untouched = match nodes.guard(self, at, replay.gives_up(), attempt).await {
                Ok(response) if response.status() != 503 => {
                    nodes.answered(at);
                    return Ok((response, shown(address).to_owned()));
                }
                Ok(response) => {
                    let is_untouched = retry_after(response.headers()).is_some();
                    result = Ok((response, shown(address).to_owned()));
                    is_untouched
                }
                Err(error) => {
                    let is_untouched = is_unsent(&error);
                    if result.is_err() || !is_untouched {
                        result = Err(failed(error, &nodes.addresses, at));
                    }
                    is_untouched
                }
            };
            at = nodes.leave(at);
            if replay != Replay::Safe && !is_untouched {
                break;
            }
        }
        result
    }
}
