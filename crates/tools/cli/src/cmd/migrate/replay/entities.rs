//! Reads the entities of a replay from Holdfast, for their policies and the values of templates.

use super::Outcome::{Refused, Unjudged};
use super::judge::Verdict;
use crate::failure::Failure;
use crate::output::plain_text;
use crate::response::{data_of, elements, without_nulls};
use crate::session::Session;
use holdfast_client::Request;
use holdfast_contract::{Alias, Group, Identity};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum size in bytes of the entities that `holdfast migrate replay` caches, as text.
const CACHE_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Default)]
pub(super) struct Entities {
    /// Spares a request for each unknown ID. `None` if there are too many for one page.
    ids: Option<BTreeSet<String>>,
    /// `None` for a disabled entity.
    cache: BTreeMap<String, Option<Identity>>,
    bytes: usize,
}

async fn read(session: &Session, request: Request) -> Result<Json, Failure> {
    Ok(session.find(request).await?.as_ref().map(data_of).into())
}

fn pairs(object: &Json) -> Vec<(String, String)> {
    without_nulls(object).into_iter().map(|(key, it)| (key, plain_text(&it))).collect()
}

fn texts(list: &Json) -> impl Iterator<Item = String> {
    elements(list).iter().map(plain_text)
}

impl Entities {
    pub(super) async fn list(session: &Session) -> Result<Self, Failure> {
        let page = read(session, Request::list("identity/entity/id")).await?;
        let is_whole = elements(&page["keys"]).len() < holdfast_types::limits::LIST_KEYS_MAX;
        Ok(Self { ids: is_whole.then(|| texts(&page["keys"]).collect()), ..Self::default() })
    }

    /// Call [`Self::fetch`] first.
    pub(super) fn get(&self, id: &str) -> Result<Option<&Identity>, Verdict> {
        match self.cache.get(id) {
            Some(None) => Err((Refused, "the entity is disabled")),
            None if !id.is_empty() => Err((Unjudged, "Holdfast does not have the entity")),
            found => Ok(found.and_then(Option::as_ref)),
        }
    }

    pub(super) async fn fetch(&mut self, session: &Session, id: &str) -> Result<(), Failure> {
        let is_id = !id.is_empty() && id.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        if self.cache.contains_key(id) || !self.ids.as_ref().map_or(is_id, |all| all.contains(id)) {
            return Ok(());
        }
        let entity = read(session, Request::get(&format!("identity/entity/id/{id}"))).await?;
        let alias = |alias: &Json| Alias {
            id: plain_text(&alias["id"]),
            mount_accessor: plain_text(&alias["mount_accessor"]),
            name: plain_text(&alias["name"]),
            metadata: pairs(&alias["metadata"]).into(),
            custom_metadata: pairs(&alias["custom_metadata"]),
        };
        let mut identity = Identity {
            id: id.to_owned(),
            name: plain_text(&entity["name"]),
            metadata: pairs(&entity["metadata"]),
            aliases: elements(&entity["aliases"]).iter().map(alias).collect(),
            groups: Vec::new(),
            policies: texts(&entity["policies"]).collect(),
        };
        for id in texts(&entity["group_ids"]) {
            let group = read(session, Request::get(&format!("identity/group/id/{id}"))).await?;
            let (name, metadata) = (plain_text(&group["name"]), pairs(&group["metadata"]));
            identity.groups.push(Group { id, name, metadata });
            identity.policies.extend(texts(&group["policies"]));
        }
        if self.bytes > CACHE_BYTES_MAX {
            (self.cache, self.bytes) = (BTreeMap::new(), 0);
        }
        if let Some(is_disabled) = entity["disabled"].as_bool() {
            self.bytes += format!("{identity:?}").len();
            self.cache.insert(id.to_owned(), (!is_disabled).then_some(identity));
        }
        Ok(())
    }
}
