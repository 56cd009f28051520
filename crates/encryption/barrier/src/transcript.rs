//! Transcripts: what stays of a completed ceremony.
//!
//! The transaction that does a ceremony's task also writes its transcript, so there is exactly one. An unsealing and a recovery get
//! theirs afterwards, because nothing can be written before. No request changes or deletes a transcript, but new ones
//! replace the oldest. Proofs, seals and cancellations need no quorum, so each of these replaces only its own kind.

use crate::barrier::Barrier;
use crate::ceremony::ceremonies;
use crate::key_admin::KeyAdmin;
use crate::name::Name;
use crate::rekey::activate_used_set;
use crate::seal::SealConfig;
use crate::serialization::Stored;
use crate::shares::SetId;
use crate::txn::{CommitError, Freshness, Txn, TxnError};
use holdfast_types::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum number of ceremony transcripts that are kept. The oldest is deleted first. Proofs of
/// custody, seals and cancellations are each counted separately.
const KEPT_MAX: usize = 100;
/// Maximum total size of the ceremony transcripts in bytes. The oldest is deleted first. One with
/// 255 recipients has about 40 KiB. Proofs, seals and cancellations each have a quarter as much.
const KEPT_BYTES_MAX: usize = 256 * 1024;
/// Nodes that the same shares unseal within this time, in milliseconds, were unsealed together.
const TOGETHER_MS: u64 = 60_000;
/// How long writing a transcript after an unsealing may wait for the cluster.
const WRITE_WAIT: Duration = Duration::from_secs(2);
/// Attempts to write it: all nodes do so at the same time, and the first one suffices.
const WRITE_ATTEMPTS: usize = 4;

/// Describes an unsealing, as [`Completed::ceremony`].
pub const UNSEAL: &str = r#"{"kind":"unseal"}"#;

/// The start of [`Completed::ceremony`] for what one person can do.
const WITHOUT_QUORUM: [&str; 3] = [PROOF, r#"{"kind":"seal""#, r#"{"kind":"cancel""#];
const PROOF: &str = r#"{"kind":"proof""#;
/// Stands for the key in a proof of custody that was a share's use.
pub(crate) const IN_CEREMONY: &str = "ceremony";

/// A key holder who took part in a ceremony.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Participant {
    /// The number of the share.
    pub share: u8,
    /// The node that the holder used and the time in milliseconds since the Unix epoch, if known.
    pub given: Option<(NodeId, u64)>,
    /// The share's set, until the transcript is written.
    #[serde(skip)]
    pub set: Option<SetId>,
    /// The custody key of a share that was presented, until the transcript is written.
    #[serde(skip)]
    pub custody_key: Option<[u8; 32]>,
}

/// A completed ceremony.
#[derive(Clone)]
pub struct Completed {
    /// What the holders agreed to, as a JSON object.
    pub ceremony: String,
    /// What came of it, as a JSON object without secrets.
    pub result: String,
    /// Number of holders who had to take part.
    pub required: u8,
    /// Those who did.
    pub participants: Vec<Participant>,
}

/// The transcript of a ceremony. Stored: do not change the fields.
#[derive(Clone, Serialize, Deserialize)]
pub struct Transcript {
    /// Counts the transcripts of the cluster, from 1.
    pub number: u64,
    /// When it was completed, milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// See [`Completed`].
    pub ceremony: String,
    /// See [`Completed`]. Its member `names` has those of the participants, by number of the share.
    pub result: String,
    /// See [`Completed`].
    pub required: u8,
    /// See [`Completed`].
    pub participants: Vec<Participant>,
    /// Fingerprints of the share sets that opened the cluster before.
    pub before: Vec<[u8; 16]>,
    /// Fingerprints of those that open it afterwards.
    pub after: Vec<[u8; 16]>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Transcripts {
    last: u64,
    kept: Vec<Transcript>,
}

impl Stored for Transcripts {
    const VERSION: u8 = 1;
}

fn record() -> Name {
    ceremonies().with("transcripts")
}

fn fingerprints(config: &SealConfig) -> Vec<[u8; 16]> {
    config.seals().map(|seal| seal.shares.fingerprint()).collect()
}

impl Transcripts {
    fn load(txn: &mut Txn) -> Result<Self, TxnError> {
        let stored = txn.load::<Self>(&record())?;
        Ok(stored.map_or_else(Self::default, |stored| (*stored).clone()))
    }

    fn add(&mut self, transcript: Transcript) {
        let class = |one: &Transcript| {
            WITHOUT_QUORUM
                .iter()
                .find(|start| one.ceremony.starts_with(**start))
                // A holder's cancellations must not displace those of operators.
                .map(|start| (start, one.participants.is_empty()))
        };
        let own = class(&transcript);
        let bytes_max = own.map_or(KEPT_BYTES_MAX, |_| KEPT_BYTES_MAX / 4);
        let (mut count, mut bytes) = (0, 0);
        self.kept.push(transcript);
        self.kept.reverse();
        self.kept.retain(|one| {
            if class(one) != own {
                return true;
            }
            count += 1;
            bytes += one.ceremony.len() + one.result.len();
            count <= KEPT_MAX && bytes <= bytes_max
        });
        self.kept.reverse();
    }
}

impl Txn {
    /// The transcripts that are kept, oldest first.
    pub fn transcripts(&mut self) -> Result<Vec<Transcript>, TxnError> {
        Ok(Transcripts::load(self)?.kept)
    }

