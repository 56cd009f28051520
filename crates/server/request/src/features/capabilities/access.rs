//! `sys/access`: who has access to a path, with which capabilities, and through which policies and groups.
//!
//! The capabilities of entities and tokens are exact. Groups, users and roles have no identity yet, so their templates
//! count as wildcards.

use super::{EXAMINED_MAX, POLICIES_MAX, Subject, logins, names, parse_path, routed, shown_rule};
use holdfast_access::policies::{self, StoredPolicy};
use holdfast_access::{Acl, Policy, PolicyName, TokenRecord, acl_of, tokens};
use holdfast_contract::namespaces::{self, Namespace};
use holdfast_contract::{
    Call, Field, FieldKind, Guard, Identity, Object, Operation, Refusal, Reply, Route, SysContext,
    SysMethod,
};
use holdfast_core::kv_path::kv_api_path;
use holdfast_identity::Holder;
use holdfast_types::limits::TXN_ASSERTS_MAX;
use holdfast_types::{CanonPath, NamespaceId};
use holdfast_wire::{PathAccess, TokenWithAccess, response};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

/// Maximum number of tokens, and of identities, per response of `sys/access`.
const SHOWN_MAX: usize = 1_000;
/// Maximum number of users and roles that `sys/access` reads. The rest of the transaction's read set is reserved for
/// the request itself.
const READS_MAX: usize = TXN_ASSERTS_MAX * 3 / 4;
const NONE: [&str; 1] = ["deny"];

pub(super) const ROUTE: Route = Route::new(
    "access/{path*}",
    "Shows which policies apply to a path, and the capabilities of the tokens, entities, groups, users and roles that have \
     them, also through groups.",
    &[Field::new("path", FieldKind::Text, "The full path. For a secret of KV version 2, `data/` may be left out.")
        .in_path()
        .public()],
    &[SysMethod::read(access)],
)
.guard(Guard::Sudo);

/// A path, and the policies of the request's namespace that have a rule for it.
struct PathRules {
    scope: Arc<Namespace>,
    path: CanonPath,
    /// See [`Acl::with_names`].
    names: Vec<usize>,
    policies: BTreeMap<String, Arc<Policy>>,
    is_complete: bool,
}

impl PathRules {
    fn find(ctx: &mut SysContext<'_>, path: CanonPath) -> Result<Self, Refusal> {
        let any = [Operation::Read, Operation::Write, Operation::List];
        let scope = namespaces::by_id(ctx.txn, ctx.namespace)?
            .ok_or(Refusal::Internal("unknown namespace"))?;
        let path = match kv_api_path(ctx.txn, (&scope, &Acl::root()), &path, "data")? {
            Some(meant) => parse_path("path", &meant)?,
            None => path,
        };
        let (path, matched) = routed(ctx, &scope, &Acl::root(), path, &any)?;
        let names = names(&path, matched.as_ref());
        let (policies, is_complete) = policies_on(ctx, scope.id, &path, &names)?;
        Ok(Self { scope, path, names, policies, is_complete })
    }

    fn policy_names(&self) -> Vec<String> {
        std::iter::once("root".to_owned()).chain(self.policies.keys().cloned()).collect()
    }

    fn shown_policies(&self) -> Vec<Json> {
        let mut shown = vec![json!({ "policy": "root", "capabilities": ["root"], "rules": [] })];
        for (name, policy) in &self.policies {
            let acl = outline(name, policy, &self.names);
            let rules: Vec<Json> = acl.rules_on(&self.path).into_iter().map(shown_rule).collect();
            shown.push(json!({ "policy": name, "capabilities": acl.capabilities(&self.path), "rules": rules }));
        }
        shown
    }

