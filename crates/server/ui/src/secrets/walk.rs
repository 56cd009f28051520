//! Finds all secrets of a KV engine that the user may list: with SCAN where a policy allows it, and otherwise folder by
//! folder.

use crate::api::{Ask, Client, Failure, names};
use crate::kit::Rights;
use crate::text::{elements, members_of};
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// Maximum number of folders per mount that the web UI lists or scans for a search or for the expiry page.
const FOLDERS_MAX: usize = 1_000;
/// Secrets per request for details. The API allows 1,024.
const PAGE: usize = 1_000;

/// The response to one LIST or SCAN.
pub(crate) struct FolderListing {
    /// Its path in the mount: empty, or with a trailing slash.
    pub(crate) folder: String,
    method: &'static str,
    /// Sorted.
    names: Option<Vec<String>>,
}

/// The folders below `root` in which the user's policies allow a listing. The user may not be able to list those above.
pub(super) fn granted_folders(patterns: &Json, root: &str) -> BTreeSet<String> {
    let may_list = |rule: &Json| {
        ["list", "scan"]
            .iter()
            .any(|name| elements(&rule["capabilities"]).contains(&(*name).into()))
    };
    let folder = |(pattern, _): (&String, &Json)| {
        let below = pattern.strip_prefix(root)?;
        Some(match below.find(['*', '+']) {
            Some(at) => below[..below[..at].rfind('/')? + 1].to_owned(),
            None => format!("{}/", Some(below.trim_end_matches('/')).filter(|it| !it.is_empty())?),
        })
    };
    members_of(patterns).filter(|(_, rule)| may_list(rule)).filter_map(folder).collect()
}

/// Lists all that the user may list below `root`, such as `secret/metadata/`. Also returns why secrets can be missing.
pub(crate) async fn walk(
    client: Client<'_>,
    root: &str,
    patterns: &Json,
) -> (Vec<FolderListing>, Vec<String>) {
    let (mut found, mut gaps) = (Vec::<FolderListing>::new(), Vec::new());
    let mut seen = granted_folders(patterns, root);
    seen.insert(String::new());
    let (mut next, mut left) = (Vec::from_iter(seen.clone()), FOLDERS_MAX);
    while !next.is_empty() {
        let folders = std::mem::take(&mut next);
        let paths: Vec<String> = folders.iter().map(|folder| format!("{root}{folder}")).collect();
        let rights = Rights::ask(client, &paths).await;
        for (folder, path) in folders.into_iter().zip(&paths) {
            if found.iter().any(|above| above.method == "SCAN" && folder.starts_with(&above.folder))
            {
                continue;
            }
            if left == 0 {
                gaps.push(format!("{root} has more than {FOLDERS_MAX} folders. With `scan` on it, all are examined."));
                return (found, gaps);
            }
            left -= 1;
            match list(client, &rights, path).await {
                Ok(Some((method, names))) => {
                    let below = names
                        .iter()
                        .filter(|name| name.ends_with('/'))
                        .map(|name| format!("{folder}{name}"));
                    next.extend(below.filter(|below| seen.insert(below.clone())));
                    found
                        .retain(|earlier| method == "LIST" || !earlier.folder.starts_with(&folder));
                    found.push(FolderListing { folder, method, names: Some(names) });
                }
                Ok(None) => {}
                Err(failure) => gaps.push(format!("Could not list {path}: {}", failure.text())),
            }
        }
    }
    (found, gaps)
}

/// `None` if the user may not list the folder.
async fn list(
    client: Client<'_>,
    rights: &Rights,
    path: &str,
) -> Result<Option<(&'static str, Vec<String>)>, Failure> {
    for (method, capability) in [("SCAN", "scan"), ("LIST", "list")] {
        if rights.may(path, capability) {
            match client.listing(Ask::new(method, path)).await {
                // The rights are a guess if the user may not ask for them, and a scan has a limit.
                Err(failure)
                    if method == "SCAN" && rights.may(path, "list") && failure.status < 500 => {}
                listed => return Ok(Some((method, names(&listed?)))),
            }
        }
    }
    Ok(None)
}

impl FolderListing {
    /// Lists one folder.
    pub(super) async fn of(client: Client<'_>, root: &str, folder: &str) -> Result<Self, Failure> {
        let names = client.list(&format!("{root}{folder}")).await?;
        Ok(Self { folder: folder.to_owned(), method: "LIST", names: Some(names) })
    }

    /// A whole mount whose names are unknown. Its details end with the first page that is not full.
    pub(crate) const fn unknown() -> Self {
        Self { folder: String::new(), method: "SCAN", names: None }
    }

    /// The names of the secrets, relative to the folder.
    pub(crate) fn secrets(&self) -> impl DoubleEndedIterator<Item = &String> {
        self.names.iter().flatten().filter(|name| !name.ends_with('/'))
    }

    /// Requests the listing again in pages, and passes on each name with its `key_info`, if it has one.
    pub(crate) async fn details(
        &self,
        client: Client<'_>,
        root: &str,
        query: &[(&str, &str)],
        mut visit: impl FnMut(&str, &Json),
    ) -> Result<(), Failure> {
        let path = format!("{root}{}", self.folder);
        let (mut after, mut limit) = (String::new(), PAGE);
        while self.names.is_none() || self.secrets().next_back().is_some_and(|last| after < *last) {
            let mut ask = Ask::new(self.method, &path).query("limit", limit).query("after", &after);
            for (name, value) in query {
                ask = ask.query(name, value);
            }
            let page = match client.listing(ask).await {
                // The secrets of this page are too large.
                Err(failure) if limit > 1 && failure.text().starts_with("limit:") => {
                    limit /= 2;
                    continue;
                }
                page => page?,
            };
            members_of(&page["key_info"]).for_each(|(name, info)| visit(name, info));
            if self.names.is_none() && elements(&page["keys"]).len() < limit {
                break;
            }
            // A policy's filter can hide a whole page.
            after = names(&page).pop().ok_or_else(|| {
                Failure::invalid(
                    "some secrets were deleted meanwhile, or a policy filters the list",
                )
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn folders_come_from_the_rules_that_allow_a_listing() {
        let rule = |capability| json!({ "capabilities": [capability] });
        let patterns = json!({
            "kv/metadata/a/": rule("scan"), "kv/metadata/b": rule("list"), "kv/metadata/c/d*": rule("list"),
            "kv/metadata/e/+/f/*": rule("list"), "kv/metadata/*": rule("list"), "kv/metadata/g/": rule("read"),
            "other/metadata/h/": rule("list"),
        });
        assert_eq!(
            Vec::from_iter(granted_folders(&patterns, "kv/metadata/")),
            ["a/", "b/", "c/", "e/"]
        );
    }
}
