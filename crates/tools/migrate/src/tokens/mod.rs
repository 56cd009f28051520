//! Converts the token store: token roles, service tokens with their cubbyholes, and what opens batch tokens.

pub(crate) mod batch;
mod cubbyhole;
mod roles;
pub(crate) mod store;

use crate::item::Out;
use crate::source::{Namespace, Source};
use crate::{Error, auth};
use cubbyhole::Cubbyhole;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use store::{ANCESTORS_MAX, Fate, Store, Token};

const ROOT_STAYS: &str =
    "root tokens and their cubbyholes move only with --root-tokens; their children work as orphans";
const BEING_REVOKED: &str =
    "they do not move, because Vault is revoking them or has lost their leases";
const NOT_RENEWABLE: &str =
    "they work until they expire, but cannot be renewed without their auth method";

struct Conversion<'a> {
    source: &'a Source<'a>,
    namespace: &'a Namespace<'a>,
    store: Store<'a>,
    /// The number of tokens for each note.
    notes: BTreeMap<(String, &'static str), usize>,
}

pub(crate) fn convert(
    source: &Source<'_>,
    namespace: &Namespace<'_>,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    let view = store::view(namespace);
    for index in ["accessor/", "parent/", "salt"] {
        view.ignore(index);
    }
    roles::convert(&view, out)?;
    batch::convert(source, namespace, out)?;
    let mut conversion =
        Conversion { source, namespace, store: Store::new(source), notes: BTreeMap::new() };
    // Parents that were converted before their turn.
    let mut early = BTreeSet::<String>::new();
    for salted in view.names("id/") {
        if early.remove(salted) {
            continue;
        }
        let mut chain = vec![(salted.to_owned(), store::load(namespace, salted))];
        while let Some((_, Ok(Some(token)))) = chain.last()
            && let Some((home, parent)) = conversion.store.locate(&token.parent)?
            && home.id == namespace.id
            && parent.as_str() > salted
            && chain.len() <= ANCESTORS_MAX
            && early.insert(parent.clone())
        {
            let loaded = store::load(namespace, &parent);
            chain.push((parent, loaded));
        }
        for (salted, token) in chain.into_iter().rev() {
            let what = match &token {
                Ok(Some(token)) => format!("token with the accessor {}", token.accessor),
                _ => "a token".to_owned(),
            };
            out.attempt(&what, |out| match token? {
                Some(token) => conversion.token(&what, &salted, token, out),
                None => Ok(()),
            })?;
        }
    }
    for ((what, why), count) in conversion.notes {
        out.note(&format!("{what} ({count})"), why);
    }
    Ok(())
}

impl Conversion<'_> {
    fn token(
        &mut self,
        what: &str,
        salted: &str,
        mut token: Token,
        out: &mut Out<'_>,
    ) -> Result<(), Error> {
        let cubbyhole = Cubbyhole::of(self.namespace, salted, &token);
        let parent = self.store.fate_of(&token.parent)?;
        let fate = self.store.fate(&token, parent);
        if !matches!(fate, Fate::Moves(_)) {
            cubbyhole.ignore();
        }
        let until_ms = match fate {
            Fate::Moves(until_ms) => until_ms,
            Fate::Stays(until_ms) => {
                self.count("root tokens".to_owned(), ROOT_STAYS);
                return batch::parent(self.source, &token.id, until_ms, out);
            }
            Fate::Unsupported => return Err(Error::Record("its parent cannot move".to_owned())),
            Fate::Revoked => {
                if token.is_revoked {
                    self.count("revoked tokens".to_owned(), BEING_REVOKED);
                } else {
                    out.note(what, "it does not move, because its parent is revoked");
                }
                return Ok(());
            }
        };
        let mut data = token.data.take();
        data["token"] = json!(token.id.as_str());
        data["policies"] = json!(token.policies);
        data["path"] = json!(token.path);
        data["created_ms"] = json!(token.created_ms);
        data["expires_ms"] = json!(token.expires_ms);
        data["valid_until_ms"] = json!(until_ms);
        match parent {
            Fate::Moves(_) => data["parent"] = json!(token.parent.as_str()),
            // As an orphan, it must still not outlive the root token.
            Fate::Stays(end_ms) if end_ms < u64::MAX => {
                let max_s = (end_ms.saturating_sub(token.created_ms) / 1000).max(1);
                let own_s = data["explicit_max_ttl_s"].as_u64().filter(|own| *own > 0);
                data["explicit_max_ttl_s"] = json!(own_s.map_or(max_s, |own| own.min(max_s)));
                data["expires_ms"] = json!(until_ms);
            }
            _ => {}
        }
        if token.policies == ["response-wrapping"] {
            return cubbyhole.convert_wrapping(&token.accessor, data, out);
        }
        self.add_login(&token, &mut data)?;
        out.import("tokens", "token", &token.accessor, data)?;
        cubbyhole.convert(&token.accessor, until_ms, out)
    }

    /// Adds what the auth method needs to renew the token of a login.
    fn add_login(&mut self, token: &Token, data: &mut Json) -> Result<(), Error> {
        if token.path.starts_with("auth/token/") {
            return Ok(());
        }
        let namespace = self.namespace;
        let mut mounts = namespace.mounts.iter();
        let mount = mounts.find(|mount| token.path.starts_with(mount.path.as_str()));
        if let Some(mount) = mount.filter(|mount| mount.is_known_method()) {
            match auth::issuer(mount, &token.auth, (&token.path, token.created_ms)) {
                Ok(issuer) => {
                    data["login"] = json!({
                        "mount_path": mount.path,
                        "mount_accessor": mount.accessor,
                        "issuer": issuer,
                    });
                    return Ok(());
                }
                Err(Error::Record(_)) => {}
                Err(other) => return Err(other),
            }
        }
        data["renewable"] = json!(false);
        let method = mount.map_or("disabled auth methods", |mount| mount.path.as_str());
        self.count(format!("tokens of {method}"), NOT_RENEWABLE);
        Ok(())
    }

    fn count(&mut self, what: String, why: &'static str) {
        *self.notes.entry((what, why)).or_default() += 1;
    }
}
