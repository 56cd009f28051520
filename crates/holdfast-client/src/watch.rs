//! Changes of secrets as they happen, over a WebSocket (`sys/events/subscribe`).

use crate::client::Client;
use crate::error::{CallError, ServerRefusal};
use crate::nodes::PROBE_TIME;
use crate::once::is_unsupported;
use crate::pools::PING_INTERVAL;
use crate::request::{Replay, Request};
use crate::retry::{half_random, pause};
use crate::send::{accept, headers, read, shown, url};
use crate::token::Token;
use futures::{SinkExt as _, StreamExt as _};
use reqwest::header::{CONNECTION, HeaderValue, UPGRADE};
use serde_json::Value as Json;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};

/// Events of all KV engines.
const EVENT_TYPE: &str = "kv*";
/// Longest time to open a connection.
const CONNECT_TIME: Duration = Duration::from_secs(10);
/// Maximum time that a client waits for a message on an event stream before it reconnects. The
/// server sends a heartbeat every 15 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(45);
/// Maximum size in bytes of an event message that a client accepts.
const MESSAGE_BYTES_MAX: usize = 1024 * 1024;
/// Time until [`Watch::changed`] tries to subscribe again.
const RETRY_TIME: Duration = Duration::from_mins(1);
/// The same if the server does not allow it, which seldom changes.
const REFUSED_TIME: Duration = Duration::from_hours(1);
/// Longest pause of [`Watch::changed`] after a lost connection, so that the clients of a node that stops do not all go to the
/// next one at the same moment.
const LOST_TIME: Duration = Duration::from_secs(10);
/// The source of events that a subscription can continue after.
const RESUMABLE: &str = "vault://holdfast";

/// A message of a [`Watch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A secret has changed.
    Changed(Change),
    /// Some changes may not have been reported: read everything again.
    Missed,
}

/// A change of a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The path to read, such as `secret/data/app/db`.
    pub path: String,
    /// What was done, such as `data-write`, `data-delete` or `metadata-delete`.
    pub operation: String,
    /// The latest version, if the engine has versions.
    pub version: Option<u64>,
    /// Pass it to [`Watch::after`] in order to continue after this change, or to see at least this change in a read.
    pub index: String,
}

type Socket = WebSocketStream<reqwest::Upgraded>;

/// Reports changes of secrets. Reconnects by itself, on any node, and continues where it was.
///
/// No change is reported before [`Watch::connect`] or [`Watch::next`] has connected. To miss none, first connect, then read the
/// secrets. If Vault or OpenBao has no events, it reports [`Event::Missed`] every [`crate::ClientBuilder::poll_interval`].
pub struct Watch {
    client: Client,
    path: String,
    /// Where to continue.
    index: Option<String>,
    /// There was a connection before.
    was_connected: bool,
    socket: Option<Socket>,
    /// Number of failed attempts since the last message.
    failures: u32,
    /// When [`Watch::changed`] tries to subscribe again.
    retry_at: Instant,
    /// The token of the subscription.
    token: Option<Token>,
    /// When the last message came, or an unanswered ping left.
    quiet_since: Instant,
    is_pinged: bool,
    may_poll: bool,
    /// The time of the next poll, if the server has no events.
    poll_at: Option<Instant>,
}

impl Client {
    /// Watches the secrets at or below a path, spelled as in `kv get`: `secret/app/`. The token's policies must grant `read` on
    /// `sys/events/subscribe/kv*` and `subscribe` on the secrets (`secret/data/app/*`).
    #[must_use]
    pub fn watch(&self, path_prefix: &str) -> Watch {
        Watch {
            client: self.clone(),
            path: path_prefix.to_owned(),
            index: None,
            was_connected: false,
            socket: None,
            failures: 0,
            retry_at: Instant::now(),
            token: None,
            quiet_since: Instant::now(),
            is_pinged: false,
            may_poll: true,
            poll_at: None,
        }
    }
}

/// What happened to a subscription.
pub(crate) enum Step {
    Connected,
    /// The connection was lost.
    Lost,
    News(Event),
    Nothing,
}

