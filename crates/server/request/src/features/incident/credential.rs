//! The leaked credential, and what its policies allow.

use crate::features::capabilities::logins;
use holdfast_access::{Acl, TokenRecord, acl_with, tokens};
use holdfast_barrier::{Bounded, Txn};
use holdfast_contract::{
    Alias, Fields, MountEntry, Namespace, Refusal, Reply, SysContext, mounts, namespaces,
};
use holdfast_types::limits::PATH_BYTES_MAX;
use holdfast_types::{CanonPath, NamespaceId};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Maximum number of tokens that incident response examines per leaked credential.
pub(super) const TOKENS_MAX: usize = 500;
/// Maximum number of distinct combinations of namespace, entity and policies that incident response
/// examines per leaked credential.
const RIGHTS_MAX: usize = 50;
/// Number of mounts after which incident response examines no further namespace.
const MOUNTS_MAX: usize = 100_000;

/// Paths on which a token can give rights to others.
const GRANTING: [&str; 18] = [
    "auth/token/roles/any",
    "identity/alias",
    "identity/alias/id/any",
    "identity/entity",
    "identity/entity/id/any",
    "identity/entity/merge",
    "identity/entity/name/any",
    "identity/entity-alias",
    "identity/entity-alias/id/any",
    "identity/group",
    "identity/group/id/any",
    "identity/group/name/any",
    "identity/group-alias",
    "identity/group-alias/id/any",
    "identity/persona",
    "identity/persona/id/any",
    "sys/policies/acl/any",
    "sys/policy/any",
];

/// What a request names.
pub(super) enum Selected {
    Credential(Credential),
    /// The search for the entity's tokens continues with this reply.
    Searching(Box<Reply>),
    /// The secret at a path.
    Path(String),
    /// The credential was revoked, and an incident is open.
    Open {
        id: String,
        /// Accessors of tokens of the entity that are still to be revoked.
        tokens: Vec<String>,
    },
}

pub(super) struct Credential {
    /// `token` or `entity`.
    pub(super) kind: &'static str,
    /// The accessor or the id of the entity.
    pub(super) id: String,
    pub(super) name: String,
    /// The names with which the entity logs in.
    pub(super) logins: Vec<String>,
    /// The auth methods from which it may have had other rights than those that are known.
    pub(super) unknown_logins: Vec<String>,
    /// The entity is disabled.
    pub(super) disabled: bool,
    /// Its tokens and their descendants, by keyed hash.
    pub(super) tokens: tokens::TokenRecords,
    /// Whether these are all tokens with all their rights.
    pub(super) complete: bool,
    rights: Vec<Rights>,
    /// It may change policies, identities or token roles, so it could have given itself any right.
    pub(super) unlimited: bool,
}

/// The rights of one of the tokens.
struct Rights {
    /// The path of its namespace within the request's, with a trailing slash.
    below: String,
    acl: Acl,
}

/// A secrets engine.
pub(super) struct Engine {
    pub(super) namespace: Arc<Namespace>,
    pub(super) mount: MountEntry,
    /// Its path within the request's namespace, with a trailing slash.
    pub(super) path: String,
}

impl Engine {
    /// A context on this mount.
    pub(super) fn context<'b>(&'b self, ctx: &'b mut SysContext<'_>) -> SysContext<'b> {
        SysContext {
            namespace: self.namespace.id,
            namespace_path: &self.namespace.path,
            ..ctx.on_mount(&self.mount)
        }
    }
}

impl Selected {
    const fn open(id: String) -> Self {
        Self::Open { id, tokens: Vec::new() }
    }

    pub(super) fn find(ctx: &mut SysContext<'_>, fields: &Fields) -> Result<Self, Refusal> {
        let text = |name| fields.text(name).filter(|text| !text.is_empty());
        let accessor = text("accessor");
        match (accessor, text("token"), text("entity"), text("path")) {
            (Some(accessor), None, None, None) => with_accessor(ctx, accessor),
            (None, Some(token), None, None) => with_text(ctx, token),
            (None, None, Some(entity), None) => of_entity(ctx, entity),
            (None, None, None, Some(path)) if path.len() <= PATH_BYTES_MAX => {
                Ok(Self::Path(path.trim_matches('/').to_owned()))
            }
            _ => {
                let text = "exactly one of accessor, token, entity and path is required";
                Err(Refusal::Invalid(text.to_owned()))
            }
        }
    }
}

