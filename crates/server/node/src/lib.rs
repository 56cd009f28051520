//! Runs a node: configuration, start, shutdown and logging.

mod assembly;
mod certificates;
mod config;
mod drill;
mod faults;
mod forming;
mod join;
mod monitor;
mod node_dir;
mod preflight;
mod process;
mod reload;
mod running;
mod seals;
mod security;
mod settings;
mod standing;
mod start;
mod telemetry;
mod traces;
mod upkeep;
mod volume;

pub use assembly::Assembly;
pub use config::{
    ApiSection, AuditSection, ClusterSection, Config, ConfigError, Level, LimitSection, LogFormat,
    LogSection, Member, NodeSection, PeerSection, ProxyProtocolBehavior, SnapshotSection,
    TelemetrySection, TimingPreset, TlsChoice, TlsFiles, TlsWord,
};
pub use config::{key_of_variable, variables_in_use};
pub use drill::run_restore_drill;
pub use forming::{
    ApplySetup, FormingGate, FormingStep, Founder, FounderOptions, check_bootstrap_file,
    wait_for_cluster,
};
pub use holdfast_bootstrap::{InvalidAddress, NodeAddress};
pub use holdfast_request::openapi_document;
pub use join::JoinOptions;
pub use node_dir::{NodeDir, SetupError};
pub use preflight::Preflight;
pub use reload::reload_config;
pub use running::RunningNode;
pub use start::{Ended, StartError, run};
pub use telemetry::start_telemetry;
pub use volume::remove_group_access;
