//! Finds tokens in Vault's token stores, and decides which of them move.

use crate::Error;
use crate::record::Record;
use crate::source::{Namespace, Source};
use crate::view::View;
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use data_encoding::HEXLOWER;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Value as Json, json};
use sha2::Sha256;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// Maximum number of ancestors of a token that a migration follows. The server accepts fewer.
pub(super) const ANCESTORS_MAX: usize = 256;
/// Maximum number of parent tokens that a migration remembers. It reads others again.
const REMEMBERED_MAX: usize = 10_000;

/// What becomes of a token. The time is the earliest expiry of the token and its ancestors.
#[derive(Clone, Copy)]
pub(crate) enum Fate {
    Moves(u64),
    /// A root token that was not asked for.
    Stays(u64),
    /// It or an ancestor has a restriction that Holdfast cannot enforce.
    Unsupported,
    /// It or an ancestor does not exist, or is being revoked.
    Revoked,
}

/// A service token with its lease. Has no `Debug`, because it contains the token.
pub(super) struct Token {
    pub(super) id: Zeroizing<String>,
    pub(super) accessor: String,
    pub(super) parent: Zeroizing<String>,
    pub(super) path: String,
    pub(super) policies: Vec<String>,
    pub(super) cubbyhole_id: String,
    pub(super) is_revoked: bool,
    pub(super) created_ms: u64,
    pub(super) expires_ms: Option<u64>,
    /// The object `auth` of its lease.
    pub(super) auth: Json,
    /// The part of its description that depends on no other token or mount.
    pub(super) data: Json,
}

pub(crate) struct Store<'a> {
    source: &'a Source<'a>,
    /// The namespace and its salt, by the suffix of tokens.
    salts: BTreeMap<String, (&'a Namespace<'a>, Zeroizing<Vec<u8>>)>,
    /// By salted ID.
    fates: BTreeMap<String, Fate>,
}

pub(super) fn view<'a>(namespace: &Namespace<'a>) -> View<'a> {
    namespace.view.below("sys/token/")
}

pub(super) fn hmac_hex(key: &[u8], text: &str) -> String {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
    mac.update(text.as_bytes());
    HEXLOWER.encode(&mac.finalize().into_bytes())
}

pub(super) fn salted_sha1(salt: &[u8], text: &str) -> String {
    let message = Zeroizing::new([salt, text.as_bytes()].concat());
    HEXLOWER.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &message).as_ref())
}

impl<'a> Store<'a> {
    pub(crate) const fn new(source: &'a Source<'a>) -> Self {
        Self { source, salts: BTreeMap::new(), fates: BTreeMap::new() }
    }

    /// The namespace of a token, and the salted ID under which it would be stored there.
    pub(super) fn locate(
        &mut self,
        id: &str,
    ) -> Result<Option<(&'a Namespace<'a>, String)>, Error> {
        if id.is_empty() {
            return Ok(None);
        }
        let rest = id.strip_prefix("hvs.").or_else(|| id.strip_prefix("s."));
        let suffix = rest.unwrap_or(id).rsplit_once('.');
        let suffix = suffix.map_or("", |(_, suffix)| suffix);
        if !self.salts.contains_key(suffix) {
            let all = self.source.namespaces;
            let named = all.iter().find(|namespace| namespace.id == suffix);
            if let Some(home) = named.or_else(|| all.iter().find(|root| root.path.is_empty()))
                && let Some(salt) = view(home).bytes("salt")?
            {
                self.salts.insert(suffix.to_owned(), (home, salt));
            }
        }
        Ok(self.salts.get(suffix).map(|(home, salt)| {
            if id.contains('.') {
                (*home, format!("h{}", hmac_hex(salt, id)))
            } else {
                (*home, salted_sha1(salt, id))
            }
        }))
    }

    /// What becomes of the token with this ID. An empty ID, which is the parent of an orphan, sets no limit.
    pub(crate) fn fate_of(&mut self, id: &str) -> Result<Fate, Error> {
        self.follow(id, 0)
    }

    fn follow(&mut self, id: &str, depth: usize) -> Result<Fate, Error> {
        if id.is_empty() {
            return Ok(Fate::Stays(u64::MAX));
        }
        let Some((home, salted)) = self.locate(id)? else {
            return Ok(Fate::Revoked);
        };
        if let Some(known) = self.fates.get(&salted) {
            return Ok(*known);
        }
        let fate = match load(home, &salted) {
            Ok(None) => Fate::Revoked,
            Ok(Some(token)) if depth < ANCESTORS_MAX => {
                let parent = self.follow(&token.parent, depth + 1)?;
                self.fate(&token, parent)
            }
            Ok(Some(_)) | Err(Error::Record(_)) => Fate::Unsupported,
            Err(other) => return Err(other),
        };
        if self.fates.len() == REMEMBERED_MAX {
            self.fates.clear();
        }
        self.fates.insert(salted, fate);
        Ok(fate)
    }