fn with_accessor(ctx: &mut SysContext<'_>, accessor: &str) -> Result<Selected, Refusal> {
    if let Some(key) = tokens::key_of_accessor(ctx.txn, ctx.namespace, accessor)? {
        return of_token(ctx, key);
    }
    if accessor.len() <= 64 && super::open_incidents::load(ctx, accessor)?.is_some() {
        return Ok(Selected::open(accessor.to_owned()));
    }
    let text = "belongs to no valid token of this namespace";
    Err(Refusal::field("accessor", text))
}

fn with_text(ctx: &mut SysContext<'_>, token: &str) -> Result<Selected, Refusal> {
    let key = tokens::key(ctx.txn, token);
    let Some(record) = tokens::find(ctx, token)? else {
        let open = super::open_incidents::of_token(ctx, &key)?;
        let text = "is not valid in this namespace";
        return open.map(Selected::open).ok_or_else(|| Refusal::field("token", text));
    };
    let text = if record.is_batch() {
        "is a batch token, which cannot be revoked alone; revoke its entity, or the token that created it"
    } else if record.namespace != ctx.namespace {
        "belongs to another namespace; send the request to that one"
    } else {
        let key = tokens::stored_key(ctx.txn, token)?;
        return of_token(ctx, key);
    };
    Err(Refusal::field("token", text))
}

fn of_token(ctx: &mut SysContext<'_>, key: String) -> Result<Selected, Refusal> {
    let mut complete = true;
    let tokens =
        tokens::with_descendants(ctx.txn, vec![key.clone()], TOKENS_MAX)?.reported(&mut complete);
    let record = tokens.get(&key).ok_or(Refusal::Internal("valid token without a record"))?;
    let mut credential = Credential {
        kind: "token",
        id: record.accessor.clone(),
        name: record.display_name.clone(),
        logins: Vec::new(),
        disabled: false,
        tokens,
        complete,
        unknown_logins: Vec::new(),
        rights: Vec::new(),
        unlimited: false,
    };
    credential.find_rights(ctx)?;
    Ok(Selected::Credential(credential))
}

fn of_entity(ctx: &mut SysContext<'_>, id: &str) -> Result<Selected, Refusal> {
    let found = holdfast_identity::find(ctx.txn, ctx.namespace, id)?;
    let Some((identity, disabled)) = found else {
        return Err(Refusal::field("entity", "is not the id of an entity"));
    };
    let id = &identity.id;
    let own = |record: &TokenRecord| record.entity_id == *id;
    let mut complete = true;
    let own = match tokens::search(ctx, TOKENS_MAX, own)? {
        ControlFlow::Break(own) => own.reported(&mut complete),
        ControlFlow::Continue(again) => return Ok(Selected::Searching(Box::new(again))),
    };
    // The rights of tokens that are already revoked are known only to the plan that was made before.
    if disabled && super::open_incidents::load(ctx, id)?.is_some() {
        let tokens = own.values().map(|record| record.accessor.clone());
        return Ok(Selected::Open { id: id.clone(), tokens: tokens.collect() });
    }
    let keys = own.into_keys().collect();
    let aliases = identity.aliases.iter();
    let tokens = tokens::with_descendants(ctx.txn, keys, TOKENS_MAX)?.reported(&mut complete);
    let mut credential = Credential {
        kind: "entity",
        id: id.clone(),
        name: identity.name.clone(),
        logins: aliases.map(|alias| alias.name.clone()).collect(),
        disabled,
        tokens,
        complete,
        unknown_logins: Vec::new(),
        rights: Vec::new(),
        unlimited: false,
    };
    credential.add_rights(ctx, ctx.namespace, id, &[])?;
    credential.add_logins(ctx, &identity.aliases)?;
    credential.find_rights(ctx)?;
    Ok(Selected::Credential(credential))
}

/// Whether policies grant one of some capabilities on a path. Limits on parameters, required codes and approvals do not count:
/// the credential may have met them.
fn is_granted(acl: &Acl, path: &str, wanted: &[&str]) -> bool {
    let granted = CanonPath::parse(path).map(|path| acl.capabilities(&path));
    let is_wanted = |name: &&str| *name == "root" || wanted.contains(name);
    granted.is_ok_and(|granted| granted.iter().any(is_wanted))
}

impl Credential {
    /// Finds the rights of all tokens.
    fn find_rights(&mut self, ctx: &mut SysContext<'_>) -> Result<(), Refusal> {
        let rights = |record: &Arc<TokenRecord>| {
            let policies = record.policies.clone();
            (record.namespace, record.entity_id.clone(), policies)
        };
        let different: BTreeSet<_> = self.tokens.values().map(rights).collect();
        self.complete &= different.len() <= RIGHTS_MAX;
        for (namespace, entity, policies) in different.into_iter().take(RIGHTS_MAX) {
            self.add_rights(ctx, namespace, &entity, &policies)?;
        }
        Ok(())
    }

