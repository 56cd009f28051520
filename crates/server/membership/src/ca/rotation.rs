//! Rotation of the cluster CA.
//!
//! ```text
//! prepared ──switch──▶ switched ──finish──▶ finished
//!    │                    │
//!    └─▶ rolled back ◀── rolling back
//! ```
//! Invariant: every member trusts the issuer of every member's certificate. A step that could break it waits until all have
//! confirmed the one before from their own directories (`follower.rs`). The record is encrypted, so a host without keys can
//! neither add a CA nor confirm for a member.

use super::authority::{self, Authority};
use super::cross_certificates;
use crate::invitations;
use crate::own_state::OwnState;
use holdfast_backup::schedule;
use holdfast_barrier::{Name, RestoreId, Stored, Txn, TxnError};
use holdfast_contract::{Fields, Refusal, Reply, mounts};
use holdfast_core::{Core, restore_gate};
use holdfast_machine::ReplicaStatus;
use holdfast_readiness::health::SILENT_MS;
use holdfast_transport::ClusterAuthority;
use holdfast_types::{Class, NamespaceId};
use holdfast_wire::{CaPhase, CaRotationStatus};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

const UNCONFIRMED: &str = "it has not confirmed yet";

/// How far a member is with the current step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StepReport<'a> {
    Confirmed,
    /// With the reason, as a text for operators.
    Pending(&'a str),
}

/// The state of the last rotation. It has no `Debug`, because it contains a private key.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct CaRotation {
    pub(crate) phase: CaPhase,
    /// Counts the steps of all rotations.
    pub(crate) step: u64,
    /// The CA that does not issue certificates. Its key is erased when it is retired.
    pub(crate) other: Option<Authority>,
    /// The cross-certificates that follow the certificates of `other`.
    other_chain: Vec<String>,
    /// The stored form of each member's [`StepReport`]. Use [`Self::report`] and [`Self::set_report`].
    reports: BTreeMap<u64, String>,
    is_cross_signed: bool,
    /// Whether finishing ends the exposure of the CA by a restore, because no revived shares open the new key.
    ends_exposure: bool,
    /// The restore after which this was stored. The record in a snapshot describes other nodes, or an earlier time.
    after_restore: RestoreId,
}

impl Stored for CaRotation {
    const VERSION: u8 = 1;
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("rotation of the CA")
}

fn refuse<T>(text: &str) -> Result<T, Refusal> {
    Err(Refusal::Invalid(text.to_owned()))
}

/// Fails while a rotation is unsafe. A new key must not be stored where the shares that are being replaced still open it.
pub fn check_may_rotate(txn: &mut Txn) -> Result<(), Refusal> {
    restore_gate::check(txn)?;
    if txn.trusted_seal_config()?.next.is_some() {
        return refuse(
            "two sets of key shares are valid, so the previous one would open the new key; first verify all new shares (holdfast operator rekey --verify), or cancel that rekey",
        );
    }
    Ok(())
}

/// Fails during a rotation, because a node that joins would trust only one of the two CAs.
pub(crate) fn check_idle(txn: &mut Txn) -> Result<(), Refusal> {
    if CaRotation::load(txn)?.is_active() {
        let text = "the cluster CA is being rotated; finish that or roll it back first: holdfast operator rotate-ca status";
        return Err(Refusal::Unavailable(text.to_owned()));
    }
    Ok(())
}

impl CaRotation {
    pub fn load(txn: &mut Txn) -> Result<Self, TxnError> {
        let stored =
            txn.load::<Self>(&name())?.filter(|stored| stored.after_restore == txn.restore_id());
        Ok(stored.map(Arc::unwrap_or_clone).unwrap_or_default())
    }

    pub(crate) fn store(&mut self, txn: &mut Txn) -> Result<(), TxnError> {
        self.after_restore = txn.restore_id();
        txn.store(&name(), self)
    }

    /// Stores the rotation again after a restore, which may have exposed the new key too.
    pub(crate) fn put_back(mut self, txn: &mut Txn) -> Result<(), TxnError> {
        self.ends_exposure = false;
        self.store(txn)
    }

    /// Continues the rotation in a restored snapshot, if it is between two CAs that this node trusts. This is for restores
    /// that carry nothing, as when the `before-restore` file completes an interrupted one.
    pub(crate) fn resume_restored(
        txn: &mut Txn,
        is_trusted: impl Fn(&Authority) -> bool,
    ) -> Result<(), TxnError> {
        if let Some(stored) = txn.load::<Self>(&name())?
            && stored.is_active()
            && stored.after_restore != txn.restore_id()
            && stored.other.as_ref().is_some_and(&is_trusted)
            && authority::find(txn)?.as_deref().is_some_and(&is_trusted)
        {
            Self { reports: BTreeMap::new(), ..Arc::unwrap_or_clone(stored) }.put_back(txn)?;
        }
        Ok(())
    }