    /// Writes the transcript of an unsealing, unless another node has done so.
    fn record_unsealing(&mut self, used: &Used) -> Result<(), TxnError> {
        let numbers = |participants: &[Participant]| -> BTreeSet<u8> {
            participants.iter().map(|one| one.share).collect()
        };
        let all = Transcripts::load(self)?;
        let since_ms = self.wall_ms.saturating_sub(TOGETHER_MS);
        let last = all.kept.iter().rfind(|one| !one.ceremony.starts_with(PROOF));
        let is_known = last.is_some_and(|last| {
            last.ceremony == UNSEAL
                && last.time_ms >= since_ms
                && numbers(&last.participants) == numbers(&used.participants)
        });
        if is_known {
            return Ok(());
        }
        self.key_admin().record_ceremony(Completed {
            ceremony: UNSEAL.to_owned(),
            result: "{}".to_owned(),
            required: used.required,
            participants: used.participants.clone(),
        })
    }
}

impl KeyAdmin<'_> {
    /// Writes the transcript of a ceremony whose task this transaction has done.
    pub fn record_ceremony(&mut self, done: Completed) -> Result<(), TxnError> {
        let mut all = Transcripts::load(self)?;
        all.last += 1;
        let before = SealConfig::of(&*self.view)?;
        let before = before.as_ref().map(fingerprints).unwrap_or_default();
        let after = self.written_seal_config().map(|(config, _)| fingerprints(&config));
        let mut result: serde_json::Value = serde_json::from_str(&done.result)
            .map_err(|_| TxnError::Invariant("a result is not JSON"))?;
        let custody = self.custody()?;
        for one in &done.participants {
            self.note_proof(one, IN_CEREMONY)?;
            let known = one.set.and_then(|set| custody.of(set, one.share));
            if let Some((holder, _)) = known.and_then(|known| known.holder.as_ref()) {
                result["names"][one.share.to_string()] = holder.name.as_str().into();
            }
        }
        // The cluster's clock stands still without a quorum, and a recovery is recorded only after the next unsealing.
        let given = done.participants.iter().filter_map(|one| one.given);
        let time_ms = given.map(|(_, time_ms)| time_ms).max();
        all.add(Transcript {
            number: all.last,
            time_ms: time_ms.unwrap_or(self.wall_ms),
            ceremony: done.ceremony,
            result: result.to_string(),
            required: done.required,
            participants: done.participants,
            after: after.unwrap_or_else(|| before.clone()),
            before,
        });
        self.store(&record(), &all)
    }
}

/// The shares that unsealed a node.
pub(crate) struct Used {
    pub(crate) set: SetId,
    pub(crate) required: u8,
    pub(crate) participants: Vec<Participant>,
}

impl Barrier {
    /// Writes the transcript of a ceremony that needed no transaction: now, or when this node is unsealed.
    pub async fn record_completed(&self, done: Completed) {
        *self.unrecorded.lock() = Some(done);
        if !self.is_sealed() {
            Box::pin(self.write_transcripts(None)).await;
        }
    }

    /// Writes what follows from the unsealing of this node: former shares may be retired, and there are transcripts. If it
    /// fails, both share sets stay valid, and the unsealing has no transcript.
    pub(crate) async fn write_transcripts(&self, used: Option<&Used>) {
        for _ in 0..WRITE_ATTEMPTS {
            let begun = self.begin(Freshness::Linearizable, WRITE_WAIT).await;
            let Ok(mut txn) = begun else { return };
            let unrecorded = self.unrecorded.lock().clone();
            if write(&mut txn, unrecorded, used).is_err() {
                return;
            }
            if self.commit(txn, WRITE_WAIT).await != Err(CommitError::Conflict) {
                self.unrecorded.lock().take();
                return;
            }
        }
    }
}

fn write(txn: &mut Txn, done: Option<Completed>, used: Option<&Used>) -> Result<(), TxnError> {
    if let Some(done) = done {
        txn.key_admin().record_ceremony(done)?;
    }
    if let Some(used) = used {
        activate_used_set(txn, used.set)?;
        txn.record_unsealing(used)?;
        txn.key_admin().lift_manual_seal()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_transcripts_make_room() {
        let transcript = |number, length| Transcript {
            number,
            time_ms: 0,
            ceremony: "x".repeat(length),
            result: String::new(),
            required: 0,
            participants: Vec::new(),
            before: Vec::new(),
            after: Vec::new(),
        };
        let mut all = Transcripts::default();
        for number in 1..=150 {
            all.add(transcript(number, 10));
        }
        assert_eq!((all.kept.len(), all.kept[0].number), (KEPT_MAX, 51));
        for number in 200..500 {
            let ceremony = PROOF.to_owned();
            all.add(Transcript { ceremony, ..transcript(number, 0) });
        }
        assert_eq!((all.kept.len(), all.kept[0].number), (2 * KEPT_MAX, 51));
        all.kept.truncate(KEPT_MAX);
        all.add(transcript(151, KEPT_BYTES_MAX - 20));
        let numbers: Vec<u64> = all.kept.iter().map(|one| one.number).collect();
        assert_eq!(numbers, [149, 150, 151]);
    }
}
