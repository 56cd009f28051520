//! Sends the log to the clients of `sys/monitor`, each at its own level.

use crate::telemetry::Levels;
use holdfast_machine::BoxFuture;
use holdfast_request::LogReader;
use holdfast_types::{Date, rfc3339_sortable};
use serde_json::{Map, Value as Json};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::broadcast::{self, error::RecvError};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Level};
use tracing_subscriber::layer::Context;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

/// Maximum number of clients of `sys/monitor` per node.
const MONITORS_MAX: usize = 16;
/// Maximum number of log messages that wait for a slow client of `sys/monitor`. It is told how many
/// more it has missed.
const WAITING_MAX: usize = 512;

type Channel = (Level, broadcast::Sender<Arc<Message>>);

/// Replaces the filter of the layer, which is off while nobody listens.
static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();
/// One channel for each level, so that a client does not miss messages because of those that it
/// did not ask for.
static CHANNELS: LazyLock<[Channel; 5]> = LazyLock::new(|| {
    [Level::ERROR, Level::WARN, Level::INFO, Level::DEBUG, Level::TRACE]
        .map(|level| (level, broadcast::Sender::new(WAITING_MAX)))
});
/// The levels of the current clients.
static WANTED: Mutex<Vec<Level>> = Mutex::new(Vec::new());

/// The fields of a message or a span.
#[derive(Default)]
struct Fields(Vec<(&'static str, String)>);

impl Fields {
    fn take(&mut self, name: &str) -> Option<String> {
        let at = self.0.iter().position(|(own, _)| *own == name)?;
        Some(self.0.remove(at).1)
    }
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.push((field.name(), value.to_owned()));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.0.push((field.name(), format!("{value:?}")));
    }
}

struct Message {
    time: String,
    level: Level,
    target: &'static str,
    text: String,
    fields: Vec<(&'static str, String)>,
}

impl Message {
    fn new(level: Level, target: &'static str, text: String, fields: Fields) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now_ms = u64::try_from(now.unwrap_or_default().as_millis());
        Self {
            time: rfc3339_sortable(Date::from_unix_ms(now_ms.unwrap_or(u64::MAX))),
            level,
            target,
            text,
            fields: fields.0,
        }
    }

    /// A message about one stream, which is not in the log.
    fn notice(text: &str, name: &'static str, value: String) -> Self {
        let fields = Fields(vec![(name, value)]);
        Self::new(Level::WARN, module_path!(), text.to_owned(), fields)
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
            let members = own
                .into_iter()
                .chain(self.fields.iter().cloned())
                .map(|(name, value)| (name.to_owned(), Json::from(value)));
            return format!("{}\n", Json::Object(Map::from_iter(members)));
        }
        let field = |(name, text): &(&str, String)| {
            if text.is_empty() || text.contains([' ', '"', '=']) {
                format!(" {name}={text:?}")
            } else {
                format!(" {name}={text}")
            }
        };
        let fields: String = self.fields.iter().map(field).collect();
        let (time, level, target, text) = (&self.time, self.level, self.target, &self.text);
        let line = format!("{time} [{level}] {target}: {text}{fields}");
        // A value from another system must not forge a line or control the terminal.
        format!("{}\n", line.replace(char::is_control, " "))
    }
}

/// The id of a request, which its span keeps for the messages within it.
struct RequestId(String);

struct Broadcast;

impl Layer<Registry> for Broadcast {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, Registry>) {
        let Some(span) = context.span(id).filter(|span| span.name() == "request") else {
            return;
        };
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let Some(request) = fields.take("id") {
            span.extensions_mut().replace(RequestId(request));
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, Registry>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        for span in context.event_scope(event).into_iter().flatten() {
            let extensions = span.extensions();
            if let Some(RequestId(request)) = extensions.get::<RequestId>() {
                fields.0.push(("request_id", request.clone()));
                break;
            }
        }
        let (about, text) = (event.metadata(), fields.take("message").unwrap_or_default());
        let message = Arc::new(Message::new(*about.level(), about.target(), text, fields));
        for (_, channel) in CHANNELS.iter().filter(|(level, _)| message.level <= *level) {
            let _nobody_listens = channel.send(Arc::clone(&message));
        }
    }
}

/// The layer that passes messages to the clients.
pub(crate) fn layer() -> impl Layer<Registry> + Send + Sync {
    let (filter, handle) = reload::Layer::new(EnvFilter::new("off"));
    let _already_set = FILTER.set(handle);
    Broadcast.with_filter(filter)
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

struct Reader {
    messages: broadcast::Receiver<Arc<Message>>,
    is_json: bool,
    _listening: Listening,
}

impl LogReader for Reader {
    fn next_line(&mut self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            match self.messages.recv().await {
                Ok(message) => message.line(self.is_json),
                Err(RecvError::Lagged(count)) => {
                    let text = "the client is too slow, messages dropped";
                    Message::notice(text, "count", count.to_string()).line(self.is_json)
                }
                // The senders are static.
                Err(RecvError::Closed) => std::future::pending().await,
            }
        })
    }

    fn last_line(&self, reason: &str) -> String {
        Message::notice("log stream ended", "reason", reason.to_owned()).line(self.is_json)
    }
}

/// The lines of the log from now on; `None` if there are too many clients.
pub(crate) fn reader(level: Level, is_json: bool) -> Option<Box<dyn LogReader>> {
    let (_, channel) = CHANNELS.iter().find(|(own, _)| *own == level)?;
    Some(Box::new(Reader {
        messages: channel.subscribe(),
        is_json,
        _listening: Listening::begin(level)?,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing_subscriber::layer::SubscriberExt as _;

    /// One test, because the filter belongs to the process.
    #[tokio::test]
    async fn each_client_gets_the_messages_of_its_level_within_the_limits() {
        let _log = tracing::subscriber::set_default(Registry::default().with(layer()));
        let mut verbose = reader(Level::TRACE, false).unwrap();
        let mut brief = reader(Level::WARN, true).unwrap();
        tracing::info!(target: "hyper", "library");
        tracing::info!(target: "tokio_postgres::query", "library");
        tracing::debug!(count = 2, why = "a b", "two\nlines");
        let request = tracing::error_span!("request", id = "r-1");
        request.in_scope(|| tracing::warn!(why = "a b", "second"));
        let line = verbose.next_line().await;
        let end = " [DEBUG] holdfast_node::monitor::tests: two lines count=2 why=\"a b\"\n";
        assert!(line.ends_with(end), "{line:?}");

        for _ in 0..WAITING_MAX + 2 {
            tracing::debug!("flood");
        }
        assert!(verbose.next_line().await.ends_with("dropped count=3\n"));
        let line: Json = serde_json::from_str(&brief.next_line().await).unwrap();
        assert_eq!(line["@level"], "warn");
        assert_eq!(line["@message"], "second");
        assert_eq!(line["why"], "a b");
        assert_eq!(line["request_id"], "r-1");

        let others: Vec<_> = std::iter::from_fn(|| reader(Level::INFO, false)).collect();
        assert_eq!(others.len(), MONITORS_MAX - 2);
        drop((others, verbose, brief));
        assert!(Listening::wanted().is_empty());
    }
}