    pub const fn is_active(&self) -> bool {
        matches!(self.phase, CaPhase::Prepared | CaPhase::Switched | CaPhase::RollingBack)
    }

    /// The nodes that have not confirmed the current step. Some may have been removed since.
    pub fn unconfirmed(&self) -> Vec<u64> {
        self.reports.keys().copied().filter(|id| self.waits_for(*id)).collect()
    }

    /// Whether the current step waits for a node. One that joins after the last step has only the surviving CA.
    pub(crate) fn waits_for(&self, node: u64) -> bool {
        self.report(node).map_or(self.is_active(), |report| report != StepReport::Confirmed)
    }

    /// A member's report; `None` for a node that has joined since the step began, and has not reported.
    fn report(&self, node: u64) -> Option<StepReport<'_>> {
        self.reports.get(&node).map(|stored| match stored.as_str() {
            "" => StepReport::Confirmed,
            why => StepReport::Pending(why),
        })
    }

    /// Returns whether the member's report has changed.
    pub(super) fn set_report(&mut self, node: u64, report: StepReport<'_>) -> bool {
        let stored = match report {
            StepReport::Confirmed => "",
            // An error without a text must not confirm the step.
            StepReport::Pending("") => UNCONFIRMED,
            StepReport::Pending(why) => why,
        };
        self.reports.insert(node, stored.to_owned()).is_none_or(|before| before != stored)
    }

    fn waiting(&self, status: &ReplicaStatus) -> BTreeMap<u64, String> {
        let waiting = status.members.iter().filter(|one| self.waits_for(one.id.0));
        waiting
            .map(|one| {
                let why = if one.quarantined {
                    "it is quarantined; remove it"
                } else if one.id != status.node
                    && one.last_contact_ms.is_none_or(|ms| ms >= SILENT_MS)
                {
                    "it does not answer; start it or remove it"
                } else if one.sealed == Some(true) {
                    "it is sealed; unseal it"
                } else if let Some(StepReport::Pending(why)) = self.report(one.id.0) {
                    why
                } else {
                    UNCONFIRMED
                };
                (one.id.0, why.to_owned())
            })
            .collect()
    }

    fn check_confirmed(&self, status: &ReplicaStatus) -> Result<(), Refusal> {
        let waiting: Vec<_> =
            self.waiting(status).iter().map(|(id, why)| format!("node {id} ({why})")).collect();
        if waiting.is_empty() {
            return Ok(());
        }
        refuse(&format!("the previous step waits for {}", waiting.join(", ")))
    }

    fn prepare(&mut self, txn: &mut Txn, own_state: &OwnState) -> Result<(), Refusal> {
        check_may_rotate(txn)?;
        // The rotation could only be rolled back, and would block joins until then. Other members report it themselves.
        if own_state.settings.get().is_some_and(|own| own.has_manual_certificate) {
            return refuse(
                "this node does not renew its own certificate; set peer.certificate_lifetime on all nodes, or follow \"Rotating your own CA\" in docs/operations/tls.md",
            );
        }
        self.ends_exposure = txn.note_rotation()?;
        let old = issuer(txn)?;
        let new = if let Some(generate) = own_state.ca_generator {
            let mut seed = [0; 32];
            txn.fill_random(&mut seed);
            generate(seed)
        } else {
            let made = ClusterAuthority::generate_at(&old.cluster, authority::date(txn)?)
                .map_err(authority::refused)?;
            Authority {
                cert_pem: made.cert_pem().to_owned(),
                key_pem: made.key_pem().to_string(),
                ..(*old).clone()
            }
        };
        self.other_chain = cross_certificates::chain_of_successor(txn, &old, &new)?;
        (self.other, self.is_cross_signed) = (Some(new), !self.other_chain.is_empty());
        Ok(())
    }

    /// Makes the other CA the issuer.
    fn swap(&mut self, txn: &mut Txn) -> Result<(), Refusal> {
        let next = self.other.replace(Arc::unwrap_or_clone(issuer(txn)?));
        authority::replace(
            txn,
            Some(&next.ok_or(Refusal::Internal("rotation without a second CA"))?),
        )?;
        Ok(cross_certificates::swap_chain(txn, &mut self.other_chain)?)
    }

    /// The phase that an action leads to. One that was done already changes nothing.
    fn advance(
        &mut self,
        txn: &mut Txn,
        status: &ReplicaStatus,
        own_state: &OwnState,
        fields: &Fields,
    ) -> Result<CaPhase, Refusal> {
        use CaPhase::{Finished, Prepared, RolledBack, RollingBack, Switched};
        Ok(match (fields.text("step").unwrap_or_default(), self.phase) {
            ("prepare", Prepared)
            | ("switch", Switched)
            | ("finish", Finished)
            | ("rollback", RolledBack) => self.phase,
            ("prepare", _) if !self.is_active() => {
                self.check_confirmed(status)?;
                self.prepare(txn, own_state)?;
                Prepared
            }
            ("switch", Prepared | RollingBack) => {
                if self.phase == Prepared {
                    self.check_confirmed(status)?;
                }
                if !self.is_cross_signed && fields.boolean("clients_updated") != Some(true) {
                    return refuse(
                        "the old CA cannot cross-sign, so clients that lack the new one would fail; give them a node's ca.pem, and then pass --clients-updated (clients_updated=true)",
                    );
                }
                self.swap(txn)?;
                check_issuer_is_valid(txn)?;
                Switched
            }
            ("finish", Switched) => {
                self.check_confirmed(status)?;
                check_issuer_is_valid(txn)?;
                invitations::void_all(txn)?;
                schedule::run_all(txn)?;
                txn.change_key_history(|history| history.exposes_ca &= !self.ends_exposure)?;
                Finished
            }
            ("rollback", Switched) => {
                self.swap(txn)?;
                RollingBack
            }
            ("rollback", RollingBack) if !self.waiting(status).is_empty() => RollingBack,
            ("rollback", Prepared | RollingBack) => RolledBack,
            ("prepare" | "switch" | "finish" | "rollback", phase) => {
                return refuse(&format!(
                    "this step is not possible in the phase {}; the order is prepare, switch, finish, and a rollback is possible before finish",
                    json!(phase)
                ));
            }
            _ => {
                return Err(Refusal::field("step", "must be prepare, switch, finish or rollback"));
            }
        })
    }

    fn enter(&mut self, phase: CaPhase, status: &ReplicaStatus) {
        if phase != self.phase {
            (self.phase, self.step) = (phase, self.step + 1);
            self.reports =
                status.members.iter().map(|one| (one.id.0, UNCONFIRMED.to_owned())).collect();
        }
        if !self.is_active()
            && let Some(retired) = &mut self.other
        {
            retired.key_pem = String::new();
        }
    }
}

