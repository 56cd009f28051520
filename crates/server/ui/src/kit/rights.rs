//! What the user's policies allow.

use crate::api::{Client, grants};
use std::collections::BTreeMap;

/// Paths in one request for capabilities.
const BATCH: usize = 500;

/// The user's capabilities on some paths.
pub(crate) struct Rights(BTreeMap<String, Vec<String>>);

impl Rights {
    /// The path of a list ends with a slash. If the user may not ask, pages offer everything, and the API decides.
    pub(crate) async fn ask<P: AsRef<str> + Sync>(client: Client<'_>, paths: &[P]) -> Self {
        let paths: Vec<&str> = paths.iter().map(AsRef::as_ref).collect();
        let mut rights = BTreeMap::new();
        for batch in paths.chunks(BATCH) {
            let granted = client.capabilities(batch).await;
            for (path, granted) in batch.iter().zip(granted) {
                rights.insert((*path).to_owned(), granted);
            }
        }
        Self(rights)
    }

    /// False for a path that was not asked about.
    pub(crate) fn may(&self, path: &str, capability: &str) -> bool {
        let granted = self.0.get(path);
        granted.is_some_and(|granted| grants(granted, &[capability]))
    }

    pub(crate) fn may_write(&self, path: &str) -> bool {
        self.may(path, "create") || self.may(path, "update")
    }
}
