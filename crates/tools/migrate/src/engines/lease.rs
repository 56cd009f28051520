//! The data with which each engine renews and revokes a lease of Vault.

use super::{aws, azure, database, gcp, kubernetes, ldap, pki, rabbitmq, ssh};
use crate::Error;
use crate::record::Record;
use crate::source::Mount;
use serde_json::Value as Json;

/// The kind's own data for one of Vault's lease records; `None` if there is nothing to revoke.
pub(crate) fn data(mount: &Mount<'_>, lease: &Json) -> Result<Option<Json>, Error> {
    if mount.is_plugin {
        return crate::plugins::lease(mount, lease);
    }
    let internal = Record::of(lease["secret"]["internal_data"].clone())?;
    match mount.kind.as_str() {
        "aws" => aws::lease(internal, lease).map(Some),
        "azure" => azure::lease(internal).map(Some),
        "database" => database::lease(mount, internal).map(Some),
        "gcp" => gcp::lease(internal),
        "kubernetes" => kubernetes::lease(internal).map(Some),
        "kv" => Ok(None),
        "ldap" => ldap::lease(internal, lease).map(Some),
        "pki" => pki::lease_data(mount, lease),
        "rabbitmq" => rabbitmq::lease(internal, lease).map(Some),
        "ssh" => ssh::lease_data(mount, lease),
        kind => Err(Error::Record(format!(
            "Holdfast cannot revoke the leases of a mount of the type {kind:?}; move the mount to a plugin, or revoke them in Vault"
        ))),
    }
}
