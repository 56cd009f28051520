//! The client. Clones are cheap and share one connection pool.

use crate::builder::ClientBuilder;
use crate::cache::{Caches, WriteInFlight};
use crate::envelope::{Response, Secret};
use crate::error::CallError;
use crate::kv1::Kv1;
use crate::kv2::Kv2;
use crate::lock;
use crate::nodes::Nodes;
use crate::once::LastIndex;
use crate::pools::ConnectionPools;
use crate::preview::Observer;
use crate::refused_login::RefusedLogin;
use crate::request::{Consistency, Request};
use crate::send::{Raw, accept, parse, send, shown};
use crate::sys::Sys;
use crate::token::Token;
use crate::token_auth::TokenAuth;
use crate::token_source::TokenSource;
use reqwest::header::HeaderMap;
use serde_json::Value as Json;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Maximum number of times that the CLI and the Rust SDK send a request to reach the node that has loaded a snapshot.
const SNAPSHOT_TRIES_MAX: u32 = 100;
/// Maximum number of new tokens with which one request is repeated.
const NEW_TOKENS_MAX: u32 = 3;

/// Shared by all clones of a client.
pub(crate) struct Shared {
    pub(crate) nodes: Mutex<Arc<Nodes>>,
    pub(crate) attempts: u32,
    /// How long a call is repeated; `None` for a fixed number of attempts.
    pub(crate) deadline: Option<Duration>,
    /// Region of the nodes to prefer; empty for none.
    pub(crate) region: String,
    pub(crate) poll_interval: Duration,
    pub(crate) token_check_interval: Option<Duration>,
    /// A token of this client has a limited number of uses, which checks must not spend.
    pub(crate) has_limited_token: AtomicBool,
    pub(crate) caches: Caches,
    pub(crate) last_index: LastIndex,
    /// Further headers of every request.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) dry_run: Option<Observer>,
    pub(crate) on_denial: Option<DenialObserver>,
}

pub(crate) type DenialObserver = Box<dyn Fn(&str, &str) + Send + Sync>;

impl Shared {
    pub(crate) fn nodes(&self) -> Arc<Nodes> {
        Arc::clone(&lock(&self.nodes))
    }
}

