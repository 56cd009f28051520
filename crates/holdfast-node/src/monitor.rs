//! Sends the log to the clients of `sys/monitor`, each at its own level.

use crate::telemetry::Levels;
use holdfast_request::Parts;
use holdfast_types::rfc3339_sortable;
use serde_json::{Map, Value as Json};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::mpsc;
use tracing::field::Field;
use tracing::{Event, Level};
use tracing_subscriber::layer::Context;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

/// Maximum number of clients of `sys/monitor` per node.
const MONITORS_MAX: usize = 16;
/// Maximum duration of one `sys/monitor` stream. The next request checks the token again.
const STREAM_TIME_MAX: Duration = Duration::from_secs(90);
/// Messages that wait for a slow client. It is told how many more it has missed.
const WAITING: usize = 512;

/// Replaces the filter of the layer, which is off while nobody listens.
static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();
static MESSAGES: OnceLock<broadcast::Sender<Message>> = OnceLock::new();
/// The levels of the current clients.
static WANTED: Mutex<Vec<Level>> = Mutex::new(Vec::new());

#[derive(Clone)]
struct Message {
    time: String,
    level: Level,
    target: &'static str,
    text: String,
    fields: Vec<(&'static str, String)>,
}

impl Message {
    fn new(level: Level, target: &'static str, text: String) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now_ms = u64::try_from(now.unwrap_or_default().as_millis());
        Self {
            time: rfc3339_sortable(now_ms.unwrap_or(u64::MAX)),
            level,
            target,
            text,
            fields: Vec::new(),
        }
    }

    /// In the layouts of Vault's log.
    fn line(&self, is_json: bool) -> String {
        if is_json {
            let own = [
                ("@timestamp", self.time.clone()),
                ("@level", self.level.as_str().to_lowercase()),
                ("@module", self.target.to_owned()),
                ("@message", self.text.clone()),
            ];
            let members = own.into_iter().chain(self.fields.iter().cloned());
            let members = members.map(|(name, value)| (name.to_owned(), Json::from(value)));
            return format!("{}\n", Json::Object(Map::from_iter(members)));
        }
        let fields = self.fields.iter();
        let fields: String = fields
            .map(|(name, text)| format!(" {name}={text}"))
            .collect();
        let (time, level, target, text) = (&self.time, self.level, self.target, &self.text);
        let line = format!("{time} [{level}] {target}: {text}{fields}");
        // A value from another system must not forge a line or control the terminal.
        format!("{}\n", line.replace(char::is_control, " "))
    }
}

struct Broadcast(broadcast::Sender<Message>);

impl Layer<Registry> for Broadcast {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, Registry>) {
        let about = event.metadata();
        let mut message = Message::new(*about.level(), about.target(), String::new());
        event.record(
            &mut |field: &Field, value: &dyn std::fmt::Debug| match field.name() {
                "message" => message.text = format!("{value:?}"),
                name => message.fields.push((name, format!("{value:?}"))),
            },
        );
        let _nobody_listens = self.0.send(message);
    }
}

/// The layer that passes messages to the clients.
pub(crate) fn layer() -> impl Layer<Registry> + Send + Sync {
    let (filter, handle) = reload::Layer::new(EnvFilter::new("off"));
    let _already_set = FILTER.set(handle);
    let sender = MESSAGES.get_or_init(|| broadcast::Sender::new(WAITING));
    Broadcast(sender.clone()).with_filter(filter)
}

/// Keeps the filter open for a client's level.
struct Listening(Level);

impl Listening {
    fn begin(level: Level) -> Option<Self> {
        let mut wanted = Self::wanted();
        if wanted.len() >= MONITORS_MAX {
            return None;
        }
        wanted.push(level);
        Self::apply(&wanted);
        Some(Self(level))
    }

    fn wanted() -> MutexGuard<'static, Vec<Level>> {
        WANTED.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply(wanted: &[Level]) {
        let filter = match wanted.iter().max() {
            Some(most_verbose) => Levels::all(*most_verbose).filter(),
            None => EnvFilter::new("off"),
        };
        if let Some(Err(error)) = FILTER.get().map(|handle| handle.reload(filter)) {
            tracing::error!(%error, "level of the monitors not changed");
        }
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        let mut wanted = Self::wanted();
        if let Some(at) = wanted.iter().position(|level| *level == self.0) {
            wanted.swap_remove(at);
        }
        Self::apply(&wanted);
    }
}

/// The lines of the log from now on; `None` if there are too many clients, or there is no log.
pub(crate) fn lines(level: Level, is_json: bool) -> Option<Parts> {
    let mut messages = MESSAGES.get()?.subscribe();
    let listening = Listening::begin(level)?;
    let (sender, parts) = mpsc::channel(WAITING);
    tokio::spawn(async move {
        let forward = async {
            loop {
                let message = match messages.recv().await {
                    Ok(message) if message.level <= level => message,
                    Ok(_) => continue,
                    Err(RecvError::Lagged(count)) => {
                        let text = format!("the client is too slow and missed {count} messages");
                        Message::new(Level::WARN, module_path!(), text)
                    }
                    Err(RecvError::Closed) => return,
                };
                if sender.send(message.line(is_json).into()).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            _ = tokio::time::timeout(STREAM_TIME_MAX, forward) => {}
            () = sender.closed() => {}
        }
        drop(listening);
        // An empty part ends the body.
        let _client_may_be_gone = sender.try_send(Vec::new().into());
    });
    Some(parts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing_subscriber::layer::SubscriberExt as _;

    #[tokio::test]
    async fn each_client_gets_the_messages_of_its_level() {
        let _log = tracing::subscriber::set_default(Registry::default().with(layer()));
        let mut verbose = lines(Level::DEBUG, false).unwrap();
        let mut brief = lines(Level::WARN, true).unwrap();
        tracing::debug!(target: "hyper", "library");
        tracing::debug!(count = 2, "two\nlines");
        tracing::warn!("second");
        let line = verbose.recv().await.unwrap();
        let end = b" [DEBUG] holdfast_node::monitor::tests: two lines count=2\n";
        assert!(line.ends_with(end), "{line:?}");
        let line: Json = serde_json::from_slice(&brief.recv().await.unwrap()).unwrap();
        assert_eq!(line["@level"], "warn");
        assert_eq!(line["@message"], "second");
    }
}
