//! A node's part in a rotation of the cluster CA: it changes its files, and then confirms the step.
//!
//! It acts only on a linearizable read. After a crash, its own state can be older than a step that it has confirmed.

use super::authority;
use super::rotation::{CaRotation, StepReport};
use holdfast_barrier::{Freshness, Txn};
use holdfast_contract::{Refusal, mounts};
use holdfast_core::Core;
use holdfast_core::transactions::DEADLINE;
use holdfast_transport::QuicTransport;
use holdfast_types::NamespaceId;
use holdfast_wire::CaPhase;

/// A node's certificate and the CAs that it trusts. A change is durable and in use when its method returns. Each CA is the
/// first certificate of a PEM text, and errors are for operators.
pub trait NodeTrust: Send {
    /// Whether the node trusts this CA.
    fn trusts(&self, ca_pem: &str) -> bool;
    /// Whether this CA has issued its certificate.
    fn is_issued_by(&self, ca_pem: &str) -> bool;
    /// Adds or removes a CA.
    fn set_trusted(&mut self, ca_pem: &str, is_trusted: bool) -> Result<(), String>;
    /// Replaces key and certificate with those of the stored CA.
    fn renew(&mut self) -> Result<(), String>;
}

/// The rotation, if it waits for this node, or an operator has stored another CA that the node trusts.
fn due(mut txn: Txn, node: u64, files: &dyn NodeTrust) -> Result<Option<CaRotation>, Refusal> {
    if txn.has_carried()? {
        return Ok(None);
    }
    let (rotation, Some(issuer)) = (CaRotation::load(&mut txn)?, authority::find(&mut txn)?) else {
        return Ok(None);
    };
    let pem = &issuer.cert_pem;
    Ok((rotation.waits_for(node) || files.trusts(pem) && !files.is_issued_by(pem))
        .then_some(rotation))
}

async fn change_files(
    rotation: &CaRotation,
    node: u64,
    files: &mut dyn NodeTrust,
) -> Result<(), String> {
    let other = rotation.other.as_ref().filter(|_| rotation.waits_for(node));
    match (rotation.phase, other) {
        (CaPhase::Prepared, Some(new)) => files.set_trusted(&new.cert_pem, true),
        (CaPhase::Finished | CaPhase::RolledBack, Some(retired)) => {
            files.set_trusted(&retired.cert_pem, false)?;
            tokio::time::sleep(QuicTransport::DISTRUST_DELAY).await;
            Ok(())
        }
        _ => files.renew(),
    }
}

pub async fn follow(core: &Core, files: &mut dyn NodeTrust) -> Result<(), Refusal> {
    let node = core.barrier.replica().status().node.0;
    if core.barrier.is_sealed() || due(core.begin_local()?, node, files)?.is_none() {
        return Ok(());
    }
    let Some(rotation) = due(core.begin(Freshness::Linearizable, DEADLINE).await?, node, files)?
    else {
        return Ok(());
    };
    let changed = change_files(&rotation, node, files).await;
    let report =
        changed.as_ref().err().map_or(StepReport::Confirmed, |why| StepReport::Pending(why));
    core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
        let mut current = CaRotation::load(txn)?;
        if current.step == rotation.step
            && current.waits_for(node)
            && current.set_report(node, report)
        {
            current.store(txn)?;
        }
        Ok(())
    })
    .await?;
    changed.map_err(Refusal::Unavailable)
}
