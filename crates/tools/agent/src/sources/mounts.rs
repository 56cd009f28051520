//! How the paths of secrets are written: in the API, and as people write them.

use holdfast_client::{CallError, Client};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Known mounts, and the versions of their KV engines; 0 for other engines.
#[derive(Default)]
pub(super) struct Mounts(Mutex<BTreeMap<String, u64>>);

impl Mounts {
    /// The path in the API. KV version 2 has `data` or `metadata` after the mount, which people leave out.
    pub(super) async fn route(
        &self,
        client: &Client,
        path: &str,
        kind: &str,
    ) -> Result<String, CallError> {
        let (mount, version) = match self.find(path) {
            Some(known) => known,
            None => match client.sys().mount_of(path).await {
                Ok(mount) => {
                    let is_kv = ["kv", "generic"].contains(&mount.kind.as_str());
                    let version = if is_kv { mount.kv_version() } else { 0 };
                    // The path may start with a namespace or `auth/`, which the mount lacks.
                    let name = format!("/{}/", mount.path.trim_matches('/'));
                    let Some(at) = format!("/{path}/").find(&name) else {
                        return Ok(path.to_owned());
                    };
                    let found = (path[..at + name.len() - 2].to_owned(), version);
                    self.0.lock().insert(found.0.clone(), found.1);
                    found
                }
                // Only the request itself can say whether the token has access.
                Err(error) if error.status().is_some_and(|status| status < 500) => {
                    return Ok(path.to_owned());
                }
                Err(error) => return Err(error),
            },
        };
        let inner = path.strip_prefix(mount.as_str()).unwrap_or_default().trim_matches('/');
        let has_kind = match (kind, inner.split_once('/')) {
            ("metadata", _) => is_below(inner, kind),
            (_, Some((first, _))) => ["data", "metadata", "subkeys"].contains(&first),
            (_, None) => false,
        };
        if version < 2 || has_kind {
            return Ok(path.to_owned());
        }
        Ok(format!("{mount}/{kind}/{inner}").trim_matches('/').to_owned())
    }

    /// A path without the `data` or `metadata` that KV version 2 has after the mount. `None` if it is in no known KV mount.
    pub(super) fn kv_path(&self, path: &str) -> Option<String> {
        let path = path.split('?').next().unwrap_or_default().trim_matches('/');
        let (mount, version) = self.find(path)?;
        let inner = path.strip_prefix(mount.as_str())?.trim_matches('/');
        let (kind, rest) = inner.split_once('/').unwrap_or((inner, ""));
        let inner = match version {
            0 => return None,
            2.. if ["data", "metadata"].contains(&kind) => rest,
            _ => inner,
        };
        Some(format!("{mount}/{inner}").trim_matches('/').to_owned())
    }

    /// Whether a path that was routed is in a mount of KV version 2.
    pub(super) fn has_versions(&self, path: &str) -> bool {
        self.find(path).is_some_and(|(_, version)| version >= 2)
    }

    fn find(&self, path: &str) -> Option<(String, u64)> {
        let mounts = self.0.lock();
        let found = mounts.iter().rfind(|(mount, _)| is_below(path, mount));
        found.map(|(mount, version)| (mount.clone(), *version))
    }
}

/// The shortest equivalent path, as Go's `path.Clean` gives it. Vault's client applies it to each.
pub(crate) fn clean_path(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut kept = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if is_absolute || kept.last().is_some_and(|last| *last != "..") => {
                kept.pop();
            }
            part => kept.push(part),
        }
    }
    match kept.join("/") {
        path if is_absolute => format!("/{path}"),
        path if path.is_empty() => ".".to_owned(),
        path => path,
    }
}

/// Whether a path is another one, or below it.
pub(super) fn is_below(path: &str, other: &str) -> bool {
    let rest = path.strip_prefix(other);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The longest path that all of these are at or below; empty if they have nothing in common.
pub(super) fn common_path(paths: impl Iterator<Item = String>) -> Option<String> {
    paths.reduce(|one, other| {
        let common = one.split('/').zip(other.split('/')).take_while(|(one, other)| one == other);
        common.map(|(part, _)| part).collect::<Vec<_>>().join("/")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_changes_match_those_of_templates() {
        let mounts = Mounts::default();
        mounts.0.lock().extend([
            ("secret".to_owned(), 2),
            ("old".to_owned(), 1),
            ("pki".to_owned(), 0),
        ]);
        for (path, expected) in [
            ("secret/data/app/db", Some("secret/app/db")),
            ("/secret/app/db?version=1", Some("secret/app/db")),
            ("secret/metadata", Some("secret")),
            ("old/data/a", Some("old/data/a")),
            ("pki/ca_chain", None),
            ("other/a", None),
        ] {
            assert_eq!(mounts.kv_path(path).as_deref(), expected, "{path}");
        }
        assert!(is_below("secret/a", "secret") && !is_below("secrets/a", "secret"));
        let common = |paths: &[&str]| common_path(paths.iter().map(|path| (*path).to_owned()));
        assert_eq!(common(&[]), None);
        assert_eq!(common(&["secret/app/db"]).unwrap(), "secret/app/db");
        assert_eq!(common(&["secret/app/db", "secret/app/dc"]).unwrap(), "secret/app");
        assert_eq!(common(&["secret/a", "old/a"]).unwrap(), "");
    }
}
