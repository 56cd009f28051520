//! The role that operators intend for each node. The leader reconciles the membership with it.

use holdfast_barrier::{CommitError, Freshness, HmacPurpose, Name, Stored, Txn, TxnError};
use holdfast_contract::Refusal;
use holdfast_core::Core;
use holdfast_core::transactions::DEADLINE;
use holdfast_types::limits::TXN_ATTEMPTS_MAX;
use holdfast_types::{Class, NamespaceId, TxnId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a node is meant to be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// Whether the node stays a non-voter.
    pub(crate) standby: bool,
    /// A node that is removed when this one has taken its place.
    pub(crate) replaces: Option<u64>,
}

/// The plans by node id. Nodes without one get a vote when they have caught up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plans(pub(crate) BTreeMap<u64, Plan>);

impl Stored for Plans {
    const VERSION: u8 = 1;
}

impl Plans {
    pub(crate) fn of(&self, node: u64) -> Plan {
        self.0.get(&node).copied().unwrap_or_default()
    }

    /// Autopilot does not promote these nodes, unless an operator has invited or promoted them as voters.
    pub(crate) fn keep_without_vote(&mut self, nodes: &[u64]) {
        for node in nodes {
            self.0.entry(*node).or_insert(Plan { standby: true, replaces: None });
        }
    }

    pub(crate) fn set(&mut self, node: u64, plan: Plan) {
        self.0.insert(node, plan);
    }
}

/// The name depends on the last restored snapshot: plans in it are for the members of that time.
fn name(txn: &Txn) -> Name {
    let hash = txn.hmac(HmacPurpose::MEMBER_PLANS, &[]);
    let mut era = [0; 16];
    era.copy_from_slice(&hash[..16]);
    Name::new(NamespaceId::ROOT, Class::Config).with("plans of nodes").with(TxnId(era).to_string())
}

pub(crate) fn load(txn: &mut Txn) -> Result<Plans, TxnError> {
    let stored = txn.load::<Plans>(&name(txn))?;
    Ok(stored.map_or_else(Plans::default, |stored| (*stored).clone()))
}

pub(crate) fn store(txn: &mut Txn, plans: &Plans) -> Result<(), TxnError> {
    txn.store(&name(txn), plans)
}

/// Changes the plans in a transaction of its own.
pub(crate) async fn change_plans(core: &Core, change: impl Fn(&mut Plans)) -> Result<(), Refusal> {
    for _ in 0..TXN_ATTEMPTS_MAX {
        let mut txn = core.begin(Freshness::Linearizable, DEADLINE).await?;
        let before = load(&mut txn)?;
        let mut plans = before.clone();
        change(&mut plans);
        if plans == before {
            return Ok(());
        }
        store(&mut txn, &plans)?;
        match core.barrier.commit(txn, DEADLINE).await {
            Ok(_) => return Ok(()),
            Err(CommitError::Conflict) => {}
            Err(why) => return Err(why.into()),
        }
    }
    Err(CommitError::Conflict.into())
}