/// How a connection ended.
enum Broken {
    /// Another attempt may help.
    ForNow(CallError),
    /// The server will not send anything.
    ForGood(CallError),
}

impl Watch {
    /// Also reports what happened after this index: that of a [`Change`], or the `X-Vault-Index` of an answer.
    #[must_use]
    pub fn after(mut self, index: impl Into<String>) -> Self {
        self.index = Some(index.into());
        self
    }

    /// Fails instead of polling if the server has no events.
    #[must_use]
    pub const fn without_polling(mut self) -> Self {
        self.may_poll = false;
        self
    }

    pub(crate) const fn is_connected(&self) -> bool {
        self.socket.is_some()
    }

    /// Connects, if there is no connection. Tries each address once.
    ///
    /// # Errors
    /// When no server accepts the subscription.
    pub async fn connect(&mut self) -> Result<(), CallError> {
        match self.connect_any().await {
            Ok(()) => Ok(()),
            Err(error) => self.poll_instead(error).await,
        }
    }

    async fn poll_instead(&mut self, error: CallError) -> Result<(), CallError> {
        if !self.may_poll || !is_unsupported(&self.client, error.status()).await {
            return Err(error);
        }
        self.poll_at = Some(Instant::now() + self.client.shared.poll_interval);
        Ok(())
    }

    async fn connect_any(&mut self) -> Result<(), CallError> {
        let mut last = None;
        for _ in 0..self.client.shared.nodes().addresses.len() {
            if self.socket.is_some() {
                return Ok(());
            }
            match self.open().await {
                Ok(()) => return Ok(()),
                Err(Broken::ForGood(error)) => return Err(error),
                Err(Broken::ForNow(error)) => last = Some(error),
            }
        }
        last.map_or(Ok(()), Err)
    }

    /// Waits for the next message. Can be cancelled without losing one.
    ///
    /// # Errors
    /// When the server refuses the subscription, for example because the token has expired. If no server can be reached, it
    /// keeps trying.
    pub async fn next(&mut self) -> Result<Event, CallError> {
        loop {
            if let Some(due) = &mut self.poll_at {
                sleep_until(*due).await;
                *due = Instant::now() + self.client.shared.poll_interval;
                return Ok(Event::Missed);
            }
            match self.step().await {
                Ok(Step::News(event)) => return Ok(event),
                Ok(_) => {}
                Err(error) => self.poll_instead(error).await?,
            }
        }
    }

    /// Waits until a secret may have changed; `None` if it can be any. Can be cancelled without losing a change.
    ///
    /// This is for programs that also read their secrets from time to time: if the token may not subscribe or no server can be
    /// reached, it waits and tries again later. The first connection counts as a change, because there may have been one since
    /// the secrets were read.
    pub async fn changed(&mut self) -> Option<Change> {
        loop {
            if let Ok(change) = self.changed_or_refused().await {
                return change;
            }
        }
    }

    /// The same, but it also returns each time that the server does not allow the subscription. The next call waits before it
    /// tries again.
    ///
    /// # Errors
    /// When the server refuses the subscription.
    pub async fn changed_or_refused(&mut self) -> Result<Option<Change>, CallError> {
        loop {
            match self.try_next().await {
                Ok(Some(Event::Changed(change))) => return Ok(Some(change)),
                Ok(Some(Event::Missed)) => return Ok(None),
                Ok(None) => {}
                Err(error) => {
                    let is_refused = matches!(error.status(), Some(400..=404));
                    let wait = if is_refused { REFUSED_TIME } else { RETRY_TIME };
                    self.retry_at = Instant::now() + half_random(wait);
                    if is_refused {
                        return Err(error);
                    }
                }
            }
        }
    }

