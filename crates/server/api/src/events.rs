//! Events over a WebSocket, in the form of Vault: CloudEvents as JSON.
//!
//! A connection with a WebSocket is no longer one for requests: it gives its place to others, and its subscription has limits
//! of its own. Close codes: 1008 if the client may not subscribe any more, 1001 and 1013 if it should go to another node.

use crate::dispatch::Origin;
use crate::status;
use axum::body::Body;
use futures::future::BoxFuture;
use futures::{SinkExt as _, StreamExt as _};
use holdfast_contract::{Event, News, Notice, Notices, Refusal};
use http::header::{CONNECTION, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::{Map, Value as Json, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};

/// Maximum size in bytes of a WebSocket message from an event subscriber, which only sends pongs.
const RECEIVED_BYTES_MAX: usize = 4096;
/// Maximum number of unsent bytes buffered per event subscriber. It must exceed the WebSocket write
/// buffer, which fills before anything is sent.
const UNSENT_BYTES_MAX: usize = 256 * 1024;
/// How long a client may take to receive a message, and to complete the beginning and the end of a connection.
pub(crate) const SEND_TIME: Duration = Duration::from_secs(30);
const CLOSE_TIME: Duration = Duration::from_secs(2);
/// Maximum time that an event subscriber may ignore pings before it is disconnected.
const SILENCE_MAX: Duration = Duration::from_secs(90);

/// The work that continues on a connection after its last request.
#[derive(Clone, Default)]
pub(crate) struct Afterwards(Arc<Mutex<Option<BoxFuture<'static, ()>>>>);

impl Afterwards {
    /// Does the work, if there is any.
    pub(crate) async fn run(&self) {
        let work = self.0.lock().take();
        if let Some(work) = work {
            work.await;
        }
    }
}

/// A client's request to change the connection into a WebSocket.
pub(crate) struct Handshake {
    upgrade: OnUpgrade,
    accept: String,
}

impl Handshake {
    /// Takes it from a request; `None` if the client did not ask for it.
    pub(crate) fn of(parts: &mut Parts) -> Option<Self> {
        let upgrade = parts.extensions.remove::<OnUpgrade>()?;
        let headers = &parts.headers;
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let asks = text("upgrade").is_some_and(|to| to.eq_ignore_ascii_case("websocket"))
            && text("sec-websocket-version") == Some("13");
        let key = text("sec-websocket-key").filter(|_| asks)?;
        Some(Self { accept: derive_accept_key(key.as_bytes()), upgrade })
    }
}

/// The response that begins a stream of events. `None` means that the client did not ask for a WebSocket.
pub(crate) fn begin(
    notices: Box<dyn Notices>,
    handshake: Option<Handshake>,
    origin: &Origin,
) -> Result<Response<Body>, Refusal> {
    let Some(Handshake { upgrade, accept }) = handshake else {
        let text = "this path needs a WebSocket over HTTP/1.1; `holdfast watch` opens one";
        return Err(Refusal::Invalid(text.to_owned()));
    };
    let (stopping, permit) = (origin.stopping.clone(), origin.subscribe()?);
    *origin.afterwards.0.lock() = Some(Box::pin(async move {
        serve(upgrade, notices, stopping).await;
        drop(permit);
    }));
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let mut headers = HeaderMap::new();
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    let accept =
        HeaderValue::from_bytes(accept.as_bytes()).map_err(|_| Refusal::Internal("handshake"))?;
    headers.insert("sec-websocket-accept", accept);
    *response.headers_mut() = headers;
    Ok(response)
}

async fn serve(upgrade: OnUpgrade, mut notices: Box<dyn Notices>, stopping: watch::Receiver<()>) {
    let Ok(Ok(upgraded)) = timeout(SEND_TIME, upgrade).await else {
        return;
    };
    let config = WebSocketConfig::default()
        .read_buffer_size(RECEIVED_BYTES_MAX)
        .max_write_buffer_size(UNSENT_BYTES_MAX)
        .max_message_size(Some(RECEIVED_BYTES_MAX))
        .max_frame_size(Some(RECEIVED_BYTES_MAX));
    let upgraded = TokioIo::new(upgraded);
    let mut socket = WebSocketStream::from_raw_socket(upgraded, Role::Server, Some(config)).await;
    if let Some((code, reason)) = exchange(&mut socket, &mut *notices, stopping).await {
        let frame = CloseFrame { code, reason: reason.into() };
        let _client_may_be_gone = timeout(CLOSE_TIME, async {
            socket.close(Some(frame)).await?;
            while let Some(Ok(_)) = socket.next().await {}
            Ok::<_, tokio_tungstenite::tungstenite::Error>(())
        })
        .await;
    }
}

/// Sends events until either side ends. Returns why this side does; `None` if the client has left.
async fn exchange(
    socket: &mut WebSocketStream<TokioIo<Upgraded>>,
    notices: &mut dyn Notices,
    mut stopping: watch::Receiver<()>,
) -> Option<(CloseCode, String)> {
    let mut heard = Instant::now();
    loop {
        let notice = tokio::select! {
            _ = stopping.changed() => {
                return Some((CloseCode::Away, "this node is stopping".to_owned()));
            }
            notice = notices.next() => match notice {
                Ok(notice) => notice,
                Err(refusal) => return Some(reason(&refusal)),
            },
            received = socket.next() => match received {
                Some(Err(_)) | None => return None,
                // The answer to a close message is sent with the next call.
                Some(Ok(_)) => {
                    heard = Instant::now();
                    continue;
                }
            },
        };
        if heard.elapsed() > SILENCE_MAX {
            return None;
        }
        let sent = async {
            socket.feed(message(&notice)).await?;
            // A client that always gets events gets no other pings.
            if heard.elapsed() > SILENCE_MAX / 3 {
                socket.feed(Message::Ping(notice.index.into())).await?;
            }
            socket.flush().await
        };
        if !matches!(timeout(SEND_TIME, sent).await, Ok(Ok(()))) {
            return None;
        }
    }
}

fn message(notice: &Notice) -> Message {
    match &notice.news {
        News::Event(event) => Message::text(shown(event, &notice.index).to_string()),
        News::Compacted => Message::text(compacted(&notice.index).to_string()),
        News::Nothing => Message::Ping(notice.index.clone().into()),
    }
}

/// The close code and reason for the end of a subscription. A reason has at most 123 bytes.
fn reason(refusal: &Refusal) -> (CloseCode, String) {
    let codes = status::of(refusal);
    let code = match codes.http {
        500 => CloseCode::Error,
        status if status < 500 => CloseCode::Policy,
        _ => CloseCode::Again,
    };
    status::log(refusal, "");
    let text = status::message(refusal).unwrap_or_default();
    (code, text.chars().take(60).collect())
}

fn envelope(id: &str, data: Json) -> Json {
    json!({
        "id": id,
        "source": "vault://holdfast",
        "specversion": "1.0",
        "type": "*",
        "data": data,
        "datacontenttype": "application/json",
    })
}

/// An event as JSON.
fn shown(event: &Event, index: &str) -> Json {
    let change = &event.change;
    let mut metadata = Map::new();
    let mut put = |name: &str, value: &str| metadata.insert(name.to_owned(), value.into());
    put("path", &change.path);
    put("data_path", &change.data_path);
    put("operation", change.operation);
    put("modified", "true");
    put("vault_index", index);
    for (name, value) in &change.metadata {
        put(name, value);
    }
    let data = json!({
        "event": { "id": event.id, "metadata": metadata },
        "event_type": event.event_type,
        "namespace": event.namespace,
        "plugin_info": {
            "mount_class": "secret",
            "mount_accessor": event.mount_accessor,
            "mount_path": event.mount_path,
            "plugin": event.mount_kind,
        },
    });
    let mut shown = envelope(&event.id, data);
    shown["time"] = event.time.as_str().into();
    shown
}

/// Tells that events may be missing. `modified` is there because some clients expect it in all events.
fn compacted(index: &str) -> Json {
    let metadata = json!({ "operation": "compacted", "modified": "false", "vault_index": index });
    let data = json!({
        "event": { "id": index, "metadata": metadata },
        "event_type": "holdfast/compacted",
        "namespace": "",
    });
    envelope(index, data)
}