    /// The most that these policies can grant. A template that denies must not hide a rule that grants to others.
    fn possible<'a>(&self, policies: impl Iterator<Item = &'a str>) -> Vec<&'static str> {
        let found: Vec<_> = policies.filter_map(|name| self.policies.get_key_value(name)).collect();
        let mut all = BTreeSet::new();
        for form in [Arc::clone, |policy: &Arc<Policy>| Arc::new(policy.outline())] {
            let policies = found.iter().map(|(name, policy)| (name.as_str().into(), form(policy)));
            all.extend(
                Acl::new(policies.collect()).with_names(&self.names).capabilities(&self.path),
            );
        }
        all.remove(NONE[0]);
        if all.is_empty() { NONE.to_vec() } else { all.into_iter().collect() }
    }

    fn exact(
        &self,
        ctx: &mut SysContext<'_>,
        policies: &[String],
        identity: Option<&Identity>,
    ) -> Result<Vec<&'static str>, Refusal> {
        match acl_of(ctx.txn, self.scope.id, policies, identity) {
            // One of the policies is invalid, so every request is refused.
            Err(Refusal::DeniedWith(_)) => Ok(NONE.to_vec()),
            acl => Ok(acl?.with_names(&self.names).capabilities(&self.path)),
        }
    }

    /// `None` for a member of a group that has no access after all.
    fn identity(&self, ctx: &mut SysContext<'_>, holder: &Holder) -> Result<Option<Json>, Refusal> {
        let mut shown = json!({
            "type": holder.kind,
            "id": holder.id,
            "name": holder.name,
            "policies": holder.policies,
            "groups": holder.groups,
        });
        let capabilities = match holder.kind {
            "group" => self.possible(holder.policies.iter().map(String::as_str)),
            _ => match holdfast_identity::find(ctx.txn, self.scope.id, &holder.id)? {
                Some((identity, false)) => {
                    shown["entity_name"] = identity.shown_name().into();
                    self.exact(ctx, &identity.policies, Some(&identity))?
                }
                _ => NONE.to_vec(),
            },
        };
        shown["capabilities"] = json!(capabilities);
        Ok((holder.is_direct || capabilities != NONE).then_some(shown))
    }

    /// The same for a token.
    fn token(
        &self,
        ctx: &mut SysContext<'_>,
        record: &TokenRecord,
    ) -> Result<Option<TokenWithAccess>, Refusal> {
        let subject = Subject::token(ctx, record)?;
        let capabilities = self.exact(ctx, &subject.policies, subject.identity.as_deref())?;
        let own = record.policies.iter().filter(|name| self.applies(name));
        if capabilities == NONE && own.clone().next().is_none() {
            return Ok(None);
        }
        let inherited = subject
            .policies
            .iter()
            .filter(|name| self.applies(name) && !record.policies.contains(name));
        Ok(Some(TokenWithAccess {
            accessor: record.accessor.clone(),
            display_name: record.display_name.clone(),
            entity_id: record.entity_id.clone(),
            entity_name: subject.identity.as_ref().map(|identity| identity.shown_name().to_owned()),
            policies: own.chain(inherited).cloned().collect(),
            capabilities: Some(capabilities.into_iter().map(str::to_owned).collect()),
        }))
    }

    fn applies(&self, policy: &str) -> bool {
        policy == "root" || self.policies.contains_key(policy)
    }

    /// The tokens, entities and groups. Continues as [`tokens::search`] does.
    fn who(&self, ctx: &mut SysContext<'_>) -> Result<ControlFlow<Object, Reply>, Refusal> {
        let (mut complete, mut all_tokens) = (self.is_complete, true);
        let holders =
            holdfast_identity::holders(ctx.txn, self.scope.id, &self.policy_names(), EXAMINED_MAX)?;
        let (mut identities, mut entities) = (Vec::new(), BTreeSet::new());
        for holder in holders.reported(&mut complete) {
            let shown = ctx.unverified(|ctx| self.identity(ctx, &holder))?;
            if holder.kind == "entity" && shown.is_some() {
                entities.extend(holder.former_ids.into_iter().chain([holder.id]));
            }
            identities.extend(shown);
        }
        let wanted = |record: &TokenRecord| {
            entities.contains(&record.entity_id)
                || record.policies.iter().any(|name| self.applies(name))
        };
        let found = match tokens::search(ctx, SHOWN_MAX, wanted)? {
            ControlFlow::Break(found) => found.reported(&mut all_tokens),
            ControlFlow::Continue(again) => return Ok(ControlFlow::Continue(again)),
        };
        let mut tokens = Vec::new();
        for record in found.values() {
            // Those from before a restore are still stored, but nobody can use them.
            if !ctx.txn.was_restored_since(record.created_ms) {
                tokens.extend(ctx.unverified(|ctx| self.token(ctx, record))?);
            }
        }
        complete &= all_tokens && identities.len() <= SHOWN_MAX;
        identities.truncate(SHOWN_MAX);
        let facts = PathAccess { tokens, tokens_complete: Some(all_tokens), complete };
        let shown = json!({ "path": self.path.to_string(), "policies": self.shown_policies(), "identities": identities });
        Ok(ControlFlow::Break(Reply::json(response(&facts, shown)).data.unwrap_or_default()))
    }

    /// Says which other namespaces have policies for the path: those above, and those that the path leads into.
    fn other_namespaces(&self, ctx: &mut SysContext<'_>) -> Result<Vec<String>, Refusal> {
        let last = match namespaces::find_mount(ctx.txn, Arc::clone(&self.scope), &self.path)? {
            Ok((namespace, ..)) | Err(namespace) => namespace,
        };
        let mut others = namespaces::with_above(ctx.txn, last.id)?;
        others.retain(|other| other.id != self.scope.id);
        let (full, mut gaps) = (format!("{}{}", self.scope.path, self.path), Vec::new());
        for other in others {
            let Ok(path) = CanonPath::parse(full.strip_prefix(&other.path).unwrap_or_default())
            else {
                continue;
            };
            let (policies, is_complete) = policies_on(ctx, other.id, &path, &[])?;
            if !policies.is_empty() || !is_complete {
                gaps.push(match other.below(&self.scope.path) {
                    Some(below) => format!(
                        "policies of the namespace {below} also apply; repeat the request there"
                    ),
                    None => "policies of a parent namespace also apply; repeat the request there"
                        .to_owned(),
                });
            }
        }
        Ok(gaps)
    }
}