fn issuer(txn: &mut Txn) -> Result<Arc<Authority>, Refusal> {
    let text = "this cluster does not have the key of its CA; follow \"Rotating your own CA\" in docs/operations/tls.md";
    authority::load(txn)?.map_or_else(|| refuse(text), Ok)
}

/// An earlier release dated a new CA by the clock of one node.
fn check_issuer_is_valid(txn: &mut Txn) -> Result<(), Refusal> {
    if ClusterAuthority::is_valid_at(&issuer(txn)?.cert_pem, authority::date(txn)?) {
        return Ok(());
    }
    refuse(
        "the new CA is not valid at the cluster's date, so clients would refuse the cluster; roll back, and prepare again",
    )
}

/// `sys/rotate/ca`.
pub(crate) async fn act(
    core: &Core,
    own_state: &OwnState,
    fields: &Fields,
) -> Result<Reply, Refusal> {
    let mut shown = None;
    core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
        // The members are current after a linearizable read.
        let (mut rotation, status) = (CaRotation::load(txn)?, core.barrier.replica().status());
        issuer(txn)?;
        if fields.has("step") {
            let phase = rotation.advance(txn, &status, own_state, fields)?;
            rotation.enter(phase, &status);
            if phase == CaPhase::Finished && fields.boolean("clients_updated") == Some(true) {
                cross_certificates::swap_chain(txn, &mut Vec::new())?;
                rotation.is_cross_signed = false;
            }
            rotation.store(txn)?;
        }
        let other = rotation.other.as_ref().filter(|_| rotation.is_active());
        shown = Some(CaRotationStatus {
            phase: rotation.phase,
            waiting_for: rotation.waiting(&status),
            ca_pem: std::iter::once(&*issuer(txn)?)
                .chain(other)
                .flat_map(|ca| [ca.cert_pem.trim(), "\n"])
                .collect(),
            cross_signed: rotation.is_cross_signed,
        });
        Ok(())
    })
    .await?;
    Ok(Reply::json(json!(shown)))
}
