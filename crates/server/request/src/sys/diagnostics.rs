//! Routes for troubleshooting one node: its log, configuration, machine and current requests.

use crate::telemetry::host;
use crate::telemetry::in_flight::InFlight;
use crate::telemetry::log_stream::{LogReader, LogStreams};
use holdfast_contract::{
    DiagnoseAction, Field, FieldKind, Fields, Method, NodeAction, Object, Operation, Refusal,
    Reply, Route,
};
use holdfast_core::request::Request;
use serde_json::Value as Json;
use std::path::PathBuf;
use std::sync::Arc;
use tracing::Level;

/// The parts of a node that belong to its process: the configuration and the log.
pub trait Process: Send + Sync {
    /// The configuration without its secrets, under Vault's keys.
    fn configuration(&self) -> Object;

    /// The directory of the node's data.
    fn data_directory(&self) -> PathBuf;

    /// The loggers with their levels.
    fn levels(&self) -> Vec<(&'static str, Level)>;

    /// Sets the level of a logger, or of all. Without a level, the configured one applies again.
    fn set_level(&self, logger: Option<&str>, level: Option<Level>);

    /// The lines of the log from now on. `None` if it has too many readers.
    fn monitor(&self, level: Level, is_json: bool) -> Option<Box<dyn LogReader>>;
}

const fn action(operation: Operation, action: DiagnoseAction) -> Method {
    Method::node(operation, NodeAction::Diagnose(action))
}

const LEVEL: Field =
    Field::new("level", FieldKind::Name, "`trace`, `debug`, `info`, `warn` or `error`.")
        .one_of(&["trace", "debug", "info", "warn", "error"])
        .public();
const LOGGER: Field = Field::new("name", FieldKind::Text, "Name of the logger.").in_path().public();
const LOGGERS: &[Method] = &[
    action(Operation::Read, DiagnoseAction::Levels),
    action(Operation::Write, DiagnoseAction::SetLevel),
    action(Operation::Delete, DiagnoseAction::ResetLevel),
];

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "host-info",
        "Shows the processors, memory, data disk and operating system of this node.",
        &[],
        &[action(Operation::Read, DiagnoseAction::Host)],
    ),
    Route::new(
        "config/state/sanitized",
        "Shows the configuration of this node without its secrets.",
        &[],
        &[action(Operation::Read, DiagnoseAction::Configuration)],
    ),
    Route::new(
        "in-flight-req",
        "Lists the requests that this node is processing, with the first three segments of their paths.",
        &[],
        &[action(Operation::Read, DiagnoseAction::InFlight)],
    ),
    Route::new(
        "loggers",
        "Shows, sets and resets all log levels of this node. A restart or SIGHUP resets them too.",
        &[LEVEL],
        LOGGERS,
    ),
    Route::new(
        "loggers/{name}",
        "Shows, sets and resets the level of one logger of this node.",
        &[LOGGER, LEVEL],
        LOGGERS,
    ),
    Route::new(
        "monitor",
        "Streams the log of this node, until the token may no longer read it, or the node is sealed or stops.",
        &[
            Field::new("log_level", FieldKind::Name, "Lowest severity to send; `info` by default.")
                .public(),
            Field::new("log_format", FieldKind::Name, "`standard` (default) or `json`.").public(),
        ],
        &[action(Operation::Read, DiagnoseAction::Monitor)],
    ),
];

/// Runs an action. The caller has checked the route's guard.
pub(crate) async fn act(
    process: Option<&dyn Process>,
    in_flight: &InFlight,
    log_streams: &Arc<LogStreams>,
    now_ms: u64,
    action: DiagnoseAction,
    fields: &Fields,
    request: &Request,
) -> Result<Reply, Refusal> {
    // Nodes in tests and in the simulator share a process.
    let process = process.ok_or(Refusal::Unsupported);
    let logger = fields.text("name");
    match action {
        DiagnoseAction::InFlight => Ok(Reply::bare(in_flight.shown())),
        DiagnoseAction::Host => {
            let directory = process?.data_directory();
            let shown = tokio::task::spawn_blocking(move || host::shown(&directory, now_ms)).await;
            Ok(Reply::json(shown.map_err(|_| Refusal::Internal("host"))?))
        }
        DiagnoseAction::Configuration => Ok(Reply::data(process?.configuration())),
        DiagnoseAction::Levels => Ok(Reply::data(levels(process?, logger))),
        DiagnoseAction::SetLevel => {
            let level = level(fields, "level")?
                .ok_or_else(|| Refusal::field("level", "level is required"))?;
            set_level(process?, logger, Some(level))
        }
        DiagnoseAction::ResetLevel => set_level(process?, logger, None),
        DiagnoseAction::Monitor => {
            let lines = log_streams.open(log_reader(process?, fields)?, request)?;
            Ok(Reply::parts("text/plain; charset=utf-8", lines))
        }
    }
}

fn level(fields: &Fields, name: &str) -> Result<Option<Level>, Refusal> {
    Ok(Some(match fields.text(name).unwrap_or_default() {
        "" => return Ok(None),
        "trace" => Level::TRACE,
        "debug" => Level::DEBUG,
        "info" | "notice" => Level::INFO,
        "warn" | "warning" => Level::WARN,
        "error" | "err" => Level::ERROR,
        _ => {
            let text = "unknown log level; must be trace, debug, info, warn or error";
            return Err(Refusal::field(name, text));
        }
    }))
}

fn levels(process: &dyn Process, logger: Option<&str>) -> Object {
    let all = process.levels().into_iter();
    all.filter(|(name, _)| logger.is_none_or(|wanted| wanted == *name))
        .map(|(name, level)| (name.to_owned(), Json::from(level.as_str().to_lowercase())))
        .collect()
}

fn set_level(
    process: &dyn Process,
    logger: Option<&str>,
    level: Option<Level>,
) -> Result<Reply, Refusal> {
    if levels(process, logger).is_empty() {
        let text = "logger not found; sys/loggers lists them";
        return Err(Refusal::field("name", text));
    }
    process.set_level(logger, level);
    Ok(Reply::none())
}

fn log_reader(process: &dyn Process, fields: &Fields) -> Result<Box<dyn LogReader>, Refusal> {
    let level = level(fields, "log_level")?.unwrap_or(Level::INFO);
    let is_json = match fields.text("log_format").unwrap_or_default() {
        "" | "standard" => false,
        "json" => true,
        _ => return Err(Refusal::field("log_format", "must be standard or json")),
    };
    process.monitor(level, is_json).ok_or_else(|| {
        Refusal::Unavailable("too many clients monitor the log of this node".to_owned())
    })
}
