//! Secrets engines.

pub(crate) mod aws;
pub(crate) mod azure;
pub(crate) mod database;
mod dynamic;
pub(crate) mod gcp;
pub(crate) mod kubernetes;
pub(crate) mod kv;
pub(crate) mod ldap;
pub(crate) mod lease;
pub(crate) mod pki;
pub(crate) mod rabbitmq;
pub(crate) mod ssh;
pub(crate) mod totp;
pub(crate) mod transit;

use crate::Error;
use crate::item::Out;
use crate::source::Mount;

/// Converts the records of one mount.
pub(crate) type Convert = fn(&Mount<'_>, &mut Out<'_>) -> Result<(), Error>;

/// The conversion of a type; `None` if Holdfast has no such engine.
pub(crate) fn conversion(kind: &str) -> Option<Convert> {
    let convert: Convert = match kind {
        "aws" => aws::convert,
        "azure" => azure::convert,
        "database" => database::convert,
        "gcp" => gcp::convert,
        "kubernetes" => kubernetes::convert,
        "kv" => kv::convert,
        "ldap" => ldap::convert,
        "pki" => pki::convert,
        "rabbitmq" => rabbitmq::convert,
        "ssh" => ssh::convert,
        "totp" => totp::convert,
        "transit" => transit::convert,
        _ => return None,
    };
    Some(convert)
}
