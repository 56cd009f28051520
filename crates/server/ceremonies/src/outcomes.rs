//! How the latest ceremonies have ended.

use crate::transcripts::describe;
use holdfast_barrier::{Ceremony, CeremonyKind, Transcript, Txn, TxnError};
use holdfast_types::{Date, rfc3339};
use serde_json::{Value as Json, json};
use std::cmp::Reverse;

/// Maximum number of outcomes of ceremonies that key holders see. Proposals that were withdrawn, were superseded or
/// have expired are counted separately, so that one holder cannot displace the others.
const OUTCOMES_MAX: usize = 5;

pub(crate) struct CeremonyOutcome {
    pub(crate) ceremony: Json,
    /// `completed`, `approved` (a rekey that waits for verification), `cancelled`, `superseded`, `reset` or `expired`.
    pub(crate) outcome: String,
    pub(crate) date: Date,
    /// Who ended it: key holders or an operator.
    by: Vec<String>,
    is_mere_proposal: bool,
}

impl CeremonyOutcome {
    /// The latest outcomes, newest first.
    pub(crate) fn latest(txn: &mut Txn) -> Result<Vec<Self>, TxnError> {
        let mut all: Vec<Self> = txn.transcripts()?.iter().rev().filter_map(Self::of).collect();
        for kind in CeremonyKind::ALL {
            let stored = Ceremony::stored(txn, kind)?;
            all.extend(stored.iter().filter(|one| one.expires_ms <= txn.now_ms()).map(|one| {
                Self {
                    ceremony: describe(one),
                    outcome: "expired".to_owned(),
                    date: txn.date(one.expires_ms),
                    by: Vec::new(),
                    is_mere_proposal: true,
                }
            }));
        }
        all.sort_by_key(|one| Reverse(one.date));
        let mut counts = [0; 2];
        all.retain(|one| {
            let count = &mut counts[usize::from(one.is_mere_proposal)];
            *count += 1;
            *count <= OUTCOMES_MAX
        });
        Ok(all)
    }

    /// The outcome in a transcript; `None` for one without an ID, such as that of an unseal or a proof.
    fn of(transcript: &Transcript) -> Option<Self> {
        let described: Json = serde_json::from_str(&transcript.ceremony).ok()?;
        let result: Json = serde_json::from_str(&transcript.result).ok()?;
        let (ceremony, outcome) = match described.get("cancelled") {
            Some(ceremony) => (ceremony, result["outcome"].as_str().unwrap_or("cancelled")),
            None if described["verify"] == true => (&described, "approved"),
            None => (&described, "completed"),
        };
        let holders = transcript.participants.iter().map(|one| {
            result["names"][one.share.to_string()]
                .as_str()
                .map_or_else(|| format!("share {}", one.share), str::to_owned)
        });
        let operator = result["by"].as_str().map(|name| format!("the operator {name}"));
        ceremony.get("id").map(|_| Self {
            is_mere_proposal: described["kind"] == "cancel"
                && ceremony["kind"] != "verify-shares"
                && operator.is_none(),
            ceremony: ceremony.clone(),
            outcome: outcome.to_owned(),
            date: Date::from_unix_ms(transcript.time_ms),
            by: holders.chain(operator).collect(),
        })
    }

    pub(crate) fn shown(&self, with_names: bool) -> Json {
        json!({
            "kind": self.ceremony["kind"], "id": self.ceremony["id"], "outcome": self.outcome,
            "time": rfc3339(self.date), "by": with_names.then_some(&self.by),
        })
    }
}
