//! The list of key holders, and their proofs of custody.

use super::nomination::{NEEDS_FORMAT, NewHolders, intended_set};
use super::relay;
use super::requests::{check_challenge, decoded};
use crate::actions::commit_ceremony;
use crate::unseal::refused_share;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use holdfast_backup::schedule;
use holdfast_barrier::{
    Barrier, Calendar, Ceremony, CeremonyKind, Completed, Custody, FormatGate, HeldKey,
    HolderContext, Participant, SealConfig, ShareSeal, Txn,
};
use holdfast_contract::{Call, Fields, Refusal, Reply, SysContext};
use holdfast_core::Core;
use holdfast_core::request::Request;
use holdfast_types::{Date, rfc3339};
use holdfast_wire::{BackupAccess, CustodyCounts, HolderCustody, response};
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// Maximum age in days of a proof of custody that counts as recent.
const PROOF_DAYS_MAX: u64 = 90;
/// Maximum age in days of a proof with a recovery key that counts as recent.
const RECOVERY_PROOF_DAYS_MAX: u64 = 365;

/// The holders as a node knows them. A sealed one has no record of custody.
pub struct Roster {
    pub(super) config: SealConfig,
    pub(super) custody: Option<Custody>,
    /// The pending ceremonies, rekeys first.
    pub(super) open: Vec<Arc<Ceremony>>,
    revived: Vec<String>,
    backup_obstacle: Option<&'static str>,
    pub(super) now_ms: u64,
    pub(super) calendar: Calendar,
}

impl Roster {
    pub fn of(txn: &mut Txn) -> Result<Self, Refusal> {
        Ok(Self {
            config: txn.trusted_seal_config()?,
            custody: Some(txn.custody()?),
            revived: txn.revived_holders()?.unwrap_or_default(),
            // Ceremonies must work with a damaged schedule.
            backup_obstacle: schedule::obstacle_for_holders(txn)
                .unwrap_or(Some("the snapshot schedules cannot be read")),
            open: [
                Ceremony::open(txn, CeremonyKind::Rekey)?,
                Ceremony::open(txn, CeremonyKind::GenerateRoot)?,
            ]
            .concat(),
            now_ms: txn.now_ms().max(txn.calendar().indicated_ms(txn.wall_date())),
            calendar: txn.calendar().clone(),
        })
    }

    pub(super) fn local(core: &Core) -> Result<Self, Refusal> {
        match core.begin_local() {
            Ok(mut txn) => Self::of(&mut txn),
            Err(_) if core.barrier.is_sealed() => Ok(Self {
                config: crate::recipients::initialized(core)?,
                custody: None,
                revived: Vec::new(),
                open: Vec::new(),
                backup_obstacle: None,
                now_ms: 0,
                calendar: Calendar::default(),
            }),
            Err(why) => Err(why),
        }
    }

    fn proofs(&self, seal: &ShareSeal, share: u8) -> &[(String, u64)] {
        let known = (self.custody.as_ref()).and_then(|all| all.of(seal.shares.set_id(), share));
        known.map_or(&[], |known| &known.proofs)
    }

    fn is_within(&self, days: u64, time_ms: u64) -> bool {
        // A proof that a wrong clock dated years ahead must not count for years.
        time_ms.abs_diff(self.calendar.date(self.now_ms).unix_ms()) / 86_400_000 < days
    }

    fn is_recent(&self, seal: &ShareSeal, share: u8) -> bool {
        (self.proofs(seal, share).iter())
            .any(|(_, time_ms)| self.is_within(PROOF_DAYS_MAX, *time_ms))
    }

    /// The last proof that cannot have been made with a passkey, which works only at this cluster's address.
    fn recovery_proof_ms(&self, seal: &ShareSeal, share: u8) -> Option<u64> {
        let keys = seal.holder(share).map_or(&[][..], |holder| &holder.keys);
        let counts = |with: &String| {
            keys.iter().all(|key| key.kind != "passkey")
                || keys.iter().any(|key| key.kind != "passkey" && key.recipient == *with)
        };
        self.proofs(seal, share).iter().rfind(|(with, _)| counts(with)).map(|(_, time_ms)| *time_ms)
    }

