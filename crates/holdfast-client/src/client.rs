//! The client. Clones are cheap and share one connection pool.

use crate::builder::{ClientBuilder, HttpSettings};
use crate::envelope::{Response, Secret};
use crate::error::CallError;
use crate::kv1::Kv1;
use crate::kv2::Kv2;
use crate::once::LastIndex;
use crate::preview::Observer;
use crate::request::{Consistency, Request};
use crate::sys::Sys;
use crate::token::Token;
use crate::token_auth::TokenAuth;
use reqwest::header::HeaderMap;
use serde_json::Value as Json;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::Duration;
use url::Url;

/// Maximum number of times that the CLI and the Rust SDK send a request to reach the node that has loaded a snapshot.
const SNAPSHOT_TRIES_MAX: u32 = 100;

/// Shared by all clones of a client.
pub(crate) struct Shared {
    pub(crate) http: reqwest::Client,
    /// For WebSockets. Made when it is first used.
    pub(crate) http1: OnceLock<reqwest::Client>,
    pub(crate) settings: HttpSettings,
    /// Sorted by preference.
    pub(crate) addresses: RwLock<Arc<[Url]>>,
    /// The address that answered last.
    pub(crate) preferred: AtomicUsize,
    pub(crate) attempts: u32,
    /// How long a call is repeated; `None` for a fixed number of attempts.
    pub(crate) deadline: Option<Duration>,
    /// Region of the nodes to prefer; empty for none.
    pub(crate) region: String,
    pub(crate) last_index: LastIndex,
    /// Further headers of every request.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) dry_run: Option<Observer>,
}

impl Shared {
    pub(crate) fn addresses(&self) -> Arc<[Url]> {
        let addresses = self.addresses.read();
        Arc::clone(&addresses.unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces the addresses. The first one is tried first.
    pub(crate) fn set_addresses(&self, sorted: Vec<Url>) {
        let mut addresses = self
            .addresses
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        *addresses = sorted.into();
        self.preferred.store(0, Ordering::Relaxed);
    }

    /// A client for connections that become WebSockets.
    pub(crate) fn http1(&self) -> Result<&reqwest::Client, CallError> {
        if let Some(http) = self.http1.get() {
            return Ok(http);
        }
        let made = self.settings.client(true);
        let made = made.map_err(|_| CallError::InvalidRequest("cannot set up HTTP and TLS"))?;
        Ok(self.http1.get_or_init(|| made))
    }
}

/// A client of one cluster.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) token: Option<Token>,
    /// Headers that log in with each request.
    pub(crate) inline_login: Arc<HeaderMap>,
    pub(crate) namespace: String,
    pub(crate) wrap_ttl: String,
    pub(crate) mfa: Vec<String>,
    pub(crate) consistency: Consistency,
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
        Self {
            token: Some(token),
            inline_login: Arc::default(),
            ..self.clone()
        }
    }

    /// A client that shares the connections, but uses another namespace.
    #[must_use]
    pub fn with_namespace(&self, namespace: impl Into<String>) -> Self {
        Self {
            namespace: namespace.into(),
            ..self.clone()
        }
    }

    /// A client that shares the connections, but has its responses wrapped for this time.
    #[must_use]
    pub fn with_wrap_ttl(&self, ttl: impl Into<String>) -> Self {
        Self {
            wrap_ttl: ttl.into(),
            ..self.clone()
        }
    }

    /// The token in use.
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
            Ok(response) => response.secret(),
            Err(CallError::Refused(refusal)) if refusal.status == 404 && refusal.is_bare() => {
                Ok(None)
            }
            Err(other) => Err(other),
        }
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
        self.call(Request::post(path, body)).await?.secret()
    }

    /// Applies a JSON merge patch.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn patch(&self, path: &str, body: Json) -> Result<Option<Secret>, CallError> {
        self.call(Request::patch(path, body)).await?.secret()
    }

    /// Deletes a path.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn delete(&self, path: &str) -> Result<Option<Secret>, CallError> {
        self.call(Request::delete(path)).await?.secret()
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
        let lacks_snapshot =
            |text: &String| text == "parameter read_snapshot_id: this node has no such snapshot";
        let mut tries = 1;
        loop {
            match crate::send::send(self, &request).await {
                Err(CallError::Refused(refusal))
                    if tries < SNAPSHOT_TRIES_MAX && refusal.errors.iter().any(lacks_snapshot) =>
                {
                    tries += 1
                }
                answer => return answer,
            }
        }
    }
}
