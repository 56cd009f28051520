//! Actions of key holders: unseal the cluster, create a root token, replace the shares.

mod generate_root;
mod pending;
mod rekey;
pub(crate) mod routes;
mod transcripts;
mod unseal;

use crate::core::Core;
use crate::pipeline::PATIENCE;
use holdfast_barrier::{Ceremony, CeremonyError, CeremonyKind, Contribution, Freshness, Txn};
use holdfast_contract::{CeremonyAction, Fields, Refusal, Reply, mounts};
use holdfast_recipients::EncryptError;
use holdfast_types::NamespaceId;
use std::net::IpAddr;

pub(crate) use generate_root::xor;
pub(crate) use transcripts::{new_shares, read as read_transcripts};

impl Core {
    /// Runs an action. The caller has checked the route's guard. Where that is open, a share authorises the action.
    pub(crate) async fn act_in_ceremony(
        &self,
        action: CeremonyAction,
        fields: &Fields,
        from: Option<IpAddr>,
    ) -> Result<Reply, Refusal> {
        match action {
            CeremonyAction::Pending => self.pending(),
            CeremonyAction::Unseal => self.unseal(fields, from).await,
            CeremonyAction::RootStatus => self.root_status(),
            CeremonyAction::RootStart => self.start_root(fields, from).await,
            CeremonyAction::RootCancel => self.cancel_root().await,
            CeremonyAction::RootUpdate => self.update_root(fields, from).await,
            CeremonyAction::RekeyStatus => self.rekey_status(),
            CeremonyAction::RekeyStart => self.start_rekey(fields, from).await,
            CeremonyAction::RekeyCancel => self.cancel_rekey().await,
            CeremonyAction::RekeyUpdate => self.update_rekey(fields, from).await,
            CeremonyAction::VerifyStatus => self.verify_status(),
            CeremonyAction::VerifyRestart => self.restart_verify().await,
            CeremonyAction::VerifyUpdate => self.update_verify(fields).await,
        }
    }

    /// Whether the request that starts a ceremony contains the first share. Fails if the share is not valid, because
    /// the ceremony must not start then: its one-time password would be lost with the response.
    fn has_first_share(&self, fields: &Fields) -> Result<bool, Refusal> {
        let share = fields.text("key").unwrap_or_default();
        if share.is_empty() {
            return Ok(false);
        }
        let checked = self.barrier().check_share(share);
        checked
            .map(|()| true)
            .map_err(|why| self.refused_share(why))
    }

    /// Adds the share in `key`.
    async fn contribute(
        &self,
        kind: CeremonyKind,
        fields: &Fields,
        from: Option<IpAddr>,
    ) -> Result<Contribution, Refusal> {
        let share = fields.text("key");
        let share = share.ok_or_else(|| Refusal::field("key", "is required"))?;
        let nonce = fields.text("nonce").unwrap_or_default();
        let contributed = self.barrier().contribute(kind, nonce, share, from).await;
        contributed.map_err(|why| match why {
            CeremonyError::Share(why) => self.refused_share(why),
            CeremonyError::Begin(why) => self.not_begun(why, Freshness::Stale),
            CeremonyError::Txn(why) => why.into(),
            CeremonyError::None | CeremonyError::Nonce => Refusal::Invalid(why.to_string()),
        })
    }

    /// Fails if a ceremony has ended. Nodes forget its shares then, so what they know of it may only be told if this succeeds
    /// afterwards.
    async fn check_open(&self, ceremony: &Ceremony) -> Result<(), Refusal> {
        let mut txn = self.begin(Freshness::Linearizable, PATIENCE).await?;
        let open = Ceremony::find(&mut txn, ceremony.kind())?;
        if open.is_some_and(|open| open.id == ceremony.id) {
            return Ok(());
        }
        Err(ended())
    }

    /// A transaction on the local state, to show the status.
    fn local(&self) -> Result<Txn, Refusal> {
        let begun = self.barrier().begin_local();
        begun.map_err(|why| self.not_begun(why, Freshness::Stale))
    }

    async fn commit_ceremony(
        &self,
        mut work: impl FnMut(&Self, &mut Txn) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        self.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |core, txn, _| {
            work(core, txn)
        })
        .await
    }
}

fn cannot_encrypt(field: &str, why: EncryptError) -> Refusal {
    Refusal::field(field, &why.to_string())
}

fn in_progress() -> Refusal {
    Refusal::Invalid("it is already in progress; submit shares, or cancel it first".to_owned())
}

fn ended() -> Refusal {
    let text = "it has ended meanwhile: it was cancelled, or completed with the share of another holder, who got the result";
    Refusal::Invalid(text.to_owned())
}