    /// Adds what a login would grant, because expired tokens and batch tokens have no records.
    fn add_logins(&mut self, ctx: &mut SysContext<'_>, aliases: &[Alias]) -> Result<(), Refusal> {
        let id = self.id.clone();
        for mount in mounts::committed_within(ctx.txn, ctx.namespace, "auth/")? {
            let is_from_it = |record: &Arc<TokenRecord>| {
                (record.issuer.as_ref())
                    .map_or(mount.is_builtin(), |issuer| issuer.mount == mount.id)
            };
            for alias in aliases.iter().filter(|one| one.mount_accessor == mount.accessor) {
                match logins::policies_of(&mut ctx.on_mount(&mount), alias)? {
                    Some(policies) => self.add_rights(ctx, ctx.namespace, &id, &policies)?,
                    None if self.tokens.values().any(is_from_it) => {}
                    None => self.unknown_logins.push(mount.path.clone()),
                }
            }
        }
        self.complete &= self.unknown_logins.is_empty();
        Ok(())
    }

    fn add_rights(
        &mut self,
        ctx: &mut SysContext<'_>,
        namespace: NamespaceId,
        entity: &str,
        policies: &[String],
    ) -> Result<(), Refusal> {
        let Some(home) = namespaces::by_id(ctx.txn, namespace)? else {
            return Ok(());
        };
        let identity = match entity {
            "" => None,
            entity => holdfast_identity::find(ctx.txn, namespace, entity)?,
        };
        let identity = identity.map(|(identity, _)| identity);
        let mut names = policies.to_vec();
        let inherited = identity.iter().flat_map(|identity| &identity.policies);
        names.extend(inherited.cloned());
        let acl = acl_with(ctx.txn, namespace, &names, identity.as_deref(), None)?;
        let changes = |name: &String| {
            let mut paths = ["sys/policies/acl", "sys/policy"].into_iter();
            paths.any(|path| is_granted(&acl, &format!("{path}/{name}"), &["update"]))
        };
        let creates = |path: &&str| is_granted(&acl, path, &["create", "update"]);
        self.unlimited |=
            acl.is_root() || names.iter().any(changes) || GRANTING.iter().any(creates);
        let below = home.below(ctx.namespace_path).unwrap_or_default();
        self.rights.push(Rights { below: below.to_owned(), acl });
        Ok(())
    }

    /// Whether a policy allows reading a path, given within the request's namespace.
    pub(super) fn may_read(&self, path: &str) -> bool {
        let allows = |rights: &Rights| {
            let path = path.strip_prefix(&rights.below);
            path.is_some_and(|path| is_granted(&rights.acl, path, &["read"]))
        };
        self.rights.iter().any(allows)
    }

    /// Whether a policy may allow something below a directory.
    fn reaches(&self, directory: &str) -> bool {
        let reaches = |rights: &Rights| match directory.strip_prefix(&rights.below) {
            Some(directory) => rights.acl.grants_below(directory),
            None => rights.below.starts_with(directory),
        };
        self.rights.iter().any(reaches)
    }

    /// The secrets engines that the credential may reach, in the request's namespace and those below it, sorted by path.
    pub(super) fn engines(
        &self,
        ctx: &mut SysContext<'_>,
    ) -> Result<Bounded<Vec<Engine>>, Refusal> {
        let mut next = namespaces::all_below(ctx.txn, ctx.namespace)?;
        next.push(ctx.namespace);
        let (mut engines, mut examined) = (Vec::new(), 0);
        while examined < MOUNTS_MAX
            && let Some(id) = next.pop()
        {
            let Some(namespace) = Txn::unverified(ctx.txn, |txn| namespaces::by_id(txn, id))?
            else {
                continue;
            };
            let below = namespace.below(ctx.namespace_path).unwrap_or_default();
            if !below.is_empty() && !self.reaches(below) {
                continue;
            }
            for mount in Txn::unverified(ctx.txn, |txn| mounts::committed(txn, id))? {
                examined += 1;
                let path = format!("{below}{}", mount.path);
                if !mount.is_auth() && !mount.is_builtin() && self.reaches(&path) {
                    engines.push(Engine { namespace: Arc::clone(&namespace), mount, path });
                }
            }
        }
        engines.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(Bounded::new(engines, next.is_empty()))
    }
}
