//! The responses that verdicts rest on. The server serializes these types, and its tools deserialize them.
//!
//! No field has a default, which `tidy` checks: a missing field is an error, not "fine". An `Option` is a value that the
//! server does not know, that does not apply, or that a release since 0.2.0 lacks. Times are in RFC 3339.

mod cluster;
mod incidents;
mod nodes;
pub mod theft;
pub mod undo;

pub use cluster::{
    AffectedRule, ArchiveProbe, AuditDevice, BackupAccess, CaPhase, CaRotationStatus,
    CeremonyOverview, CreateUpdateStatus, CustodyCounts, FailingLeases, HolderCustody,
    HolderRoster, MigrationStatus, ParkedJob, ParkedJobs, PathAccess, RehearsalResult, Rehearsals,
    RotationProblem, ScheduleConfig, ScheduleRetention, ScheduleStatus, SnapshotProbe,
    SwitchEffect, SwitchedRoute, TokenWithAccess, UnrevokedLeases,
};
pub use incidents::{
    INCIDENT_MANUAL_SECRETS_MAX, IncidentReach, Leak, LeakedCredential, LeakedLease, LeakedToken,
    LeakedTokens, ManualRotation, OpenIncident, ReadableSecret, RotatedSecret, StoredSecretsPage,
};
pub use nodes::{
    AnsweringNode, AutoSeal, AutoSealState, AutoSeals, DiskLevel, HaMember, HaStatus, MemberView,
    NodeHealth, SealSummary,
};

use serde::Serialize;
use serde_json::{Value as Json, json};

/// A response with the typed facts, and an object of further fields that are only displayed.
#[must_use]
pub fn response(facts: &impl Serialize, displayed: Json) -> Json {
    let (Json::Object(mut all), Json::Object(displayed)) = (json!(facts), displayed) else {
        unreachable!("both parts of a response are objects");
    };
    for (name, value) in displayed {
        all.entry(name).or_insert(value);
    }
    all.into()
}
