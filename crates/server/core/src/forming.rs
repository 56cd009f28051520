//! What requests need to know about a cluster that forms itself from a bootstrap folder. `node/forming/` forms it.
//!
//! Invariant: between the initialization and the end of the setup, only the setup's own token is served. The record that
//! says so is written with the keys, and never again after its deletion.

use crate::Core;
use crate::request::Request;
use holdfast_barrier::{Name, Stored, Txn, TxnError};
use holdfast_bootstrap::FormingStatus;
use holdfast_contract::{Refusal, mounts};
use holdfast_types::{Class, NamespaceId};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

/// TTL of the token with which one attempt applies the setup of a bootstrap folder.
const SETUP_TOKEN_TTL: Duration = Duration::from_hours(1);
const PENDING: &str = "the cluster is forming, and serves no clients until its setup has ended; `holdfast status` says what it waits for";

/// The part of a node that has a bootstrap folder.
pub trait BootstrapDesk: Send + Sync {
    fn status(&self) -> FormingStatus;
    /// Takes the proof of a listed node that it is empty. Returns the node's invitation, once there is one.
    fn receive(&self, request: &FounderRequest<'_>) -> Result<Option<String>, Refusal>;
    /// Whether a client may restore a snapshot into a cluster that has no tokens.
    fn check_restore(&self, key: Option<&str>) -> Result<(), Refusal>;
    /// Whether it is too early to call the key holders, because one round would not unseal all nodes.
    fn defers_holders(&self) -> bool;
}

pub struct FounderRequest<'a> {
    pub address: &'a str,
    pub certificate_request: &'a str,
    pub proof: &'a str,
}

#[derive(Default)]
pub struct Forming {
    pub desk: OnceLock<Arc<dyn BootstrapDesk>>,
    setup_has_ended: AtomicBool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct PendingSetup {
    /// The token of the current attempt; empty between attempts.
    token: String,
    /// Why the last attempt failed.
    pub failure: String,
    /// What the attempts have written, so that a later one can undo it.
    journal: String,
}

impl Stored for PendingSetup {
    const VERSION: u8 = 1;
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("pending setup")
}

/// For the transaction that initializes the cluster.
pub fn require_setup(txn: &mut Txn) -> Result<(), TxnError> {
    txn.store(&name(), &PendingSetup::default())
}

impl Forming {
    /// Whom this node waits for, and why.
    #[must_use]
    pub fn waits_for(&self) -> Option<String> {
        self.desk.get()?.status().waits_for
    }

    pub fn pending_setup(&self, txn: &mut Txn) -> Result<Option<Arc<PendingSetup>>, TxnError> {
        if self.setup_has_ended.load(Relaxed) {
            return Ok(None);
        }
        // The first backup is saved during the setup, and has the record.
        let pending = if txn.was_restored_since(0) { None } else { txn.load(&name())? };
        self.setup_has_ended.fetch_or(pending.is_none(), Relaxed);
        Ok(pending)
    }

    /// Refuses clients while the setup is pending.
    pub fn admit(&self, txn: &mut Txn, request: &Request) -> Result<(), Refusal> {
        let Some(pending) = self.pending_setup(txn)? else {
            return Ok(());
        };
        let is_setup = request.token.as_ref().is_some_and(|token| {
            !token.is_empty() && bool::from(token.as_bytes().ct_eq(pending.token.as_bytes()))
        });
        // Joining nodes read the CA.
        if is_setup || request.path.as_str() == "sys/cluster/authority" {
            return Ok(());
        }
        Err(Refusal::Unavailable(PENDING.to_owned()))
    }
}

impl Core {
    /// Whether this node is unsealed, but refuses clients because of the setup.
    pub fn is_setup_pending(&self) -> bool {
        let is_pending = |mut txn| !matches!(self.forming.pending_setup(&mut txn), Ok(None));
        !self.forming.setup_has_ended.load(Relaxed) && self.begin_local().is_ok_and(is_pending)
    }

    /// Begins an attempt to apply the setup, and returns its token and the journal. The token of an earlier attempt is revoked.
    pub async fn begin_setup(&self) -> Result<(Zeroizing<String>, String), Refusal> {
        let (mut token, mut journal) = (Zeroizing::default(), String::new());
        self.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
            let earlier = self.forming.pending_setup(txn)?.ok_or(Refusal::NotFound)?;
            if !earlier.token.is_empty() {
                holdfast_access::revoke_token(txn, &earlier.token)?;
            }
            token = holdfast_access::create_setup_token(txn, SETUP_TOKEN_TTL.as_secs())?;
            journal.clone_from(&earlier.journal);
            let pending = PendingSetup { token: token.to_string(), ..(*earlier).clone() };
            Ok(txn.store(&name(), &pending)?)
        })
        .await?;
        Ok((token, journal))
    }

    /// Fails if another attempt has begun since.
    pub async fn save_setup_journal(&self, token: &str, journal: &str) -> Result<(), Refusal> {
        self.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
            let own = self.forming.pending_setup(txn)?.filter(|pending| pending.token == token);
            let own = own.ok_or(Refusal::Denied)?;
            Ok(txn
                .store(&name(), &PendingSetup { journal: journal.to_owned(), ..(*own).clone() })?)
        })
        .await
    }

    /// Ends an attempt, unless another one has begun since. Without a failure, the cluster then serves clients.
    pub async fn end_setup(&self, token: &str, failure: Option<&str>) -> Result<(), Refusal> {
        self.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
            let Some(own) = self.forming.pending_setup(txn)?.filter(|it| it.token == token) else {
                return Ok(());
            };
            holdfast_access::revoke_token(txn, token)?;
            let Some(failure) = failure else {
                return Ok(txn.delete(&name())?);
            };
            let (failure, journal) = (failure.to_owned(), own.journal.clone());
            let pending = PendingSetup { token: String::new(), failure, journal };
            Ok(txn.store(&name(), &pending)?)
        })
        .await
    }
}
