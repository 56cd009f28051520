//! Requests whose responses are passed on while they arrive.

use crate::client::Client;
use crate::error::CallError;
use crate::failover::RetryPlan;
use crate::once::KeyUse;
use crate::request::{Replay, Request};
use crate::send::{ANSWER_BYTES_MAX, Raw, read, url};
use bytes::Bytes;
use reqwest::header::{HeaderMap, UPGRADE};
use reqwest::{Method, RequestBuilder, Response, ResponseBuilderExt as _};
use std::time::Duration;
use url::Url;

/// Longest time of a transfer.
const TRANSFER_TIME: Duration = Duration::from_hours(6);
/// Responses up to this size are read before they are passed on, so that one that breaks off is retried.
const BUFFERED_BYTES: u64 = 2 * 1024 * 1024;

impl Client {
    /// Sends another program's request, for API proxies. It gets the client's failover, retries and idempotency keys, but
    /// not its token or namespace. Only the path and query of the URI count, and every status is a response.
    ///
    /// # Errors
    /// When no server answers.
    pub async fn forward(&self, request: http::Request<Bytes>) -> Result<Response, CallError> {
        if self.shared.dry_run.is_some() {
            return Err(CallError::InvalidRequest("a dry run sends nothing"));
        }
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        let route = path.strip_prefix("/v1/");
        let replay = Replay::of(&head.method, route.unwrap_or(path));
        let plan = match route {
            None | Some("sys/health") => RetryPlan::one_round(replay),
            Some(route) => RetryPlan {
                // A credential that nobody has received expires.
                repeats: head.method == Method::GET
                    && replay == Replay::Unsafe
                    && self.shared.deadline.is_some(),
                avoided: Request::get(route).avoided(),
                key: match KeyUse::of(self, &head.method, replay, false, &head.headers) {
                    KeyUse::AnyRoute => KeyUse::Forwarded,
                    other => other,
                },
                ..RetryPlan::of(self, replay)
            },
        };
        // An unanswered ping would close the shared connection, and a transfer can delay pings.
        let avoids_pings = replay == Replay::Irreplaceable || path.starts_with("/v1/sys/storage/");
        let needs_own =
            head.headers.contains_key(UPGRADE) || avoids_pings && self.pools.settings.pings;
        let own = needs_own.then(|| self.pools.http1()).transpose()?;
        let build = |address: &Url| {
            let mut url = url(address, path);
            url.set_query(head.uri.query());
            let http = own.clone().unwrap_or_else(|| self.pools.http());
            Some(http.request(head.method.clone(), url).body(body.clone()))
        };
        Ok(Box::pin(self.stream(plan, head.headers.clone(), build)).await?.0)
    }

    /// Follows a plan as long as `build` gives a request. Also returns the address that answered.
    pub(crate) async fn stream(
        &self,
        plan: RetryPlan<'_>,
        headers: HeaderMap,
        mut build: impl FnMut(&Url) -> Option<RequestBuilder>,
    ) -> Result<(Response, String), CallError> {
        let attempt = |address: Url, headers, _| Some(begin(build(&address)?.headers(headers)));
        let (raw, address) = plan.run(self, headers, attempt).await?;
        if raw.bytes.len() > ANSWER_BYTES_MAX {
            return Err(CallError::Malformed("larger than 64 MiB"));
        }
        Ok((*raw.unread.expect("each attempt keeps its response"), address))
    }
}

async fn begin(request: RequestBuilder) -> reqwest::Result<Raw> {
    let answer = request.timeout(TRANSFER_TIME).send().await?;
    let is_small =
        answer.content_length().is_some_and(|bytes| (1..=BUFFERED_BYTES).contains(&bytes));
    if !is_small && !answer.status().is_server_error() {
        let head = Raw::head(&answer);
        return Ok(Raw { unread: Some(Box::new(answer)), ..head });
    }
    let copy = http::Response::builder()
        .status(answer.status())
        .version(answer.version())
        .url(answer.url().clone());
    let raw = read(answer).await?;
    let mut copy = copy.body(raw.bytes.clone()).expect("its parts were received");
    copy.headers_mut().clone_from(&raw.headers);
    Ok(Raw { unread: Some(Box::new(copy.into())), ..raw })
}
