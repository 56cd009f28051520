//! Location of a secret: its mount, the KV version, and the path inside the mount.

use super::SecretPath;
use crate::dialect::Dialect;
use crate::failure::Failure;
use crate::output::quoted;
use crate::session::Session;
use holdfast_access::KV2_ROUTES;
use holdfast_client::Mount;

/// Location of a secret.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Location {
    mount: String,
    path: String,
    version: u64,
}

impl SecretPath {
    /// Asks the server for the mount of the path.
    pub(super) async fn locate(&self, session: &Session) -> Result<Location, Failure> {
        let full_path = match &self.mount {
            Some(mount) => format!("{}/{}", mount.trim_matches('/'), self.path.trim_matches('/')),
            None => self.path.trim_matches('/').to_owned(),
        };
        let location = Location::find(session, &session.dialect().path(&full_path)).await?;
        if self.mount.is_none() && !session.is_vault() {
            location.refuse_api_path()?;
        }
        Ok(location)
    }
}

/// The secret at a path of KV version 2 that is no API path.
fn without_route(mount: &Mount, path: &str, session: &Session) -> Option<Location> {
    let location = Location::new(mount, path, session.dialect()).ok();
    let is_for_kv = |location: &Location| {
        let first = location.path.split('/').next().unwrap_or_default();
        location.is_versioned() && !first.is_empty() && !KV2_ROUTES.contains(&first)
    };
    location.filter(is_for_kv)
}

/// The API path of such a secret.
pub(crate) fn data_path(mount: &Mount, path: &str, session: &Session) -> Option<String> {
    without_route(mount, path, session).map(|location| location.route("data"))
}

/// The `kv` command for a path that lacks the `data/` of the API, after an error about this path; otherwise nothing.
pub(crate) fn suggestion(mount: &Mount, path: &str, session: &Session) -> String {
    match without_route(mount, path, session) {
        Some(location) => format!(
            ". For KV version 2, use `holdfast kv get {}{}` or `kv put`",
            quoted(&location.shown()),
            session.namespace_flag()
        ),
        None => String::new(),
    }
}

/// The API path of a secret, which people may give without the `data/` of KV version 2.
pub(crate) async fn api_path(session: &Session, path: &str) -> String {
    let path = path.trim_matches('/');
    let mount = session.client.sys().mount_of(path).await;
    let location = mount.ok().and_then(|mount| Location::new(&mount, path, session.dialect()).ok());
    match location {
        Some(own) if own.is_versioned() && !own.path.starts_with("data/") => own.route("data"),
        _ => path.to_owned(),
    }
}

impl Location {
    /// Asks the server for the mount of a path that begins with it.
    pub(crate) async fn find(session: &Session, full_path: &str) -> Result<Self, Failure> {
        if full_path.trim_matches('/').is_empty() && !session.is_vault() {
            return Err(Failure::local("the path must begin with a KV mount, such as secret/"));
        }
        let sys = session.client.sys();
        let mount = sys.mount_of(full_path.trim_matches('/')).await?;
        Self::new(&mount, full_path, session.dialect())
    }

    /// The path of the mount.
    pub(crate) fn mount(&self) -> &str {
        &self.mount
    }

    /// The root of an engine of KV version 2.
    pub(crate) fn versioned(mount: &str) -> Self {
        Self { mount: mount.trim_matches('/').to_owned(), path: String::new(), version: 2 }
    }

    /// The path of a key below this one, as people write it.
    pub(crate) fn below(&self, key: &str) -> String {
        format!("{}/{key}", self.shown().trim_end_matches('/'))
    }

    /// The path inside the mount.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Another path in the same mount.
    pub(crate) fn at(&self, path: &str) -> Self {
        Self { mount: self.mount.clone(), path: path.to_owned(), version: self.version }
    }

    /// The path as people write it.
    pub(crate) fn shown(&self) -> String {
        format!("{}/{}", self.mount, self.path)
    }

