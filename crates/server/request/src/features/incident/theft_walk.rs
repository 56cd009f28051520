//! Visits everything that a thief of the state could use, in all namespaces and in as many transactions as that takes.

use holdfast_access::token_leases::{TokenLeases, lineage};
use holdfast_access::tokens;
use holdfast_barrier::Txn;
use holdfast_contract::held_secrets::{HeldScan, HeldSecret, PAGE, StolenKind};
use holdfast_contract::mount_walk::{MountVisit, MountWalk};
use holdfast_contract::{
    Lease, LeaseState, Lookups, MountEntry, Refusal, SysContext, mounts, namespaces,
};
use holdfast_core::mount_retention;
use holdfast_lease::leases;
use holdfast_membership::members;
use holdfast_wire::theft::Remedy;
use serde_json::json;
use std::collections::BTreeSet;

/// Number of pages of tokens or of a mount's secrets after which a transaction ends.
const PAGES_AT_ONCE: usize = 200;
/// Number of secrets after which a transaction reads no further page.
const SECRETS_AT_ONCE: usize = 800;

/// A secret with paths from the root namespace.
#[derive(Clone)]
pub(super) struct Visited {
    pub(super) secret: HeldSecret,
    /// If it is in a deleted mount: the request that purges that, and the mount's path.
    pub(super) deleted: Option<(Remedy, String)>,
    /// Its mount's ID and its path there, which a move does not change. Empty unless it outlives its deletion.
    pub(super) place: String,
}

/// Which of the three sources a walk reads.
#[derive(Clone, Copy, Default)]
pub(super) struct Sources {
    /// Those created until this time.
    pub(super) tokens: Option<u64>,
    pub(super) leases: bool,
    /// With the cut-off for stored secrets.
    pub(super) mounts: Option<u64>,
}

#[derive(Clone, Default)]
struct MountPosition {
    /// The leases are number 0, and then come the kind's lists.
    list: usize,
    scan: HeldScan,
    pages: usize,
    found: Vec<Visited>,
    unknown_kinds: BTreeSet<String>,
}

#[derive(Clone)]
pub(super) struct StolenWalk {
    sources: Sources,
    has_begun: bool,
    token_cursor: Vec<u8>,
    mounts: MountWalk<MountPosition>,
}

impl StolenWalk {
    pub(super) fn new(txn: &mut Txn, sources: Sources) -> Result<Self, Refusal> {
        let mut all = Vec::new();
        if sources.leases || sources.mounts.is_some() {
            all.extend(namespaces::with_root(txn)?.iter().map(|namespace| namespace.id));
        }
        Ok(Self {
            sources,
            has_begun: false,
            token_cursor: Vec::new(),
            mounts: MountWalk::new("", all),
        })
    }

    /// The types of mounts that do not say what they hold.
    pub(super) const fn unknown_kinds(&self) -> &BTreeSet<String> {
        &self.mounts.found.unknown_kinds
    }

    /// One transaction's part, and whether it was the last. The commit does not verify what it reads.
    pub(super) fn step(
        &mut self,
        ctx: &mut SysContext<'_>,
    ) -> Result<(Vec<Visited>, bool), Refusal> {
        ctx.unverified(|ctx| {
            let own = |secret| Visited { secret, deleted: None, place: String::new() };
            if !std::mem::replace(&mut self.has_begun, true) && self.sources.mounts.is_some() {
                return Ok((cluster_keys(ctx.txn)?.into_iter().map(own).collect(), false));
            }
            if let Some(until_ms) = self.sources.tokens {
                return Ok((
                    self.next_tokens(ctx, until_ms)?.into_iter().map(own).collect(),
                    false,
                ));
            }
            let sources = self.sources;
            let (caller, client, kinds, modules) = (ctx.caller, ctx.client, ctx.kinds, ctx.modules);
            let (new_host, settings, denies) = (ctx.new_host, ctx.settings, ctx.denies);
            self.mounts.found.pages = 0;
            let is_last = self.mounts.step(ctx.txn, |at, position| {
                let MountVisit { txn, namespace, namespace_path, mount, is_removed, cursor } = at;
                let lookups = &mut Lookups::default();
                let mut ctx = SysContext {
                    txn,
                    mount,
                    namespace,
                    namespace_path,
                    caller,
                    client,
                    kinds,
                    modules,
                    new_host,
                    settings,
                    lookups,
                    denies,
                };
                let is_done = position.visit(&mut ctx, sources, is_removed)?;
                *cursor = if is_done { Vec::new() } else { vec![0] };
                Ok(())
            })?;
            Ok((std::mem::take(&mut self.mounts.found.found), is_last))
        })
    }

