//! Runs a node: configuration, start, shutdown and logging.

mod address;
mod assembly;
mod config;
mod join;
mod monitor;
mod node_dir;
mod process;
mod reload;
mod seals;
mod start;
mod telemetry;
mod traces;
mod upkeep;

pub use address::{InvalidAddress, NodeAddress};
pub use assembly::Assembly;
pub use config::{
    ApiSection, AuditSection, ClusterSection, Config, ConfigError, Level, LogFormat, LogSection,
    Member, NodeSection, PeerSection, SnapshotSection, TelemetrySection, TimingPreset, TlsChoice,
    TlsFiles, TlsWord,
};
pub use join::JoinOptions;
pub use node_dir::{NodeDir, SetupError};
pub use reload::reload_config;
pub use start::{Ended, StartError, run};
pub use telemetry::{start_logging, start_telemetry};