    /// The next message, if it is an event. If there is no connection, tries each address once.
    async fn try_next(&mut self) -> Result<Option<Event>, CallError> {
        if self.socket.is_some() {
            return Ok(match self.step().await? {
                Step::News(event) => Some(event),
                // A node that hangs has already cost time, and its clients notice that at different moments.
                Step::Lost if self.is_pinged => None,
                Step::Lost => {
                    self.retry_at = Instant::now() + half_random(LOST_TIME);
                    None
                }
                Step::Connected | Step::Nothing => None,
            });
        }
        sleep_until(self.retry_at).await;
        let resumes = self.was_connected && self.index.is_some();
        self.connect_any().await?;
        Ok((!resumes).then_some(Event::Missed))
    }

    /// Like [`Self::step`], but it pauses after a refusal, until there is another token at the latest.
    pub(crate) async fn step_or_wait(&mut self) -> Result<Step, CallError> {
        if self.retry_at > Instant::now() && !self.is_connected() {
            let _either =
                timeout_at(self.retry_at, self.client.token_replaced(self.token.as_ref())).await;
            self.retry_at = Instant::now();
        }
        let step = self.step().await;
        step.inspect_err(|_| self.retry_at = Instant::now() + half_random(REFUSED_TIME))
    }

    /// Connects, or waits for the next message of any kind.
    async fn step(&mut self) -> Result<Step, CallError> {
        let Some(socket) = &mut self.socket else {
            return self.reconnect().await;
        };
        let pings =
            self.client.pools.settings.pings || self.client.shared.nodes().addresses.len() > 1;
        let silence = match (pings, self.is_pinged) {
            (false, _) => SILENCE_MAX,
            (true, false) => PING_INTERVAL,
            (true, true) => PROBE_TIME,
        };
        let message = match timeout_at(self.quiet_since + silence, socket.next()).await {
            Err(_) if pings && !self.is_pinged => {
                (self.quiet_since, self.is_pinged) = (Instant::now(), true);
                let _silence_shows_a_failure =
                    timeout(PROBE_TIME, socket.send(Message::Ping([].as_slice().into()))).await;
                return Ok(Step::Nothing);
            }
            Ok(Some(Ok(Message::Close(Some(frame))))) if frame.code == CloseCode::Policy => {
                self.socket = None;
                return self.recover(ended(&frame)).await.map(|()| Step::Lost);
            }
            Ok(Some(Ok(Message::Close(_)) | Err(_)) | None) | Err(_) => {
                self.socket = None;
                self.failures += 1;
                return Ok(Step::Lost);
            }
            Ok(Some(Ok(message))) => message,
        };
        (self.failures, self.quiet_since, self.is_pinged) = (0, Instant::now(), false);
        Ok(match message {
            Message::Text(text) => self.read(&text).map_or(Step::Nothing, Step::News),
            Message::Ping(index) => {
                let index = std::str::from_utf8(&index).ok();
                if let Some(index) = index.filter(|index| !index.is_empty()) {
                    self.index = Some(index.to_owned());
                }
                Step::Nothing
            }
            _ => Step::Nothing,
        })
    }

    async fn reconnect(&mut self) -> Result<Step, CallError> {
        let resumes = !self.was_connected || self.index.is_some();
        match self.open().await {
            Ok(()) if resumes => Ok(Step::Connected),
            Ok(()) => Ok(Step::News(Event::Missed)),
            Err(Broken::ForGood(error)) => Err(error),
            Err(Broken::ForNow(_)) => {
                let untried = (self.failures as usize) < self.client.shared.nodes().addresses.len();
                tokio::time::sleep(pause(self.failures, untried)).await;
                Ok(Step::Nothing)
            }
        }
    }

    async fn recover(&mut self, error: CallError) -> Result<(), CallError> {
        self.client.recover("sys/events", self.token.as_ref(), error).await
    }

    async fn open(&mut self) -> Result<(), Broken> {
        match self.open_once().await {
            Err(Broken::ForGood(error)) => {
                self.recover(error).await.map_err(Broken::ForGood)?;
                self.open_once().await
            }
            other => other,
        }
    }