fn outline(name: &str, policy: &Policy, names: &[usize]) -> Acl {
    Acl::new(vec![(name.into(), Arc::new(policy.outline()))]).with_names(names)
}

/// The policies of a namespace with a rule that can match a path, and whether all were examined.
fn policies_on(
    ctx: &mut SysContext<'_>,
    namespace: NamespaceId,
    path: &CanonPath,
    names: &[usize],
) -> Result<(BTreeMap<String, Arc<Policy>>, bool), Refusal> {
    ctx.unverified(|ctx| {
        let (all, mut found) = (policies::list(ctx.txn, namespace)?, BTreeMap::new());
        for name in all.iter().take(POLICIES_MAX) {
            let parsed = PolicyName::parse(name)
                .map_err(|_| Refusal::Internal("stored policy has an invalid name"))?;
            let stored = policies::load(ctx.txn, namespace, &parsed)?;
            if let Some(policy) = stored.as_deref().and_then(StoredPolicy::policy)
                && !outline(name, policy, names).rules_on(path).is_empty()
            {
                found.insert(name.clone(), Arc::clone(policy));
            }
        }
        Ok((found, all.len() <= POLICIES_MAX))
    })
}

fn access(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let rules = PathRules::find(ctx, parse_path("path", call.param("path"))?)?;
    let mut data = match rules.who(ctx)? {
        ControlFlow::Break(data) => data,
        ControlFlow::Continue(again) => return Ok(again),
    };
    let mut logins = logins::holders(ctx, &rules.policy_names(), READS_MAX)?;
    for login in &mut logins.found {
        let policies = login["policies"].as_array().into_iter().flatten().filter_map(Json::as_str);
        // A token role can leave out any of its policies.
        let capabilities = match login["type"] == "token role" {
            true => {
                let each: BTreeSet<_> =
                    policies.flat_map(|name| rules.possible(std::iter::once(name))).collect();
                let is_denied = each.len() == 1;
                each.into_iter().filter(|name| is_denied || *name != NONE[0]).collect()
            }
            false => rules.possible(policies),
        };
        login["capabilities"] = json!(capabilities);
    }
    if data["complete"] == false {
        let gap = "there are too many policies, tokens, entities or groups to examine all";
        logins.gaps.insert(gap.to_owned());
    }
    logins.gaps.extend(rules.other_namespaces(ctx)?);
    data.insert("complete".to_owned(), logins.gaps.is_empty().into());
    data.insert("logins".to_owned(), logins.found.into());
    data.insert("gaps".to_owned(), logins.gaps.into_iter().collect());
    Ok(Reply::data(data))
}

/// The policies that apply to a path, and the tokens, entities and groups that have them.
pub(crate) fn who(
    ctx: &mut SysContext<'_>,
    path: CanonPath,
) -> Result<ControlFlow<Object, Reply>, Refusal> {
    PathRules::find(ctx, path)?.who(ctx)
}