/// A client of one cluster.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) pools: Arc<ConnectionPools>,
    pub(crate) token: Option<Token>,
    /// Replaces `token` after a login.
    pub(crate) source: Option<Arc<TokenSource>>,
    /// Headers that log in with each request.
    pub(crate) inline_login: Arc<HeaderMap>,
    pub(crate) namespace: String,
    pub(crate) wrap_ttl: String,
    pub(crate) mfa: Vec<String>,
    /// See [`Self::with_lockout_protection`].
    pub(crate) refused_login: Option<Arc<RefusedLogin>>,
    pub(crate) consistency: Consistency,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = self.shared.nodes();
        f.debug_struct("Client")
            .field("addresses", &Vec::from_iter(nodes.addresses.iter().map(shown)))
            .field("namespace", &self.namespace)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Starts building a client.
    #[must_use]
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// A client with another token that shares the connections.
    #[must_use]
    pub fn with_token(&self, token: Token) -> Self {
        Self { token: Some(token), source: None, inline_login: Arc::default(), ..self.clone() }
    }

    /// A client that shares the connections, but uses another namespace.
    #[must_use]
    pub fn with_namespace(&self, namespace: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), ..self.clone() }
    }

    /// A client that shares the connections, but has its responses wrapped for this time.
    #[must_use]
    pub fn with_wrap_ttl(&self, ttl: impl Into<String>) -> Self {
        Self { wrap_ttl: ttl.into(), ..self.clone() }
    }

    /// The token that the client was given. After [`Self::login`], see [`Self::current_token`].
    #[must_use]
    pub const fn token_in_use(&self) -> Option<&Token> {
        self.token.as_ref()
    }

    /// Reads a path; `None` when it does not exist.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn read(&self, path: &str) -> Result<Option<Secret>, CallError> {
        match self.call(Request::get(path)).await {
            Ok(response) if response.text.is_some() => {
                Err(CallError::Malformed("not JSON; use `read_bytes` for this path"))
            }
            Ok(response) => self.envelope(response),
            Err(CallError::Refused(refusal)) if refusal.status == 404 && refusal.is_bare() => {
                Ok(None)
            }
            Err(other) => Err(other),
        }
    }

    /// Reads a path whose response need not be JSON, such as `pki/ca/pem`.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn read_bytes(&self, path: &str) -> Result<Vec<u8>, CallError> {
        Ok(self.exchange(&Request::get(path)).await?.0.bytes)
    }

    /// Programs construct [`Secret`], so it cannot get another field. A wrapped response has no data of its own.
    fn envelope(&self, mut response: Response) -> Result<Option<Secret>, CallError> {
        if !self.wrap_ttl.is_empty()
            && response.is_wrapped()
            && let Some(body) = &mut response.body
        {
            body["data"] = serde_json::json!({ "wrap_info": body["wrap_info"] });
        }
        response.secret()
    }

    /// How long a call waits for background work.
    pub(crate) fn wait_time(&self) -> Duration {
        self.shared.deadline.unwrap_or(self.pools.settings.timeout)
    }

    /// Lists the names below a path. Folders end in a slash. Empty when there are none.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn list(&self, path: &str) -> Result<Vec<String>, CallError> {
        match self.call(Request::list(path)).await {
            Ok(response) => Ok(response.keys()),
            Err(CallError::Refused(refusal)) if refusal.status == 404 => Ok(Vec::new()),
            Err(other) => Err(other),
        }
    }

    /// Writes a JSON object. Returns the answer, if the route has one.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn write(&self, path: &str, body: Json) -> Result<Option<Secret>, CallError> {
        self.envelope(self.call(Request::post(path, body)).await?)
    }

    /// Applies a JSON merge patch.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn patch(&self, path: &str, body: Json) -> Result<Option<Secret>, CallError> {
        self.envelope(self.call(Request::patch(path, body)).await?)
    }

    /// Deletes a path.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn delete(&self, path: &str) -> Result<Option<Secret>, CallError> {
        self.envelope(self.call(Request::delete(path)).await?)
    }

    /// A KV version 1 mount.
    #[must_use]
    pub fn kv1<'a>(&'a self, mount: &str) -> Kv1<'a> {
        Kv1::new(self, mount)
    }

    /// A KV version 2 mount.
    #[must_use]
    pub fn kv2<'a>(&'a self, mount: &str) -> Kv2<'a> {
        Kv2::new(self, mount)
    }

    /// The routes below `sys/`.
    #[must_use]
    pub const fn sys(&self) -> Sys<'_> {
        Sys { client: self }
    }

    /// The routes for tokens.
    #[must_use]
    pub const fn token_auth(&self) -> TokenAuth<'_> {
        TokenAuth { client: self }
    }

    /// Sends any request. All other methods use this one.
    ///
    /// Only one node has a loaded snapshot, so a request for it is repeated until a load balancer picks that node.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn call(&self, request: Request) -> Result<Response, CallError> {
        parse(self.exchange(&request).await?.0)
    }

    /// Also returns the token that the answer is for.
    pub(crate) async fn exchange(
        &self,
        request: &Request,
    ) -> Result<(Raw, Option<Token>), CallError> {
        let path = (request.method != reqwest::Method::GET).then_some(&*request.path);
        let write = WriteInFlight { client: self, path };
        self.send_with_valid_token(request).await.inspect_err(|error| {
            write.failed(error.kind());
            if let (Some(observer), Some(403)) = (&self.shared.on_denial, error.status()) {
                let is_asked = |name: &str| request.query.iter().any(|(given, _)| *given == name);
                let listing =
                    [("list", "LIST"), ("scan", "SCAN")].into_iter().find(|it| is_asked(it.0));
                observer(listing.map_or(request.method.as_str(), |it| it.1), &request.path);
            }
        })
    }

    async fn send_with_valid_token(
        &self,
        request: &Request,
    ) -> Result<(Raw, Option<Token>), CallError> {
        let lacks_snapshot =
            |text: &String| text == "parameter read_snapshot_id: this node has no such snapshot";
        let (mut tries, mut new_tokens) = (1, 0);
        loop {
            let token = self.current_token();
            let raw = Box::pin(send(self, request, token.as_ref())).await?;
            match accept(raw, request.any_status) {
                Err(CallError::Refused(refusal))
                    if tries < SNAPSHOT_TRIES_MAX && refusal.errors.iter().any(lacks_snapshot) =>
                {
                    tries += 1
                }
                Err(error) if new_tokens < NEW_TOKENS_MAX => {
                    new_tokens += 1;
                    self.recover(&request.path, token.as_ref(), error).await?;
                }
                answer => return Ok((answer?, token)),
            }
        }
    }
}
