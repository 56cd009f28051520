//! Engines other than KV have their pages elsewhere.

use crate::api::Failure;
use crate::browser::Browser;
use crate::kit::{generated, url};
use crate::reply::{Reply, redirect};

/// The page for daily use, if the type has one besides the generated pages. `mount` has no trailing slash.
pub(crate) fn engine_page(mount: &str, kind: &str) -> Option<String> {
    let page = match kind {
        "pki" => "/ui/admin/pki",
        "transit" => "/ui/admin/transit",
        "aws" | "azure" | "database" | "kubernetes" | "ldap" | "rabbitmq" => {
            "/ui/admin/credentials"
        }
        _ => return None,
    };
    Some(url(page, &[("mount", mount)]))
}

pub(super) fn answer(_: &Browser<'_>, mount: &str, kind: &str) -> Result<Reply, Failure> {
    let page = engine_page(mount.trim_end_matches('/'), kind);
    Ok(redirect(&page.unwrap_or_else(|| generated(mount))))
}
