//! Control groups: who must approve a request before it is carried out.
//!
//! ```text
//! control_group = {
//!   ttl = "4h"
//!   factor "leads" {
//!     controlled_capabilities = ["update"]
//!     identity {
//!       group_names = ["managers", "leads"]
//!       approvals = 2
//!     }
//!   }
//! }
//! ```

use super::capability::{Capability, CapabilitySet};
use super::grammar::{At, PolicyError, unknown};
use holdfast_contract::{Identity, normal_name};
use holdfast_hcl::{Member, Node};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Maximum number of factors per control group.
const FACTORS_MAX: usize = 32;

/// A number of approvals by members of some groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Factor {
    /// The factor's name.
    pub name: String,
    /// Names of groups, normalised.
    pub group_names: Vec<String>,
    /// Ids of groups.
    pub group_ids: Vec<String>,
    /// Number of approvals.
    pub approvals: u64,
}

impl Factor {
    /// Whether an identity is in one of the groups.
    #[must_use]
    pub fn admits(&self, identity: &Identity) -> bool {
        identity.groups.iter().any(|group| {
            self.group_ids.contains(&group.id)
                || self.group_names.contains(&normal_name(&group.name))
        })
    }
}

/// The approvals that a request needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlGroup {
    /// All of these; empty if the request needs no approval.
    pub factors: Vec<Factor>,
    /// How long the request waits for them, if a rule says so.
    pub ttl: Option<Duration>,
}

/// The control group of a rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Control {
    /// Factors with the capabilities for which they apply; an empty set stands for all.
    pub(super) factors: Vec<(CapabilitySet, Factor)>,
    pub(super) ttl: Option<Duration>,
}

impl Control {
    /// Adds that of another rule. All factors are needed, and the shorter time applies.
    pub(super) fn merge(&mut self, other: &Self) {
        for factor in &other.factors {
            if !self.factors.contains(factor) {
                self.factors.push(factor.clone());
            }
        }
        self.ttl = match (self.ttl, other.ttl) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
    }

    /// What a request needs that uses these capabilities.
    pub(crate) fn of(&self, used: &[Capability]) -> ControlGroup {
        let applies = |set: CapabilitySet| {
            set == CapabilitySet::default() || used.iter().any(|capability| set.has(*capability))
        };
        let factors = self.factors.iter().filter(|(set, _)| applies(*set));
        ControlGroup { factors: factors.map(|(_, factor)| factor.clone()).collect(), ttl: self.ttl }
    }

    /// Whether a factor applies to `sudo` but not to updates, which are the requests whose handlers ask for `sudo`.
    pub(crate) fn is_for_sudo_only(&self) -> bool {
        let mut sets = self.factors.iter().map(|(set, _)| *set);
        sets.any(|set| set.has(Capability::Sudo) && !set.has(Capability::Update))
    }

    /// Whether all controlled capabilities are among those that the rule grants.
    pub(super) fn fits(&self, granted: CapabilitySet) -> bool {
        self.factors.iter().map(|(set, _)| *set).all(|set| set.union(granted) == granted)
    }
}

/// Parses the value of `control_group`.
pub(super) fn parse(at: At, value: Node) -> Result<Control, PolicyError> {
    let mut control = Control::default();
    for Member { key, value, line } in members(at, value)? {
        match key.as_str() {
            "ttl" => control.ttl = At { line, key: "ttl" }.duration(value)?,
            "factor" => {
                let at = At { line, key: "factor" };
                // In JSON, several blocks are a list.
                let blocks = match value {
                    Node::List(blocks) => blocks,
                    one => vec![one],
                };
                for block in blocks {
                    for block in members(at, block)? {
                        control.factors.push(factor(block)?);
                    }
                }
            }
            _ => return Err(unknown(line, &key)),
        }
    }
    if control.factors.is_empty() || control.factors.len() > FACTORS_MAX {
        return Err(at.wrong("an object with 1 to 32 blocks \"factor\""));
    }
    Ok(control)
}

fn factor(block: Member) -> Result<(CapabilitySet, Factor), PolicyError> {
    let at = At { line: block.line, key: "factor" };
    let mut controlled = CapabilitySet::default();
    let mut factor = Factor { name: block.key, ..Factor::default() };
    for Member { key, value, line } in members(at, block.value)? {
        match key.as_str() {
            "controlled_capabilities" => {
                let key = "controlled_capabilities";
                controlled = At { line, key }.capabilities(value)?;
            }
            "identity" => {
                let key = "identity";
                identity(At { line, key }, value, &mut factor)?;
            }
            _ => return Err(unknown(line, &key)),
        }
    }
    if factor.approvals == 0 || factor.group_names.is_empty() && factor.group_ids.is_empty() {
        let expected =
            "a named block with \"identity\", which has \"group_names\" and \"approvals\"";
        return Err(at.wrong(expected));
    }
    Ok((controlled, factor))
}

fn identity(at: At, value: Node, factor: &mut Factor) -> Result<(), PolicyError> {
    for Member { key, value, line } in members(at, value)? {
        let at = |key| At { line, key };
        match key.as_str() {
            "group_names" => {
                let names = at("group_names").texts(value)?;
                factor.group_names = names.iter().map(|name| normal_name(name)).collect();
            }
            "group_ids" => factor.group_ids = at("group_ids").texts(value)?,
            "approvals" => factor.approvals = at("approvals").count(value)?.unwrap_or(0),
            _ => return Err(unknown(line, &key)),
        }
    }
    Ok(())
}

fn members(at: At, value: Node) -> Result<Vec<Member>, PolicyError> {
    match value {
        Node::Object(members) => Ok(members),
        _ => Err(at.wrong("a block")),
    }
}
