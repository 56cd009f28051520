//! The encryption layer between the request pipeline and the replicated state machine.
//!
//! The pipeline works with plaintext names and values; the state machine receives only encrypted ones. A [`Txn`] reads
//! from a snapshot and records what it read. It commits only if none of this has changed.
//!
//! # Caller contract
//! 1. Begin a [`Txn`] from the [`Barrier`], read and write through it, and pass it to [`Barrier::commit`] once.
//! 2. After [`CommitError::Conflict`], repeat the whole evaluation on a new `Txn`.
//! 3. Send errors that depend on stored state to clients only after a linearizable `Txn` (see [`Freshness`]). Writes
//!    that follow a scan need one too (see [`ScanGuard`]).
//! 4. Run [`Barrier::watch`] for the lifetime of the node. It seals the node when an operator seals the cluster.
//! 5. If the node has automatic seals, pass them to [`Barrier::use_seals`] first, and run [`Barrier::run_seals`] too.

mod automatic_seals;
mod barrier;
mod cache;
mod ceremony;
mod challenge;
mod changes;
mod commit;
mod counter;
mod custody;
mod encrypted_text;
mod environment;
mod hmac;
mod init;
mod instance;
mod key_admin;
pub mod key_history;
mod keys;
mod listing;
mod name;
mod name_cache;
mod namespace;
mod open_keys;
mod pages;
mod peers;
mod probe;
mod recovery;
mod rekey;
mod restore_effects;
mod retired_keys;
mod rotate;
mod rotate_records;
mod scan_guard;
mod seal;
mod serialization;
mod shares;
pub mod snapshot;
mod tally;
#[cfg(feature = "testing")]
pub mod testing;
mod time;
mod transcript;
mod txn;
mod unseal;
mod wraps;

pub use automatic_seals::changes::{AutomaticSealError, SealReport, SealState};
pub use automatic_seals::{AutomaticSeal, EncryptedKey, ProviderError, SealProvider};
pub use barrier::{Barrier, BeginError};
pub use ceremony::{Ceremony, CeremonyError, CeremonyKind, Contribution, NewShares, Task};
pub use challenge::{ChallengeError, challenge_issuer};
pub use changes::{ChangedRecord, Changes, CommittedChanges, RecordChange};
pub use commit::Contended;
pub use counter::ShardedCounter;
pub use custody::{Custody, HeldKey, KeptToken, KeyHolder, ShareCustody};
pub use environment::{Environment, SystemEnvironment};
pub use hmac::HmacPurpose;
pub use holdfast_crypto::{AuditKey, HolderContext, Share, TermInfo};
pub use holdfast_machine::{Calendar, FormatGate, PeerCallError, TimeJump};
pub use init::{InitError, InitOptions, Initialized, check_share_counts};
pub use key_admin::KeyAdmin;
pub use name::{Child, Name};
pub use pages::Depth;
pub use peers::{RELAYED, plugin_calls::PLUGIN_CALL};
pub use probe::{ProbeStep, Probed};
pub use recovery::Approved;
pub use rekey::{RekeyError, ShareBackup, Shown, Verification};
pub use rekey::{create_next_shares, discard_next_shares, show_share};
pub use restore_effects::{HistoryLoss, RestoreId, Restored};
pub use rotate_records::Reencrypted;
pub use scan_guard::ScanGuard;
pub use seal::{NodeProgress, NodeSeal, SealCause, SealConfig, SealError, SealStatus, ShareSeal};
pub use serialization::{Appended, Stored};
pub use tally::Tally;
pub use time::{ClockStatus, DATE_GAP_MS_MAX, STAMP_AHEAD_MS_MAX};
pub use transcript::{Completed, Participant, Transcript, UNSEAL};
pub use txn::bounded_scan::Bounded;
pub use txn::conflict_avoidance::AssertedOnUse;
pub use txn::{CommitError, Committed, Freshness, Txn, TxnError};
pub use unseal::{UnsealError, period::Unseal};