    pub(super) fn fate(&self, token: &Token, parent: Fate) -> Fate {
        if token.is_revoked {
            return Fate::Revoked;
        }
        let (Fate::Moves(until_ms) | Fate::Stays(until_ms)) = parent else {
            return parent;
        };
        let until_ms = until_ms.min(token.expires_ms.unwrap_or(u64::MAX));
        if is_root(&token.policies) && !self.source.options.root_tokens {
            return Fate::Stays(until_ms);
        }
        Fate::Moves(until_ms)
    }
}

fn is_root(policies: &[String]) -> bool {
    policies.iter().any(|name| name == "root")
}

pub(super) fn load(namespace: &Namespace<'_>, salted: &str) -> Result<Option<Token>, Error> {
    let Some(mut entry) = view(namespace).record(&format!("id/{salted}"))? else {
        return Ok(None);
    };
    let accessor = entry.text("accessor")?;
    match parse(namespace, salted, accessor.clone(), entry) {
        Err(Error::Record(why)) => Err(Error::Record(format!("{why} (accessor {accessor})"))),
        parsed => parsed.map(Some),
    }
}

/// The creation time of a token. Vault stores a token's creation in seconds, and then its lease,
/// which may be in a later second. Holdfast keeps one time for both.
fn created_ms(created_s: u64, issued_ms: u64) -> u64 {
    match created_s.saturating_mul(1000) {
        0 => issued_ms,
        start_ms => issued_ms.clamp(start_ms, start_ms.saturating_add(999)),
    }
}

fn parse(
    namespace: &Namespace<'_>,
    salted: &str,
    accessor: String,
    mut entry: Record,
) -> Result<Token, Error> {
    let path = entry.text("path")?;
    let mut key = format!("sys/expire/id/{}/{salted}", path.trim_end_matches('/'));
    if !namespace.path.is_empty() {
        key = format!("{key}.{}", namespace.id);
    }
    let mut lease = namespace.view.record(&key)?.unwrap_or_default();
    let auth = lease.take("auth");
    let mut granted = Record::of(auth.clone())?;
    let policies: Vec<String> = entry.get("policies")?;
    let ttl_s = entry.seconds("ttl")?;
    // Without a lease, this time is 0.
    let expires_ms = (ttl_s > 0 || !is_root(&policies)).then_some(lease.time_ms("expire_time")?);
    let created_s = entry.get::<u64>("creation_time")?.max(entry.get("CreationTime")?);
    let created_ms = created_ms(created_s, lease.time_ms("issue_time")?);
    let uses = [entry.get::<i64>("num_uses")?, entry.get("NumUses")?];
    let uses = uses.into_iter().filter(|uses| *uses != 0).min();
    let explicit_max_ttl_s =
        entry.seconds("explicit_max_ttl")?.max(entry.seconds("ExplicitMaxTTL")?);
    // The lease also has what a role has set.
    let or = |own: u64, other: u64| if own > 0 { own } else { other };
    let data = json!({
        "meta": entry.get::<BTreeMap<String, String>>("meta")?,
        "display_name": entry.text("display_name")? + entry.text("DisplayName")?.as_str(),
        "role": entry.text("role")?,
        "entity_id": entry.text("entity_id")?,
        "bound_cidrs": entry.get::<Vec<String>>("bound_cidrs")?,
        "renewed_ms": lease.time_ms("last_renewal_time")?,
        "ttl_s": ttl_s,
        "explicit_max_ttl_s": or(granted.seconds("explicit_max_ttl")?, explicit_max_ttl_s),
        "period_s": or(granted.seconds("period")?, entry.seconds("period")?),
        "num_uses": uses.unwrap_or(0),
        "renewable": granted.get::<bool>("renewable")?,
    });
    let token = Token {
        id: Zeroizing::new(entry.text("id")?),
        accessor,
        parent: Zeroizing::new(entry.text("parent")?),
        path,
        policies,
        cubbyhole_id: entry.text("cubbyhole_id")?,
        is_revoked: uses.is_some_and(i64::is_negative) || expires_ms == Some(0),
        created_ms,
        expires_ms,
        auth,
        data,
    };
    entry.ignore(&["type", "namespace_id", "external_id"]);
    if !token.is_revoked {
        entry.finish()?;
    }
    Ok(token)
}

#[cfg(test)]
mod tests {
    use super::created_ms;

    #[test]
    fn token_keeps_the_second_of_its_creation() {
        assert_eq!(created_ms(7, 7_250), 7_250);
        assert_eq!(created_ms(7, 8_004), 7_999);
        assert_eq!(created_ms(7, 0), 7_000);
        assert_eq!(created_ms(0, 8_004), 8_004);
    }
}