    fn next_tokens(
        &mut self,
        ctx: &mut SysContext<'_>,
        until_ms: u64,
    ) -> Result<Vec<HeldSecret>, Refusal> {
        let caller = ctx.caller.ok_or(Refusal::Denied)?;
        let ancestors = lineage(ctx.txn, &caller.lease_owner)?;
        let (mut all, mut found) = (TokenLeases::of(ctx.txn, ctx.namespace)?, Vec::new());
        for _ in 0..PAGES_AT_ONCE {
            let (page, is_last) = all.next_tokens(ctx.txn, &mut self.token_cursor, until_ms)?;
            for token in page.iter().filter(|token| token.key != caller.token_key) {
                let (record, home) =
                    (&token.record, namespaces::by_id(ctx.txn, token.record.namespace)?);
                let home = home.as_ref().map_or("", |home| &home.path);
                let path = record.path.strip_prefix(home).unwrap_or(&record.path);
                let held = HeldSecret::since(
                    StolenKind::Tokens,
                    format!("{home}{path}"),
                    record.created_ms,
                );
                found.push(match ancestors.iter().any(|(key, _)| *key == token.key) {
                    true => held.note("your own token descends from it; use a new root token"),
                    false => held.note(&record.accessor).ended_by(
                        format!("{home}auth/token/revoke-accessor"),
                        json!({ "accessor": record.accessor }),
                    ),
                });
            }
            if is_last {
                self.sources.tokens = None;
            }
            if is_last || found.len() >= SECRETS_AT_ONCE {
                break;
            }
        }
        Ok(found)
    }
}

impl MountPosition {
    /// Reads pages of the context's mount. Returns whether that was all.
    fn visit(
        &mut self,
        ctx: &mut SysContext<'_>,
        sources: Sources,
        is_removed: bool,
    ) -> Result<bool, Refusal> {
        let mount = ctx.mount;
        let lists = mount.kind(ctx.kinds).and_then(|kind| kind.held);
        if lists.is_none() {
            self.unknown_kinds.insert(mount.kind.clone());
        }
        let retained = mount_retention::retained(ctx.namespace).with(mount.id.to_string());
        let deleted = match is_removed && ctx.txn.contains(&retained)? {
            true => Some(purge(ctx.namespace_path, mount)),
            false => None,
        };
        self.scan.cut_off_ms = sources.mounts.unwrap_or_default();
        let has_data = sources.mounts.is_some() && (!is_removed || deleted.is_some());
        loop {
            let values: usize = self.found.iter().map(|one| one.secret.weight()).sum();
            if self.pages >= PAGES_AT_ONCE || values >= SECRETS_AT_ONCE {
                return Ok(false);
            }
            self.pages += 1;
            let page = match self.list.checked_sub(1) {
                None if sources.leases => next_leases(ctx, &mut self.scan)?,
                None => Vec::new(),
                Some(0) if has_data && mount.id == mounts::SYSTEM => {
                    holdfast_host::sync::held(ctx, &mut self.scan)?
                }
                Some(number) => match lists.unwrap_or_default().get(number).filter(|_| has_data) {
                    Some(list) => list(&mut ctx.confined(), &mut self.scan)?,
                    None => break,
                },
            };
            let above = format!("{}{}", ctx.namespace_path, mount.path);
            for mut secret in page {
                let place = match secret.kind.outlives_deletion() {
                    true => format!("{} {:?} {}", mount.id, secret.kind, secret.path),
                    false => String::new(),
                };
                secret.path.insert_str(0, &above);
                let is_lease = secret.kind == StolenKind::Leases;
                if let Some(remedy) = secret.remedy.as_mut().filter(|_| !is_lease) {
                    remedy.path.insert_str(0, &above);
                }
                self.found.push(Visited {
                    secret,
                    deleted: deleted.clone().filter(|_| !is_lease),
                    place,
                });
            }
            if self.scan.cursor.is_empty() && self.scan.inner.is_empty() {
                self.list += 1;
            }
        }
        self.list = 0;
        Ok(true)
    }
}

