//! The order in which issuers and keys move. If a mount has too many, those that stay behind must not be in use.

use crate::item::Out;
use crate::record::Record;
use crate::view::View;
use std::collections::{BTreeMap, BTreeSet};

/// The number of issuers, and of keys, that every cluster accepts in a mount.
const ALWAYS_ACCEPTED: usize = 64;

/// The IDs of all issuers and keys of a mount.
pub(super) struct Order<'a> {
    pub(super) issuers: Vec<&'a str>,
    pub(super) keys: Vec<&'a str>,
}

/// The conversion reports records that are malformed.
fn record(view: &View<'_>, key: &str) -> Record {
    view.record(key).ok().flatten().unwrap_or_default()
}

fn text(record: &mut Record, name: &str) -> String {
    record.text(name).unwrap_or_default().trim().to_owned()
}

/// The IDs and names of the issuers that sign for clients, the default one first.
fn references(view: &View<'_>) -> Vec<String> {
    let mut found = vec![text(&mut record(view, "config/issuers"), "default")];
    for name in view.names("role/") {
        found.push(text(&mut record(view, &format!("role/{name}")), "issuer_ref"));
    }
    let allowed = record(view, "config/acme").get::<Vec<String>>("allowed_issuers");
    found.extend(allowed.unwrap_or_default());
    found
}

fn distinct<'a>(ids: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = BTreeSet::new();
    ids.into_iter().filter(|id| seen.insert(*id)).collect()
}

impl<'a> Order<'a> {
    /// Notes what is in use if the mount is large.
    pub(super) fn of(view: &View<'a>, out: &mut Out<'_>) -> Self {
        let all_keys: BTreeSet<&str> = view.names("config/key/").collect();
        let (mut found_by, mut details) = (BTreeMap::new(), BTreeMap::new());
        for id in view.names("config/issuer/") {
            let mut issuer = record(view, &format!("config/issuer/{id}"));
            let (name, certificate) = (text(&mut issuer, "name"), text(&mut issuer, "certificate"));
            found_by.extend([id.to_owned(), name, certificate].map(|text| (text, id)));
            let key = all_keys.get(text(&mut issuer, "key_id").as_str()).copied();
            let chain: Vec<String> = issuer.get("ca_chain").unwrap_or_default();
            details.insert(id, (key, chain));
        }
        found_by.remove("");
        let find = |text: &String| found_by.get(text.trim()).copied();
        let keys_of = |ids: &[&str]| Vec::from_iter(ids.iter().filter_map(|id| details[id].0));

        let signing = distinct(references(view).iter().filter_map(find));
        let above = signing.iter().flat_map(|id| &details[id].1);
        let issuers = distinct(signing.iter().copied().chain(above.filter_map(find)));
        let default_key = text(&mut record(view, "config/keys"), "default");
        let mut keys = keys_of(&signing);
        keys.extend(all_keys.get(default_key.as_str()));
        let keys = distinct(keys.into_iter().chain(keys_of(&issuers)));
        if details.len().max(all_keys.len()) > ALWAYS_ACCEPTED {
            let why = format!(
                "the mount has {} issuers and {} keys, and a cluster with a node of an earlier version accepts only \
                 {ALWAYS_ACCEPTED} of each. Those in use move first: the issuers [{}] and the keys [{}]",
                details.len(),
                all_keys.len(),
                issuers.join(", "),
                keys.join(", ")
            );
            out.note("issuers", &why);
        }
        let issuers = distinct(issuers.into_iter().chain(details.keys().copied()));
        let rest = keys_of(&issuers).into_iter().chain(all_keys.iter().copied());
        let keys = distinct(keys.into_iter().chain(rest));
        Self { issuers, keys }
    }
}
