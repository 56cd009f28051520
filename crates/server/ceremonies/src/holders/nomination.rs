//! The holders that `sys/init` and a rekey name.

use holdfast_barrier::{
    FormatGate, HeldKey, KeyHolder, SealConfig, Share, ShareSeal, Txn, TxnError,
};
use holdfast_contract::{Field, FieldKind, Fields, Refusal};
use holdfast_recipients::{NamedHolder, RECIPIENTS_MAX, Recipient};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

pub const HOLDERS: Field = Field::new(
    "holders",
    FieldKind::StatementList,
    "Named key holders, each as `NAME=KEY`. The cluster keeps their shares, encrypted to these keys. In a rekey, a name alone keeps that holder's keys.",
);
pub(crate) const NEEDS_FORMAT: &str =
    "needs cluster format 10: upgrade all nodes, and try again when all are running";

/// The holders of new shares, each with the text that describes it. Empty if they have no names.
pub(crate) struct NewHolders(pub(crate) Vec<(NamedHolder, String)>);

fn refused(at: usize, why: impl std::fmt::Display) -> Refusal {
    Refusal::field("holders", &format!("holder {} {why}", at + 1))
}

/// The set that a threshold has last approved. A rekey that changes it must not bring back whom it removes.
pub(crate) fn intended_set(config: &SealConfig) -> &ShareSeal {
    config.next.as_ref().filter(|next| !next.holders.is_empty()).unwrap_or(&config.active)
}

impl NewHolders {
    pub(crate) fn parse(lines: &[String]) -> Result<Self, Refusal> {
        if lines.len() > RECIPIENTS_MAX {
            let why = format!("must have at most {RECIPIENTS_MAX} holders");
            return Err(Refusal::field("holders", &why));
        }
        let (mut names, mut keys) = (BTreeSet::new(), BTreeSet::new());
        let parse = |(at, line): (usize, &String)| {
            let holder = NamedHolder::parse(line).map_err(|why| refused(at, why))?;
            if !names.insert(holder.name.to_lowercase()) {
                return Err(refused(at, "has the name of another holder"));
            }
            if !(holder.keys.iter()).all(|(_, key)| keys.insert(key.fingerprint())) {
                return Err(refused(at, "has a key that is there twice"));
            }
            Ok((holder, line.clone()))
        };
        let parsed: Result<_, _> = lines.iter().enumerate().map(parse).collect();
        parsed.map(Self)
    }

    /// The holders of a rekey: those that it gives, and then those that stay.
    pub(crate) fn of_rekey(txn: &mut Txn, fields: &Fields) -> Result<Self, Refusal> {
        let config = txn.trusted_seal_config()?;
        let [set, active] =
            [intended_set(&config), &config.active].map(|seal| seal.shares.set_id());
        let custody = txn.custody()?;
        let find = |name: &str| {
            custody
                .holders(set)
                .chain(custody.holders(active))
                .find(|(one, _)| one.name == name.trim())
        };
        let unknown = "is not the name of a current holder; `holdfast ceremony holders` lists them";
        let mut lines = fields.texts("holders").unwrap_or_default().to_vec();
        for (at, line) in lines.iter_mut().enumerate() {
            if !line.contains('=') {
                line.clone_from(&find(line).ok_or_else(|| refused(at, unknown))?.1);
            }
        }
        if let Some(name) = fields.text("replace").filter(|name| !name.is_empty()) {
            let (leaves, _) = find(name).ok_or_else(|| Refusal::field("replace", unknown))?;
            if lines.is_empty() {
                return Err(Refusal::field("replace", "needs the new holder in holders"));
            }
            let is_in = |set, name: &str| custody.holders(set).any(|(one, _)| one.name == name);
            // Replacing the same person again chooses another successor.
            let stay = custody.holders(set).filter(|(one, _)| {
                one.name != leaves.name && (is_in(set, &leaves.name) || is_in(active, &one.name))
            });
            lines.extend(stay.map(|(_, line)| line.clone()));
        }
        if !lines.is_empty() && !txn.supports(FormatGate::KEY_HOLDERS)? {
            return Err(Refusal::field("holders", NEEDS_FORMAT));
        }
        Self::parse(&lines)
    }

    /// The number of shares, which the field `shares` need not repeat.
    pub(crate) fn count(
        &self,
        fields: &Fields,
        shares: &str,
        pgp_keys: &str,
    ) -> Result<u8, Refusal> {
        let count = u8::try_from(self.0.len()).unwrap_or(u8::MAX);
        if count == 0 {
            return crate::seal::count(fields, shares);
        }
        if fields.texts(pgp_keys).is_some_and(|keys| !keys.is_empty()) {
            return Err(Refusal::field(pgp_keys, "cannot be used with holders"));
        }
        if fields.integer(shares).is_some_and(|given| given != i64::from(count)) {
            let why = format!("must be {count}, the number of holders");
            return Err(Refusal::field(shares, &why));
        }
        Ok(count)
    }

    /// To whom the shares in the response are encrypted: `unnamed`, or a key of each holder that other tools can use.
    pub(crate) fn recipients<'a>(&'a self, unnamed: &'a [Recipient]) -> Vec<&'a Recipient> {
        let first = self.0.iter().filter_map(|(holder, _)| {
            holder.keys.iter().find(|(kind, _)| *kind != "passkey").map(|(_, key)| key)
        });
        first.chain(unnamed).collect()
    }

    /// What stands for each recipient in public.
    pub(crate) fn fingerprints(&self, unnamed: &[Recipient]) -> Vec<String> {
        let named = self.0.iter().map(|(holder, _)| holder.fingerprint());
        named.chain(unnamed.iter().map(Recipient::fingerprint)).collect()
    }

    /// Lets the cluster keep each share, encrypted to all keys of its holder.
    pub(crate) fn enroll(&self, txn: &mut Txn, shares: &[Share]) -> Result<(), TxnError> {
        txn.key_admin().enroll_shares(shares, |txn, context| {
            let holders: Option<_> = self
                .0
                .iter()
                .zip(shares)
                .map(|((holder, line), share)| {
                    let keys = holder.keys.iter().map(|(kind, key)| {
                        let encrypted = match key.x25519() {
                            Some(key) => txn.encrypt_to_holder(context, &key, &share.to_bytes())?,
                            None => key.encrypt(share.to_hex().as_bytes()).ok()?,
                        };
                        Some(HeldKey {
                            kind: (*kind).to_owned(),
                            recipient: key.fingerprint(),
                            encrypted,
                        })
                    });
                    let holder = KeyHolder {
                        name: holder.name.clone(),
                        fingerprint: holder.fingerprint(),
                        share: share.index(),
                        keys: keys.collect::<Option<_>>()?,
                    };
                    Some((holder, line.clone()))
                })
                .collect();
            holders.ok_or(TxnError::Invariant("a key that was checked cannot encrypt"))
        })
    }

    /// Adds the holders to a reply, if they have names.
    pub(crate) fn show(&self, reply: &mut Json, member: &str) {
        let shown = self.0.iter().map(|(holder, _)| {
            let key = |(kind, key): &(&str, Recipient)| json!({ "kind": kind, "recipient": key.fingerprint() });
            json!({
                "name": holder.name,
                "fingerprint": holder.fingerprint(),
                "keys": holder.keys.iter().map(key).collect::<Json>(),
                "needs_copy": holder.keys.iter().all(|(kind, _)| *kind == "pgp"),
            })
        });
        if !self.0.is_empty() {
            reply[member] = shown.collect();
        }
    }
}
