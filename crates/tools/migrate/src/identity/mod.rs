//! The identity store: entities, groups, login MFA and OIDC.

mod entities;
mod mfa;
mod oidc;
mod protobuf;

pub use entities::alias_digest;

use crate::Error;
use crate::item::Out;
use crate::source::{Namespace, Source};

pub(crate) fn convert(
    source: &Source<'_>,
    namespace: &Namespace<'_>,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    // First, so that no login comes between a user and the enforcement for it.
    let methods = mfa::convert(source, namespace, out)?;
    let Some(mount) = namespace.mounts.iter().find(|mount| mount.kind == "identity") else {
        return Ok(());
    };
    mount.view.ignore("casesensitivity");
    entities::convert(namespace, &mount.view, &methods, out)?;
    oidc::convert(source, &mount.view, out)
}

/// Whether a record with this `namespace_id` belongs to the namespace in whose storage it is.
fn is_of(namespace: &Namespace<'_>, id: &str) -> bool {
    id.is_empty() || id == namespace.id
}
