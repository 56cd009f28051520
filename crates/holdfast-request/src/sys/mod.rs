//! The routes below `sys/`.

mod automatic_seals;
mod ceremonies;
mod control_group;
mod events;
mod incident;
mod jobs;
mod keyring;
mod leases;
mod lockouts;
mod logins;
mod members;
mod mfa;
mod mount_settings;
mod mounts;
mod namespaces;
mod node;
mod quotas;
mod remount;
mod restored;
mod rights;
mod rotations;
mod snapshots;
mod unusual;
mod visible;
mod wrapping;

use holdfast_contract::{Class, Kind, Route};

pub(crate) use rights::filter_keys;

/// Routes of actions of the node itself.
pub(crate) static NODE_ROUTES: &[&[Route]] = &[
    node::ROUTES,
    automatic_seals::ROUTES,
    ceremonies::ROUTES,
    members::NODE_ROUTES,
    snapshots::NODE_ROUTES,
];

/// The mount kind of `sys/`.
pub(crate) static SYSTEM: Kind = Kind::new(
    "system",
    Class::Builtin,
    "Administration of the cluster: mounts, policies, leases, lockouts, seal.",
    &[
        node::ROUTES,
        automatic_seals::ROUTES,
        members::NODE_ROUTES,
        members::ROUTES,
        snapshots::NODE_ROUTES,
        crate::snapshots::schedule::ROUTES,
        ceremonies::ROUTES,
        mounts::ROUTES,
        visible::ROUTES,
        leases::ROUTES,
        control_group::ROUTES,
        events::ROUTES,
        incident::ROUTES,
        jobs::ROUTES,
        lockouts::ROUTES,
        rights::ROUTES,
        rotations::ROUTES,
        keyring::ROUTES,
        mfa::ROUTES,
        namespaces::ROUTES,
        wrapping::ROUTES,
        remount::ROUTES,
        restored::ROUTES,
        unusual::ROUTES,
        quotas::ROUTES,
        holdfast_access::POLICY_ROUTES,
        holdfast_audit::ROUTES,
        crate::audit_search::ROUTES,
        holdfast_engines::SYS_TOOLS,
        holdfast_engines::MANAGED_KEYS,
        holdfast_engines::sync::DESTINATIONS,
        holdfast_engines::sync::ASSOCIATIONS,
    ],
)
.jobs(crate::approvals::JOBS)
.events(&crate::unusual::EVENTS);