    fn has_recovery_proof(&self, seal: &ShareSeal, share: u8) -> bool {
        self.recovery_proof_ms(seal, share)
            .is_some_and(|time_ms| self.is_within(RECOVERY_PROOF_DAYS_MAX, time_ms))
    }

    pub(super) fn proven_without_passkey(&self) -> u64 {
        let seal = &self.config.active;
        seal.shares.indexes().filter(|share| self.has_recovery_proof(seal, *share)).count() as u64
    }

    pub fn missing_recovery_proofs(&self) -> u64 {
        u64::from(self.config.active.shares.threshold())
            .saturating_sub(self.proven_without_passkey())
    }

    fn backup_access(&self) -> BackupAccess {
        let (recovery_keys, threshold) =
            (self.proven_without_passkey(), self.config.active.shares.threshold().into());
        let few = (recovery_keys < threshold).then(|| format!("{recovery_keys} of the holders proved their recovery key or key file in the last {RECOVERY_PROOF_DAYS_MAX} days, but a restore at another address takes {threshold}"));
        let obstacles: Vec<String> =
            few.into_iter().chain(self.backup_obstacle.map(str::to_owned)).collect();
        BackupAccess { opens: obstacles.is_empty(), recovery_keys, threshold, obstacles }
    }

    /// How many holders have a recent proof, and how many should.
    pub fn proven(&self) -> (u64, u64) {
        let (seal, set) = (&self.config.active, &self.config.active.shares);
        let recent = set.indexes().filter(|share| self.is_recent(seal, *share));
        let wanted = set.count().min(set.threshold().saturating_add(1));
        (recent.count() as u64, wanted.into())
    }

    fn shown_holder(&self, seal: &ShareSeal, share: u8) -> Json {
        let (holder, proofs) = (seal.holder(share), self.proofs(seal, share));
        let keys = holder.map_or(&[][..], |holder| &holder.keys);
        let time = |proof: Option<&(String, u64)>| {
            proof.map(|(_, time_ms)| rfc3339(Date::from_unix_ms(*time_ms)))
        };
        let shown_key = |key: &HeldKey| {
            let last = time(proofs.iter().find(|(with, _)| *with == key.recipient));
            let mut shown =
                json!({ "kind": key.kind, "recipient": key.recipient, "last_proof": last });
            if key.kind == "pgp" {
                shown["encrypted_share"] = BASE64_STANDARD.encode(&key.encrypted).into();
            }
            shown
        };
        let proved_with = proofs.last().map(|(with, _)| {
            let key = keys.iter().find(|key| key.recipient == *with);
            key.map_or(with, |key| &key.kind)
        });
        let facts = HolderCustody {
            share,
            name: holder.map(|holder| holder.name.clone()),
            recent: self.is_recent(seal, share),
            recovery_recent: Some(self.has_recovery_proof(seal, share)),
        };
        let displayed = json!({
            "fingerprint": holder.map(|holder| &holder.fingerprint),
            "keys": keys.iter().map(shown_key).collect::<Json>(),
            "last_proof": time(proofs.last()),
            "proved_with": proved_with,
            "last_recovery_proof": self.recovery_proof_ms(seal, share).map(Date::from_unix_ms).map(rfc3339),
        });
        response(&facts, displayed)
    }