    async fn open_once(&mut self) -> Result<(), Broken> {
        self.token = self.client.current_token();
        match timeout(CONNECT_TIME, self.subscribe()).await {
            Ok(Ok(socket)) => {
                self.socket = Some(socket);
                (self.was_connected, self.quiet_since, self.is_pinged) =
                    (true, Instant::now(), false);
                Ok(())
            }
            Ok(Err(broken)) => {
                self.failures += 1;
                Err(broken)
            }
            Err(_) => {
                self.failures += 1;
                let text = "the server did not open a subscription in time";
                Err(Broken::ForNow(CallError::Malformed(text)))
            }
        }
    }

    async fn subscribe(&mut self) -> Result<Socket, Broken> {
        let mut request = Request::get(&format!("sys/events/subscribe/{EVENT_TYPE}"))
            .query("json", "true")
            .query("path", self.path.as_str());
        if let Some(index) = &self.index {
            request = request.query("index", index.as_str());
        }
        let nodes = self.client.shared.nodes();
        // Each failure leads to another node, but other requests stay where they are: a node that refuses a subscription can
        // answer them.
        let at = nodes.preferred().wrapping_add(self.failures as usize) % nodes.addresses.len();
        let address = &nodes.addresses[at];
        let mut url = url(address, &request.encoded_path().map_err(Broken::ForGood)?);
        url.query_pairs_mut().extend_pairs(&request.query);
        let key = generate_key();
        let http = self.client.pools.http1().map_err(Broken::ForGood)?;
        let sent = http
            .get(url)
            .headers(headers(&self.client, &request, self.token.as_ref()).map_err(Broken::ForGood)?)
            .header(CONNECTION, HeaderValue::from_static("Upgrade"))
            .header(UPGRADE, HeaderValue::from_static("websocket"))
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", &key)
            .send();
        let sent = nodes.guard(&self.client, at, Replay::Safe.gives_up(), sent).await;
        let lost = |source: reqwest::Error| {
            Broken::ForNow(CallError::NoAnswer {
                address: shown(address).to_owned(),
                source: source.without_url(),
            })
        };
        let answer = sent.map_err(lost)?;
        if answer.status().as_u16() != 101 {
            let raw = read(answer).await.map_err(lost)?;
            return Err(match accept(raw, false) {
                Err(error) => refused(error),
                Ok(_) => Broken::ForGood(CallError::Malformed("not a WebSocket")),
            });
        }
        let accept = answer.headers().get("sec-websocket-accept");
        let expected = derive_accept_key(key.as_bytes());
        if accept.is_none_or(|accept| accept != expected.as_str()) {
            let error = CallError::Malformed("not a WebSocket");
            return Err(Broken::ForGood(error));
        }
        let upgraded = answer.upgrade().await.map_err(lost)?;
        let config = WebSocketConfig::default().max_message_size(Some(MESSAGE_BYTES_MAX));
        Ok(WebSocketStream::from_raw_socket(upgraded, Role::Client, Some(config)).await)
    }

    /// Reads a message of the server. `None` if it is not about a secret.
    fn read(&mut self, text: &str) -> Option<Event> {
        let message: Json = serde_json::from_str(text).ok()?;
        let data = &message["data"];
        let metadata = &data["event"]["metadata"];
        let field = |name: &str| metadata[name].as_str().unwrap_or_default().to_owned();
        let index = field("vault_index");
        if message["source"] == RESUMABLE {
            self.index = Some(index.clone());
        }
        if data["event_type"] == "holdfast/compacted" {
            return Some(Event::Missed);
        }
        let path = metadata["data_path"].as_str().or(metadata["path"].as_str());
        Some(Event::Changed(Change {
            path: path?.to_owned(),
            operation: field("operation"),
            version: field("current_version").parse().ok(),
            index,
        }))
    }
}

fn refused(error: CallError) -> Broken {
    match error.status() {
        Some(412 | 429 | 500..) => Broken::ForNow(error),
        _ => Broken::ForGood(error),
    }
}

/// The end of a subscription that the server does not renew.
fn ended(frame: &CloseFrame) -> CallError {
    CallError::Refused(Box::new(ServerRefusal {
        status: 403,
        errors: vec![frame.reason.to_string()],
        warnings: Vec::new(),
        body: None,
    }))
}
