//! Approval of a recovery by key holders.
//!
//! A recovery replaces the voters of the cluster without a majority. So as many key holders as unseal the cluster must
//! agree to the same plan. A valid share proves that somebody is one. Only its index and custody key are kept, and only on this node.

use crate::barrier::Barrier;
use crate::shares::{SetId, ValidShare};
use crate::transcript::Participant;
use crate::unseal::UnsealError;
use std::collections::BTreeMap;

/// How long an approval counts.
const VALID_MS: u64 = 3_600_000;

/// The key holders who have approved a plan.
#[derive(Default)]
pub(crate) struct Approvals {
    plan: String,
    /// By set and index of their shares.
    holders: BTreeMap<(SetId, u8), Participant>,
    /// Time of the first approval, milliseconds since the Unix epoch.
    since_ms: u64,
}

/// How many key holders have approved a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Approved {
    /// Those who have.
    pub count: u8,
    /// Those who must.
    pub required: u8,
}

impl Approved {
    /// Whether the plan may be carried out.
    #[must_use]
    pub const fn is_enough(self) -> bool {
        self.count >= self.required
    }
}

impl Approvals {
    fn are_valid_for(&self, plan: &str, now_ms: u64) -> bool {
        self.plan == plan && now_ms.saturating_sub(self.since_ms) <= VALID_MS
    }

    /// Forgets approvals of another plan, and old ones.
    fn keep_for(&mut self, plan: &str, now_ms: u64) {
        if !self.are_valid_for(plan, now_ms) {
            *self = Self { plan: plan.to_owned(), holders: BTreeMap::new(), since_ms: now_ms };
        }
    }
}

impl Barrier {
    /// How many key holders have approved this plan on this node.
    ///
    /// # Errors
    /// When the cluster is not initialised or the disk fails.
    pub fn recovery_approvals(&self, plan: &str) -> Result<Approved, UnsealError> {
        let config = self.config()?.ok_or(UnsealError::Uninitialized)?;
        let (seal, holders) = config.nearest(&self.recovery_participants(plan));
        Ok(Approved {
            count: u8::try_from(holders.len()).unwrap_or(u8::MAX),
            required: seal.shares.threshold(),
        })
    }

    /// Counts the approval of the key holder with this share.
    pub fn approve_recovery(&self, plan: &str, share: &str) -> Result<Approved, UnsealError> {
        let config = self.config()?.ok_or(UnsealError::Uninitialized)?;
        let share = ValidShare::parse(&config, share)?;
        let mut holder = Participant::from(&share);
        holder.given = Some((self.replica().status().node, self.environment().wall_ms()));
        {
            let mut approvals = self.approvals.lock();
            approvals.keep_for(plan, self.environment().wall_ms());
            approvals.holders.entry(share.id()).or_insert(holder);
        }
        self.recovery_approvals(plan)
    }

    /// The key holders who have approved this plan on this node, of all sets.
    #[must_use]
    pub fn recovery_participants(&self, plan: &str) -> Vec<Participant> {
        let approvals = self.approvals.lock();
        let are_valid = approvals.are_valid_for(plan, self.environment().wall_ms());
        approvals.holders.values().copied().filter(|_| are_valid).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ceremony::{Ceremony, Contribution, NewShares, Task};
    use crate::rekey::create_next_shares;
    use std::sync::Arc;
    use std::time::Duration;

    /// They become active only with the next unsealing, for which there may be no majority any more.
    #[tokio::test]
    async fn new_shares_approve_before_they_are_active() {
        let soon = Duration::from_secs(5);
        let (barrier, _) = Barrier::unsealed_for_test().await;
        let mut txn = barrier.begin_local().unwrap();
        let new = NewShares {
            count: 3,
            threshold: 2,
            recipients: Vec::new(),
            fingerprints: Vec::new(),
            backup: false,
            verify: false,
        };
        let authorised = Contribution {
            ceremony: Arc::new(Ceremony::new(&txn, Task::Rekey(new.clone()))),
            progress: 1,
            threshold: 1,
            participants: Vec::new(),
            authorised_by: None,
        };
        let (shares, _) = create_next_shares(&mut txn.key_admin(), &new, &authorised).unwrap();
        barrier.commit(txn, soon).await.unwrap();
        let approve = |at: usize| barrier.approve_recovery("plan", &shares[at].to_hex());
        let first = Approved { count: 1, required: 2 };
        assert_eq!(approve(0), Ok(first));
        assert!(!approve(0).unwrap().is_enough(), "the same holder again");
        assert!(approve(1).unwrap().is_enough());
    }

    #[test]
    fn approvals_of_another_plan_do_not_count() {
        let mut approvals = Approvals::default();
        approvals.keep_for("a", 1_000);
        approvals.holders.insert(([0; 16], 1), Participant::default());
        approvals.keep_for("a", 1_000 + VALID_MS);
        assert_eq!(approvals.holders.len(), 1);
        approvals.keep_for("b", 1_000 + VALID_MS);
        assert_eq!(approvals.holders.len(), 0);
        approvals.holders.insert(([0; 16], 1), Participant::default());
        approvals.keep_for("b", 1_001 + 2 * VALID_MS);
        assert_eq!(approvals.holders.len(), 0, "too old");
    }
}
