//! The routes below `sys/`.

pub(crate) mod cors;
mod declarations;
mod deleted_mounts;
pub(crate) mod diagnostics;
mod imports;
pub(crate) mod kv;
mod mount_settings;
mod mounts;
mod namespaces;
mod node;
pub(crate) mod openapi;
mod plugin_mounts;
mod plugins;
mod remount;
pub(crate) mod restore;
mod rotations;
pub(crate) mod ui_headers;
pub(crate) mod versions;
mod visible_mounts;

use crate::features::{
    anomalies, approvals, audit_search, capabilities, events, incident, leases, lockout, login,
    migration, quotas, wrapping,
};
use crate::{background, gameday};
use holdfast_backup as backup;
use holdfast_ceremonies as ceremonies;
use holdfast_contract::{Class, Kind, Route};
use holdfast_membership as membership;
use holdfast_types::CanonPath;

/// Routes of actions of the node itself.
pub(crate) static NODE_ROUTES: &[&[Route]] = &[
    node::ROUTES,
    diagnostics::ROUTES,
    ceremonies::auto_unseal::routes::ROUTES,
    ceremonies::routes::ROUTES,
    ceremonies::holders::ROUTES,
    gameday::faults::ROUTES,
    membership::routes::NODE_ROUTES,
    backup::routes::NODE_ROUTES,
];

/// The mount kind of `sys/`.
pub(crate) static SYSTEM: Kind = Kind::new(
    "system",
    Class::Builtin,
    "Administration of the cluster: mounts, policies, leases, lockouts, seal.",
    &[
        node::ROUTES,
        diagnostics::ROUTES,
        ceremonies::auto_unseal::routes::ROUTES,
        membership::routes::NODE_ROUTES,
        membership::routes::ROUTES,
        membership::settings::ROUTES,
        gameday::faults::ROUTES,
        gameday::results::ROUTES,
        backup::routes::NODE_ROUTES,
        backup::schedule::ROUTES,
        ceremonies::routes::ROUTES,
        ceremonies::holders::ROUTES,
        mounts::ROUTES,
        deleted_mounts::ROUTES,
        visible_mounts::ROUTES,
        declarations::ROUTES,
        cors::ROUTES,
        ui_headers::ROUTES,
        plugins::ROUTES,
        versions::ROUTES,
        membership::clock::ROUTES,
        leases::routes::ROUTES,
        approvals::routes::ROUTES,
        events::routes::ROUTES,
        incident::ROUTES,
        background::jobs::routes::ROUTES,
        lockout::routes::ROUTES,
        capabilities::ROUTES,
        rotations::ROUTES,
        ceremonies::keyring::routes::ROUTES,
        login::routes::ROUTES,
        namespaces::ROUTES,
        wrapping::routes::ROUTES,
        remount::ROUTES,
        restore::ROUTES,
        restore::status::ROUTES,
        kv::ROUTES,
        backup::restore::resumption::ROUTES,
        migration::ROUTES,
        anomalies::routes::ROUTES,
        quotas::routes::ROUTES,
        holdfast_access::POLICY_ROUTES,
        holdfast_audit::ROUTES,
        audit_search::ROUTES,
        holdfast_engines::SYS_TOOLS,
        holdfast_host::MANAGED_KEYS,
        holdfast_host::sync::DESTINATIONS,
        holdfast_host::sync::ASSOCIATIONS,
    ],
)
.held(&[])
.jobs(approvals::JOBS)
.sys_imports(&[imports::IMPORTS, leases::IMPORTS])
.events(&anomalies::EVENTS);

/// Whether a path is that of a route with [`Route::ignores_namespace`].
pub(crate) fn ignores_namespace(path: &CanonPath) -> bool {
    let rest = path.as_str().trim_end_matches('/').strip_prefix("sys/");
    let mut routes = SYSTEM.routes.iter().copied().flatten();
    rest.is_some_and(|rest| routes.any(|route| route.ignores_namespace && route.pattern == rest))
}