fn purge(namespace: &str, mount: &MountEntry) -> (Remedy, String) {
    let route = match mount.path.strip_prefix("auth/") {
        Some(path) => format!("deleted-auth/{path}"),
        None => format!("deleted-mounts/{}", mount.path),
    };
    let remedy = Remedy {
        path: format!("{namespace}sys/{}", route.trim_end_matches('/')),
        is_deletion: true,
        fields: json!({ "id": mount.id.to_string() }),
    };
    (remedy, format!("{namespace}{}", mount.path))
}

fn next_leases(ctx: &mut SysContext<'_>, scan: &mut HeldScan) -> Result<Vec<HeldSecret>, Refusal> {
    let page = leases::read_next(ctx.txn, ctx.namespace, ctx.mount.id, &mut scan.cursor, PAGE)?;
    if page.len() < PAGE {
        scan.cursor.clear();
    }
    let route = format!("{}sys/leases/revoke", ctx.namespace_path);
    // The secret of such a lease never reached a client, and has been removed once.
    let page = page.iter().filter(|lease| lease.state != LeaseState::Repeating);
    let describe = |lease: &Lease| {
        let body = json!({ "lease_id": format!("{}{}", ctx.mount.path, lease.path) });
        HeldSecret::since(StolenKind::Leases, &lease.path, lease.issued_ms)
            .note(&lease.error)
            .ended_by(&route, body)
    };
    Ok(page.map(describe).collect())
}

/// Each has a procedure of its own, so none has a remedy.
fn cluster_keys(txn: &mut Txn) -> Result<Vec<HeldSecret>, Refusal> {
    let key = |name: &str, value: &[u8], command: &str| {
        HeldSecret::of(StolenKind::ClusterKeys, name, [value]).note(command)
    };
    let always = |name: &str, command: &str| {
        HeldSecret::since(StolenKind::ClusterKeys, name, 0).note(command)
    };
    let (config, mut found) = (txn.trusted_seal_config()?, Vec::new());
    for seal in &config.automatic {
        let value = format!("{} {}", seal.name, seal.created_ms);
        found.push(key(
            &format!("the automatic seal {}", seal.name),
            value.as_bytes(),
            "holdfast operator auto-unseal remove",
        ));
    }
    for set in config.seals() {
        found.push(key("the key shares", &set.shares.set_id(), "holdfast operator rekey"));
        for holder in &set.holders {
            let keys = holder.keys.iter().map(|key| &key.recipient);
            found.push(
                HeldSecret::of(
                    StolenKind::ClusterKeys,
                    format!("the keys of the holder {}", holder.name),
                    keys,
                )
                .note("holdfast operator rekey, with new keys"),
            );
        }
    }
    if txn.batch_key_retired_ms().is_some() {
        found.push(always(
            "the retired keys of batch tokens",
            "holdfast operator rotate --erase-retired batch-keys",
        ));
    }
    if tokens::has_batch_keys(txn)? {
        found.push(always(
            "the keys of Vault's batch tokens",
            "holdfast delete auth/token/imported-batch-keys",
        ));
    }
    let trusted = members::trusted_authorities(txn)?;
    found.push(
        HeldSecret::of(StolenKind::ClusterKeys, "the cluster CA", trusted)
            .note("holdfast operator rotate-ca"),
    );
    let version = format!("audit key {}", txn.with_retired_audit_keys(|_| ())?.len());
    found.push(key("the audit key", version.as_bytes(), "holdfast operator rotate --audit-key"));
    Ok(found)
}