    pub(super) fn shown(&self) -> Json {
        let holders = |seal: &ShareSeal| -> Json {
            let mut shares: Vec<u8> = seal.shares.indexes().collect();
            shares.sort_by_key(|share| seal.holder(*share).map(|one| one.name.to_lowercase()));
            shares.iter().map(|share| self.shown_holder(seal, *share)).collect()
        };
        let (set, (recent, wanted)) = (&self.config.active.shares, self.proven());
        let mut shown = json!({
            "share_set": hex::encode(set.fingerprint()),
            "version": set.version(),
            "threshold": set.threshold(),
            "holders": holders(&self.config.active),
            "next": self.config.next.as_ref().map(holders),
            "intended_threshold": intended_set(&self.config).shares.threshold(),
            "proposed": null,
            "revived": self.revived,
        });
        // A PGP key can expire during a rekey. That fails the rekey, and must not keep holders from cancelling it.
        if let Some(Ok(proposed)) = self.open.first().map(|open| NewHolders::parse(&open.holders)) {
            proposed.show(&mut shown, "proposed");
        }
        let counts = CustodyCounts {
            recent: self.custody.as_ref().map(|_| recent),
            wanted,
            days: PROOF_DAYS_MAX,
            backup: self.custody.as_ref().map(|_| self.backup_access()),
        };
        response(&counts, shown)
    }
}

/// `sys/ceremonies/holders`.
pub(super) fn read(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    Ok(Reply::json(Roster::of(ctx.txn)?.shown()))
}

/// `sys/ceremonies/prove`.
pub(crate) async fn prove(
    core: &Core,
    fields: &Fields,
    request: &Request,
) -> Result<Reply, Refusal> {
    let text = |name| fields.text(name).unwrap_or_default();
    let by = if let Some(share) = fields.text("key") {
        core.barrier.participant_of(share).map_err(|why| refused_share(core, why))?
    } else {
        let challenge = text("challenge");
        if let Some(reply) = relay::to_issuer(core, challenge, request).await? {
            return Ok(reply);
        }
        let share = crate::seal::count(fields, "share")?;
        let by = verify(core, challenge, text("set_id"), share, text("signature"))?;
        check_challenge(core, challenge, Some(&format!("{} {share}", text("set_id"))))?;
        by
    };
    record(core, by, "share", "share").await?;
    Ok(Reply::bare(Roster::local(core)?.shown()))
}

/// Checks a proof's signature.
pub(super) fn verify(
    core: &Core,
    challenge: &str,
    set_id: &str,
    share: u8,
    signature: &str,
) -> Result<Participant, Refusal> {
    let mut txn = core.begin_local()?;
    let config = txn.trusted_seal_config()?;
    let mut sets = config.seals().map(|seal| &seal.shares);
    let set = sets.find(|set| hex::encode(set.set_id()) == set_id);
    let retired = "is not a valid share set of this cluster; a rekey may have retired it";
    let set = set.ok_or_else(|| Refusal::field("set_id", retired))?;
    if set.indexes().all(|index| index != share) {
        return Err(Refusal::field("share", "is not part of this set"));
    }
    let key = (txn.custody()?.of(set.set_id(), share)).map(|known| known.custody_key);
    let older = "is older than proofs of custody; present it once with `holdfast ceremony prove --send-share`";
    let key = key.ok_or_else(|| Refusal::field("share", older))?;
    let context = HolderContext::proof(&config.cluster.to_string(), set_id, challenge);
    if !context.is_signed(&key, &decoded("signature", signature)?) {
        let why = "was not made with this share for this challenge";
        return Err(Refusal::field("signature", why));
    }
    Ok(Participant { share, given: None, set: Some(set.set_id()), custody_key: Some(key) })
}

/// Records a verified proof, made with a key of this kind.
pub(super) async fn record(
    core: &Core,
    mut by: Participant,
    key: &str,
    kind: &str,
) -> Result<(), Refusal> {
    let barrier: &Barrier = &core.barrier;
    by.given = Some((barrier.replica().status().node, barrier.environment().wall_ms()));
    commit_ceremony(core, |txn| {
        if !txn.supports(FormatGate::KEY_HOLDERS)? {
            return Err(Refusal::Invalid(format!("a proof {NEEDS_FORMAT}")));
        }
        txn.key_admin().note_proof(&by, key)?;
        Ok(txn.key_admin().record_ceremony(Completed {
            ceremony: json!({ "kind": "proof" }).to_string(),
            result: json!({ "key": kind }).to_string(),
            required: 1,
            // It is noted with its key already.
            participants: vec![Participant { custody_key: None, ..by }],
        })?)
    })
    .await
}
