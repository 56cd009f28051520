//! Which policies a person ends up with, and where each comes from.

use crate::admin::calls::{details, optional, text};
use crate::admin::policies;
use crate::api::{Client, Failure};
use crate::kit::{List, Note, Page, Row};
use crate::pages::access::texts;
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// Maximum number of groups of an entity that the web UI reads to explain its policies.
const GROUPS_MAX: usize = 200;

#[derive(Default)]
pub(super) struct Grants {
    /// The sources of each policy.
    sources: BTreeMap<String, Vec<String>>,
    /// Why there can be more.
    gaps: Vec<String>,
    /// The entity's groups that could be read, also the indirect ones.
    pub(super) groups: Vec<Json>,
}

impl Grants {
    fn add(&mut self, policies: &Json, source: &str) {
        for policy in texts(policies) {
            // The API returns names as they were written.
            self.sources.entry(policy.trim().to_lowercase()).or_default().push(source.to_owned());
        }
    }

    pub(super) fn gap(&mut self, text: &str) {
        self.gaps.push(text.to_owned());
    }

    /// Adds what the tokens of a userpass user get.
    pub(super) fn add_user(&mut self, user: &Json, source: &str) {
        self.add(&user["token_policies"], source);
        if user["token_no_default_policy"] != true {
            self.add(&Json::from(vec!["default"]), source);
        }
    }

    /// Adds the policies of an entity and its groups.
    pub(super) async fn add_entity(
        &mut self,
        client: Client<'_>,
        entity: &Json,
    ) -> Result<(), Failure> {
        self.add(&entity["policies"], &format!("the entity {}", text(&entity["name"])));
        let direct = texts(&entity["direct_group_ids"]);
        let mut ids = [direct.clone(), texts(&entity["inherited_group_ids"])].concat();
        let count = ids.len();
        ids.truncate(GROUPS_MAX);
        let mut groups = details(client, "identity/group/id", None, &ids).await?;
        groups.retain(Json::is_object);
        if groups.len() < count {
            let missing = count - groups.len();
            self.gap(&format!("{missing} of the entity's {count} groups were not read. You may lack the right, or there are more than {GROUPS_MAX}."));
        }
        for group in &groups {
            let mut source = format!("the group {}", text(&group["name"]));
            let members = texts(&group["member_group_ids"]);
            let through = groups.iter().find(|other| contains(&members, &other["id"]));
            if let Some(through) = through.filter(|_| !contains(&direct, &group["id"])) {
                source = format!("{source}, which contains {}", text(&through["name"]));
            }
            self.add(&group["policies"], &source);
        }
        self.groups = groups;
        Ok(())
    }

    /// Adds the list to a page.
    pub(super) async fn show(&self, client: Client<'_>, mut page: Page) -> Result<Page, Failure> {
        let existing = optional(client.list("sys/policies/acl").await)?;
        let rows = self.sources.iter().map(|(policy, sources)| {
            let is_missing = existing.as_ref().is_some_and(|all| !all.contains(policy));
            let link = match &existing {
                Some(_) if !is_missing => policies::address(policy),
                _ => String::new(),
            };
            Row::new(policy, &link)
                .note(&format!("from {}", sources.join("; ")))
                .tag("warn", if is_missing { "does not exist" } else { "" })
        });
        page = page.with(&List::new("Effective policies", "None found.").rows(rows));
        for gap in &self.gaps {
            page = page.with(&Note::new("warn", &format!("There can be more policies. {gap}")));
        }
        Ok(page)
    }
}

/// Whether a list has an ID from a response.
pub(super) fn contains(ids: &[String], id: &Json) -> bool {
    ids.iter().any(|one| one == text(id))
}
