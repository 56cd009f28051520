//! The cluster setting `vault_create_update`: whether a first write needs the capability that it needs in Vault.
//!
//! It gives stored policies their meaning. Unlike the other cluster settings, it is therefore restored with them: a
//! snapshot from before the switch turns it off.

use holdfast_access::create_update::{CreateUpdateStatus, MountedRoutes, SwitchedRoute};
use holdfast_access::policies;
use holdfast_barrier::{FormatGate, Name, Txn, TxnError};
use holdfast_contract::{Class as KindClass, Effect, Kinds, Method, Operation, mounts, namespaces};
use holdfast_types::{Class, NamespaceId};
use zeroize::Zeroizing;

pub const SETTING: &str = "vault_create_update";
/// Maximum size in bytes of the policies that `sys/migration` examines. With more, its list is marked as incomplete.
const EXAMINED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum number of affected policy rules that `sys/migration` lists. With more, the list is marked as incomplete.
const AFFECTED_MAX: usize = 10_000;

/// An empty record that exists while the setting is on.
fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with(SETTING)
}

pub fn is_as_vault(txn: &mut Txn) -> Result<bool, TxnError> {
    txn.contains(&name())
}

pub fn set(txn: &mut Txn, as_vault: bool) -> Result<(), TxnError> {
    if !as_vault {
        return txn.delete(&name());
    }
    if !txn.supports(FormatGate::VAULT_CREATE_UPDATE)? {
        return Err(TxnError::NeedsUpgrade(SETTING));
    }
    txn.put(&name(), Zeroizing::default())
}

/// Leaves out routes that only use a record: without it, they fail with either capability.
fn switched_routes(kinds: &Kinds) -> Vec<SwitchedRoute> {
    let shows = |it: &Method| it.operation == Operation::Read && it.effect == Effect::Read;
    let mut found = Vec::new();
    for kind in kinds.iter() {
        let class = if kind.class == KindClass::Auth { "auth/" } else { "" };
        let routes = kind.routes.iter().copied().flatten();
        for route in routes.filter(|route| route.methods.iter().any(shows)) {
            found.extend(route.exists_if_as_vault.map(|creates| SwitchedRoute {
                kind: format!("{class}{}", kind.name),
                pattern: route.pattern.to_owned(),
                vault_requires_create: creates,
            }));
        }
    }
    found
}

pub fn status(txn: &mut Txn, kinds: &Kinds) -> Result<CreateUpdateStatus, TxnError> {
    let mut status = CreateUpdateStatus {
        as_vault: is_as_vault(txn)?,
        can_switch: txn.supports(FormatGate::VAULT_CREATE_UPDATE)?,
        routes: Vec::new(),
        affected: Vec::new(),
        complete: true,
    };
    if status.as_vault {
        return Ok(status);
    }
    status.routes = switched_routes(kinds);
    let (all, mut mounted) = (namespaces::with_root(txn)?, MountedRoutes::default());
    for namespace in &all {
        for mount in Txn::unverified(txn, |txn| mounts::committed(txn, namespace.id))? {
            mounted.add(&status.routes, &namespace.path, &mount.path, &mount.kind);
        }
    }
    let (affected, mut bytes) = (&mut status.affected, 0);
    'scan: for namespace in &all {
        let mut cursor = Vec::new();
        while let page @ [_, ..] =
            &Txn::unverified(txn, |txn| policies::page(txn, namespace.id, &mut cursor))?[..]
        {
            for (name, stored) in page {
                // A policy that cannot be parsed denies everything, before and after the switch.
                if let Some(policy) = stored.policy() {
                    affected.extend(mounted.affecting(&namespace.path, name, policy));
                }
                bytes += stored.text.len();
                if bytes > EXAMINED_BYTES_MAX || affected.len() > AFFECTED_MAX {
                    status.complete = false;
                    break 'scan;
                }
            }
        }
    }
    affected.truncate(AFFECTED_MAX);
    affected.sort_by(|a, b| (&a.namespace, &a.policy).cmp(&(&b.namespace, &b.policy)));
    Ok(status)
}
