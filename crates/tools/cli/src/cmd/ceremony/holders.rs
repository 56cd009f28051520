//! The names of key holders, or else the PGP fingerprints or age recipients to which their shares were encrypted.

use super::check::read_set;
use super::transcript::fetch;
use crate::output::one_line;
use crate::response::elements;
use crate::session::Session;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// Names by number of the share.
#[derive(Default)]
pub(super) struct Holders(BTreeMap<u64, String>);

impl Holders {
    pub(super) fn read(shares: &Json) -> Self {
        let names = elements(shares).iter().filter_map(|one| {
            let name = one["name"].as_str().or(one["recipient"].as_str())?;
            Some((one["share"].as_u64()?, one_line(name)))
        });
        Self(names.collect())
    }

    /// A sentence with those who have not taken part, after a space. Empty if none is known.
    pub(super) fn to_call(&self, participants: &[Json]) -> String {
        let mut absent = self.0.clone();
        absent.retain(|share, _| participants.iter().all(|one| one["share"] != *share));
        let names = absent.into_values().reduce(|all, name| all + ", " + &name);
        names.map_or_else(String::new, |names| format!(" Waiting for: {names}."))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn of(&self, share: &Json) -> Option<&str> {
        self.0.get(&share.as_u64()?).map(String::as_str)
    }
}

/// The holders of the shares that a ceremony needs. Empty if they are not known, or if the caller may not know them: it takes a
/// token with `sudo` or a share.
pub(super) async fn holders(
    session: &Session,
    pending: &Json,
    sets: &Json,
    share: Option<&str>,
) -> Holders {
    if pending["participants"].is_null() {
        return Holders::default();
    }
    let is_new = pending["ceremony"]["kind"] == "verify-shares";
    let set = read_set(sets, if is_new { "next" } else { "active" });
    let (Some(set), Ok(file)) = (set, fetch(session, share).await) else {
        return Holders::default();
    };
    let set = json!(hex::encode(set.fingerprint()));
    let has = |line: &Json, name: &str| line[name].as_array().is_some_and(|all| all.contains(&set));
    let mut lines = file.lines().map(serde_json::from_str::<Json>).filter_map(Result::ok);
    let made = lines.find(|line| has(line, "share_sets_after") && !has(line, "share_sets_before"));
    Holders::read(&made.unwrap_or_default()["result"]["new_shares"])
}
