//! What the conversions of mounts get.

use crate::view::View;
use zeroize::Zeroizing;

/// An entry of Vault's tables of secrets engines and auth methods.
pub(crate) struct Mount<'a> {
    /// With a trailing slash, and with `auth/` for auth methods.
    pub(crate) path: String,
    /// The type as Holdfast calls it: `kv` for `generic`, and without the `ns_` of built-in mounts in namespaces.
    pub(crate) kind: String,
    pub(crate) accessor: String,
    pub(crate) backend_aware_uuid: String,
    /// The option `version`; empty if it is not set.
    pub(crate) version: String,
    /// It becomes the mount of an external plugin.
    pub(crate) is_plugin: bool,
    /// Its storage: `logical/UUID/`, `auth/UUID/`, or `sys/token/` for the token store.
    pub(crate) view: View<'a>,
}

impl Mount<'_> {
    /// Whether Holdfast has or runs its type, if it is an auth method.
    pub(crate) fn is_known_method(&self) -> bool {
        self.is_plugin || crate::auth::KINDS.contains(&self.kind.as_str())
    }
}

/// A namespace of the source.
pub(crate) struct Namespace<'a> {
    /// Vault's ID, which ends the tokens and lease IDs of other namespaces than `root`.
    pub(crate) id: String,
    /// With a trailing slash; empty for the root namespace.
    pub(crate) path: String,
    /// Its storage, which contains `sys/policy/` and `sys/expire/`.
    pub(crate) view: View<'a>,
    /// All its mounts, including the built-in ones and those that do not move.
    pub(crate) mounts: Vec<Mount<'a>>,
}

/// A key of Vault's barrier.
pub(crate) struct Term {
    pub(crate) number: u32,
    pub(crate) key: Zeroizing<Vec<u8>>,
}

/// What applies to the whole conversion.
pub(crate) struct Source<'a> {
    /// The storage of the root namespace, which contains `core/`.
    pub(crate) root: View<'a>,
    pub(crate) namespaces: &'a [Namespace<'a>],
    pub(crate) terms: &'a [Term],
    pub(crate) options: &'a crate::Options,
}