    /// The path as people write it, and the one that policies and the API need.
    pub(super) fn in_both_forms(&self) -> String {
        format!("{} (in policies: {})", self.shown(), self.route("data"))
    }

    /// Refuses `secret/data/app`, the API's path of `secret/app`. Otherwise `put` would store another secret, and `delete` would
    /// leave the one that is meant.
    pub(crate) fn refuse_api_path(&self) -> Result<(), Failure> {
        let Some(path) = self.path.strip_prefix("data/").filter(|_| self.is_versioned()) else {
            return Ok(());
        };
        Err(Failure::local(format!(
            "{} is an API path. Did you mean {}? For a secret that is really named {}, put --mount {} before {}",
            self.shown(),
            self.at(path).shown(),
            self.path,
            self.mount,
            self.path
        )))
    }

    fn new(mount: &Mount, full_path: &str, dialect: Dialect) -> Result<Self, Failure> {
        let root = mount.path.trim_matches('/');
        // Vault treats every other engine, such as the cubbyhole, as KV version 1.
        if mount.kind != "kv" && mount.kind != "generic" && !dialect.is_vault() {
            return Err(Failure::local(format!("{root}/ has the type {}, not kv", mount.kind)));
        }
        let path = full_path.trim_matches('/').strip_prefix(root);
        let path =
            path.filter(|path| path.is_empty() || path.starts_with('/')).ok_or_else(|| {
                Failure::local(format!(
                    "the server returned the mount {root}/, which does not contain the path"
                ))
            })?;
        Ok(Self {
            mount: root.to_owned(),
            path: path.trim_matches('/').to_owned(),
            version: mount.kv_version(),
        })
    }

    /// Whether the mount is KV version 2.
    pub(crate) const fn is_versioned(&self) -> bool {
        self.version >= 2
    }

    /// Returns an error unless the mount is KV version 2.
    pub(crate) fn require_versions(&self) -> Result<(), Failure> {
        if self.is_versioned() {
            return Ok(());
        }
        Err(Failure::local(format!("this needs KV version 2, but {}/ is KV version 1", self.mount)))
    }

    /// The API path of the secret. KV version 2 has `kind` (`data`, `metadata`, `destroy`, ...) after the mount.
    pub(crate) fn route(&self, kind: &str) -> String {
        let parts = if self.is_versioned() {
            vec![&*self.mount, kind, &*self.path]
        } else {
            vec![&*self.mount, &*self.path]
        };
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount(path: &str, version: Option<&str>) -> Mount {
        let options = version.map(|version| serde_json::json!({ "version": version }));
        serde_json::from_value(
            serde_json::json!({ "type": "kv", "path": path, "options": options }),
        )
        .unwrap()
    }

    fn route(mount: &Mount, path: &str, kind: &str) -> Option<String> {
        Location::new(mount, path, Dialect::Holdfast).ok().map(|location| location.route(kind))
    }

    #[test]
    fn route_depends_on_kv_version() {
        let two = mount("team/kv/", Some("2"));
        assert_eq!(route(&two, "team/kv/a/b", "data").unwrap(), "team/kv/data/a/b");
        assert_eq!(route(&two, "/team/kv/", "metadata").unwrap(), "team/kv/metadata");
        let one = mount("kv/", None);
        assert_eq!(route(&one, "kv/a/b", "data").unwrap(), "kv/a/b");
        assert_eq!(route(&one, "kv", "metadata").unwrap(), "kv");
        assert_eq!(route(&one, "kvx/a", "data"), None);
    }

    #[test]
    fn other_engine_types_are_refused() {
        let mut other = mount("cubbyhole/", None);
        other.kind = "cubbyhole".to_owned();
        let Err(failure) = Location::new(&other, "cubbyhole/a", Dialect::Holdfast) else {
            panic!("refused")
        };
        assert!(failure.text.contains("not kv"), "{}", failure.text);
    }
}
