//! Actions of key holders: unseal the cluster, create a root token, replace the shares.

use crate::holders::relay::CeremonyHost;
use crate::holders::{custody, requests, webhook};
use crate::progress::pending;
use crate::unseal::{self, refused_share};
use crate::{generate_root, proposals, rekey};
use holdfast_barrier::{Ceremony, CeremonyError, CeremonyKind, Contribution, Freshness, Txn};
use holdfast_contract::{CeremonyAction, Fields, Refusal, Reply, mounts};
use holdfast_core::Core;
use holdfast_core::request::Request;
use holdfast_core::transactions::DEADLINE;
use holdfast_recipients::EncryptError;
use holdfast_types::NamespaceId;
use std::net::IpAddr;

/// Runs an action. The caller has checked the route's guard. Where that is open, a share authorises the action.
pub async fn act_in_ceremony(
    host: &dyn CeremonyHost,
    action: CeremonyAction,
    fields: &Fields,
    request: &Request,
) -> Result<Reply, Refusal> {
    let (core, from) = (host.core(), request.client.ip());
    let nonce = || fields.text("nonce").unwrap_or_default();
    let withdraws = || fields.boolean("withdraw") == Some(true);
    match action {
        CeremonyAction::Pending => pending(host).await.map(Reply::bare),
        CeremonyAction::Challenge => requests::challenge(core),
        CeremonyAction::HolderRequest => Box::pin(requests::answer(host, fields, request)).await,
        CeremonyAction::Prove => Box::pin(custody::prove(core, fields, request)).await,
        CeremonyAction::TestWebhook => Box::pin(webhook::test(host)).await,
        CeremonyAction::Unseal => unseal::unseal(core, fields, from).await,
        CeremonyAction::RootStatus => generate_root::root_status(core),
        CeremonyAction::RootStart => generate_root::start_root(core, fields, request).await,
        CeremonyAction::RootCancel => {
            proposals::cancel(core, CeremonyKind::GenerateRoot, fields, request).await
        }
        CeremonyAction::RootUpdate if withdraws() => {
            proposals::withdraw(core, CeremonyKind::GenerateRoot, fields).await
        }
        CeremonyAction::RootUpdate => generate_root::update_root(core, nonce(), fields, from).await,
        CeremonyAction::RekeyStatus => rekey::rekey_status(core),
        CeremonyAction::RekeyStart => rekey::start_rekey(core, fields, request).await,
        CeremonyAction::RekeyCancel => {
            proposals::cancel(core, CeremonyKind::Rekey, fields, request).await
        }
        CeremonyAction::RekeyUpdate if withdraws() => {
            proposals::withdraw(core, CeremonyKind::Rekey, fields).await
        }
        CeremonyAction::RekeyUpdate => rekey::update_rekey(core, nonce(), fields, from).await,
        CeremonyAction::VerifyStatus => rekey::verify_status(core),
        CeremonyAction::VerifyRestart => rekey::restart_verify(core, fields, request).await,
        CeremonyAction::VerifyUpdate => rekey::update_verify(core, fields).await,
    }
}

/// Whether the request that starts a ceremony contains the first share. Fails if the share is not valid, because
/// the ceremony must not start then: its one-time password would be lost with the response.
pub(crate) fn has_first_share(core: &Core, fields: &Fields) -> Result<bool, Refusal> {
    let share = fields.text("key").unwrap_or_default();
    if share.is_empty() {
        return Ok(false);
    }
    core.barrier.check_share(share).map(|()| true).map_err(|why| refused_share(core, why))
}

/// Adds the share in `key` to the ceremony with this nonce, or to any if it is empty.
pub(crate) async fn contribute(
    core: &Core,
    kind: CeremonyKind,
    nonce: &str,
    fields: &Fields,
    from: Option<IpAddr>,
) -> Result<Contribution, Refusal> {
    let share = fields.text("key").ok_or_else(|| Refusal::field("key", "is required"))?;
    let contributed = core.barrier.contribute(kind, nonce, share, from).await;
    contributed.map_err(|why| not_contributed(core, why))
}

pub(crate) fn not_contributed(core: &Core, why: CeremonyError) -> Refusal {
    match why {
        CeremonyError::Share(why) => refused_share(core, why),
        CeremonyError::Begin(why) => core.not_begun(why, Freshness::Stale),
        CeremonyError::Txn(why) => why.into(),
        CeremonyError::None | CeremonyError::Nonce | CeremonyError::Ambiguous => {
            Refusal::Invalid(why.to_string())
        }
    }
}

/// Fails if a ceremony has ended. Nodes forget its shares then, so what they know of it may only be told if this succeeds
/// afterwards.
pub(crate) async fn check_open(core: &Core, ceremony: &Ceremony) -> Result<(), Refusal> {
    let mut txn = core.begin(Freshness::Linearizable, DEADLINE).await?;
    if ceremony.is_open(&mut txn)? {
        return Ok(());
    }
    Err(ended())
}

pub(crate) async fn commit_ceremony(
    core: &Core,
    mut work: impl FnMut(&mut Txn) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| work(txn)).await
}

pub(crate) fn cannot_encrypt(field: &str, why: EncryptError) -> Refusal {
    Refusal::field(field, &why.to_string())
}

pub(crate) fn ended() -> Refusal {
    let text = "it has ended meanwhile: it was cancelled, or completed with the share of another holder, who got the result";
    Refusal::Invalid(text.to_owned())
}
