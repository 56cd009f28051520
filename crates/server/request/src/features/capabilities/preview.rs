//! `sys/policies/preview`: what lint finds in an unsaved policy, and who would gain or lose access.
//!
//! Each part of the response needs the rights with which the caller could find it out elsewhere:
//!
//! | Part | Needs |
//! |---|---|
//! | `findings` | `update` on the policy; for those about an engine, also the right to see it |
//! | `changes` | also `read` on the policy |
//! | `holders` | also `read` and `sudo` on `sys/access/*`, and for each holder what `sys/policies/test` needs |
//!
//! Users, roles and groups are read through their own routes, with the caller's rights.

use super::logins::{self, call_route, texts};
use super::{Insight, Subject, allows, changes};
use holdfast_access::{
    Acl, Capability, Finding, Policy, PolicyName, TokenRecord, acl_of_caller, acl_with, lint_kv2,
    lint_policy, parse_policy, policies, tokens, versioned_mounts,
};
use holdfast_contract::{
    Call, Field, FieldKind, Guard, Identity, Object, Operation, Refusal, Reply, Route, SysContext,
    SysMethod, mounts, normal_name,
};
use holdfast_core::request::add_policies;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of rules in a policy that `sys/policies/preview` lints. Each is compared with all others.
const LINTED_MAX: usize = 1_000;
/// Maximum number of lint findings per response of `sys/policies/preview`.
const FINDINGS_MAX: usize = 200;
/// Maximum number of tokens, of entities and of groups whose access `sys/policies/preview` compares.
const HOLDERS_MAX: usize = 250;
/// Maximum number of users and roles of auth methods that `sys/policies/preview` reads.
const LOGINS_MAX: usize = 1_000;
/// Maximum number of comparisons of a rule with a path per request to `sys/policies/preview`.
const STEPS_MAX: usize = 5_000_000;

const TOO_MANY: &str = "there are too many rules, tokens, entities or groups to compare all";
const UNREADABLE: &str =
    "your token cannot read all policies, entities and groups of some who have the policy";

pub(super) const ROUTE: Route = Route::new(
    "policies/preview/{name*}",
    "Lints an unsaved ACL policy, and shows who would gain or lose access. Requires `update` on the policy; \
     to name its holders, also `read` on it, `sudo` on `sys/access/*`, and what `sys/policies/test` requires for each.",
    &[
        Field::new("name", FieldKind::Name, "The policy's name.")
            .in_path()
            .public(),
        Field::new(
            "policy",
            FieldKind::Text,
            "The new policy in HCL or JSON. Without it, the response is about deleting the policy.",
        ),
    ],
    &[SysMethod::query(preview)],
)
.guard(Guard::AnyToken);

fn preview(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let acl = acl_of_caller(ctx.txn, caller, ctx.namespace_path)?;
    let insight = Insight::of(acl);
    let named = insight.on_policies.clone();
    let name = PolicyName::parse(call.param("name"))
        .map_err(|why| Refusal::field("name", &why.to_string()))?;
    let path = super::parse_path("name", &format!("sys/policies/acl/{name}"))?;
    // Not `allows`: somebody whose write needs approval may still prepare it.
    let granted = named.capabilities(&path);
    if !(named.is_root() || granted.contains(&"update"))
        || named.denies(&format!("sys/policies/preview/{name}"))
    {
        return Err(Refusal::Denied);
    }
    if name.is_root() || name.is_internal() {
        return Err(Refusal::Invalid(format!("cannot update \"{name}\" policy")));
    }
    let text = call.fields.text("policy").unwrap_or_default();
    let new = match text {
        "" => Policy::default(),
        text => parse_policy(text).map_err(|why| Refusal::field("policy", &why.to_string()))?,
    };
    let findings = lint(ctx, &insight.acl, text, &new)?;
    let stored = policies::load(ctx.txn, ctx.namespace, &name)?;
    let old = stored.and_then(|stored| stored.policy().cloned());
    let mut preview = Preview {
        insight,
        name,
        versions: [old.unwrap_or_default(), Arc::new(new)],
        steps_left: STEPS_MAX,
        holders: Vec::new(),
        unaffected: 0,
        gaps: BTreeSet::new(),
    };
    let mut own = None;
    if named.allows(&path, Capability::Read) {
        own = preview.compare(ctx, &[], None)?;
        preview.examine(ctx)?;
    } else {
        preview.gap("your token cannot read the stored policy");
    }
    Ok(Reply::json(json!({
        "findings": findings,
        "changes": own,
        "holders": preview.holders,
        "unaffected": preview.unaffected,
        "complete": preview.gaps.is_empty(),
        "gaps": preview.gaps,
    })))
}

fn lint(
    ctx: &mut SysContext<'_>,
    acl: &Acl,
    text: &str,
    policy: &Policy,
) -> Result<Vec<Json>, Refusal> {
    let about_all = |text: String| Finding { line: 1, text };
    let mut findings = if policy.rules().len() + policy.variable_rules().len() > LINTED_MAX {
        vec![about_all(format!(
            "the policy has more than {LINTED_MAX} rules: check it with `holdfast policy lint`"
        ))]
    } else {
        // The text is empty, or has been parsed before.
        lint_policy(text, ctx.txn.date(ctx.stamp_ms()).unix_ms()).unwrap_or_default()
    };
    let mut versioned = versioned_mounts(ctx, policy)?;
    // A finding confirms a guessed mount.
    if !allows(acl, "sys/mounts", Capability::Read) {
        versioned.retain(|path| acl.grants_below(path));
    }
    findings.extend(lint_kv2(policy, &versioned));
    findings.sort();
    if findings.len() > FINDINGS_MAX {
        findings.truncate(FINDINGS_MAX);
        let text = format!("only the first {FINDINGS_MAX} findings are shown");
        findings.insert(0, about_all(text));
    }
    let shown = |finding: Finding| json!({ "line": finding.line, "text": finding.text });
    Ok(findings.into_iter().map(shown).collect())
}

struct Preview {
    insight: Insight,
    name: PolicyName,
    /// The stored policy and the new one.
    versions: [Arc<Policy>; 2],
    steps_left: usize,
    /// Those whose access changes.
    holders: Vec<Json>,
    unaffected: usize,
    /// Why others can be missing.
    gaps: BTreeSet<String>,
}

impl Preview {
    fn gap(&mut self, text: &str) {
        self.gaps.insert(text.to_owned());
    }

    /// What changes for somebody with these other policies. Without a subject, templates count as wildcards.
    fn compare(
        &mut self,
        ctx: &mut SysContext<'_>,
        names: &[String],
        subject: Option<&Subject>,
    ) -> Result<Option<Vec<Json>>, Refusal> {
        if self.steps_left == 0 {
            self.gap(TOO_MANY);
            return Ok(None);
        }
        let is_covered = match subject {
            Some(subject) => self.insight.covers(subject),
            None => self.insight.covers_policies(names),
        };
        if !is_covered {
            self.gap(UNREADABLE);
            return Ok(None);
        }
        let identity: Option<&Identity> = subject.and_then(|subject| subject.identity.as_deref());
        let mut acls = Vec::new();
        for version in &self.versions {
            let version = match subject {
                Some(_) => Arc::clone(version),
                None => Arc::new(version.outline()),
            };
            let given = Some((self.name.clone(), version));
            match acl_with(ctx.txn, ctx.namespace, names, identity, given) {
                Ok(acl) => acls.push(acl),
                // Another policy is invalid, so everything is denied before and after.
                Err(Refusal::DeniedWith(_)) => return Ok(Some(Vec::new())),
                Err(refusal) => return Err(refusal),
            }
        }
        let acls = (&acls[0], &acls[1]);
        let changes = changes::between(acls, self.name.as_str(), &mut self.steps_left);
        if changes.is_none() {
            self.steps_left = 0;
            self.gap(TOO_MANY);
        }
        Ok(changes)
    }

    fn add(&mut self, mut holder: Json, changes: Option<Vec<Json>>) {
        match changes {
            Some(changes) if changes.is_empty() => self.unaffected += 1,
            Some(changes) => {
                holder["changes"] = changes.into();
                self.holders.push(holder);
            }
            None => {}
        }
    }

    fn examine(&mut self, ctx: &mut SysContext<'_>) -> Result<(), Refusal> {
        let (acl, path) = (&self.insight.acl, "sys/access/*");
        if !(allows(acl, path, Capability::Read) && acl.has_sudo(path)) {
            self.gap(
                "naming those who have the policy needs \"read\" and \"sudo\" on sys/access/*",
            );
            return Ok(());
        }
        self.identities(ctx)?;
        self.logins(ctx)?;
        self.tokens(ctx)
    }

    /// The groups and entities that have the policy, and the members of these groups.
    fn identities(&mut self, ctx: &mut SysContext<'_>) -> Result<(), Refusal> {
        let wanted = [self.name.to_string()];
        let mut is_all = true;
        let found =
            holdfast_identity::holders(ctx.txn, ctx.namespace, &wanted, super::EXAMINED_MAX)?
                .reported(&mut is_all);
        let (groups, entities): (Vec<_>, Vec<_>) = found
            .into_iter()
            .filter(|holder| holder.is_direct)
            .partition(|holder| holder.kind == "group");
        let direct: BTreeSet<String> = entities.into_iter().map(|holder| holder.id).collect();
        let mut entities = direct.clone();
        let mut next: Vec<String> = groups.into_iter().map(|holder| holder.id).collect();
        let mut seen = BTreeSet::new();
        while seen.len() < HOLDERS_MAX
            && let Some(id) = next.pop()
        {
            if !seen.insert(id.clone()) {
                continue;
            }
            let Some(group) = self.group(ctx, &id)? else {
                continue;
            };
            entities.extend(texts(&group, "member_entity_ids").map(str::to_owned));
            next.extend(texts(&group, "member_group_ids").map(str::to_owned));
            let mut names: Vec<String> = texts(&group, "policies").map(normal_name).collect();
            add_policies(&mut names, &["default".to_owned()]);
            names.retain(|name| name != "root");
            let changes = self.compare(ctx, &names, None)?;
            let holder = json!({ "type": "group", "id": id, "name": group.get("name") });
            self.add(holder, changes);
        }
        if !is_all || !next.is_empty() || entities.len() > HOLDERS_MAX {
            self.gap(TOO_MANY);
        }
        let home = holdfast_contract::namespaces::by_id(ctx.txn, ctx.namespace)?
            .ok_or(Refusal::Internal("unknown namespace"))?;
        for id in entities.iter().take(HOLDERS_MAX) {
            let mut subject = match Subject::entity(ctx, Arc::clone(&home), id) {
                // The entity is disabled.
                Err(Refusal::Denied) => continue,
                subject => subject?,
            };
            add_policies(&mut subject.policies, &["default".to_owned()]);
            let path = format!("identity/entity/id/{id}");
            let is_known =
                direct.contains(id) || allows(&self.insight.acl, &path, Capability::Read);
            let identity = subject.identity.as_ref().filter(|_| is_known);
            let name = identity.map_or(id.as_str(), |identity| identity.shown_name());
            let holder = json!({ "type": "entity", "id": id, "name": name });
            let changes = self.compare(ctx, &subject.policies, Some(&subject))?;
            self.add(holder, changes);
        }
        Ok(())
    }

    /// A group as its route shows it. `None` if the caller may not read it.
    fn group(&mut self, ctx: &mut SysContext<'_>, id: &str) -> Result<Option<Object>, Refusal> {
        let path = super::parse_path("id", &format!("identity/group/id/{id}"))?;
        let found = mounts::find(ctx.txn, ctx.namespace, &path)?;
        let (mount, rest) = found.ok_or(Refusal::Internal("no identity mount"))?;
        let mut ctx = ctx.on_mount(&mount);
        match call_route(&mut ctx, &self.insight.acl, Operation::Read, rest.as_str()) {
            Ok((group, _)) => Ok(Some(group)),
            Err(Refusal::Denied) => {
                self.gap("your token cannot read some groups that have the policy");
                Ok(None)
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// The users and roles of auth methods, each with the policies that it gives to tokens.
    fn logins(&mut self, ctx: &mut SysContext<'_>) -> Result<(), Refusal> {
        let name = self.name.to_string();
        let mut all = policies::list(ctx.txn, ctx.namespace)?;
        if all.len() > super::POLICIES_MAX {
            all.truncate(super::POLICIES_MAX);
            self.gap(TOO_MANY);
        }
        add_policies(&mut all, std::slice::from_ref(&name));
        let logins = logins::holders(ctx, &all, LOGINS_MAX)?;
        self.gaps.extend(logins.gaps);
        for login in logins.found {
            let Json::Object(mut login) = login else {
                continue;
            };
            let names: Vec<String> = texts(&login, "policies").map(str::to_owned).collect();
            if names.contains(&name) {
                login.remove("policies");
                let changes = self.compare(ctx, &names, None)?;
                self.add(login.into(), changes);
            }
        }
        Ok(())
    }

    fn tokens(&mut self, ctx: &mut SysContext<'_>) -> Result<(), Refusal> {
        let name = self.name.to_string();
        let has_it = |record: &TokenRecord| record.policies.contains(&name);
        let mut is_all = true;
        let found = tokens::search_once(ctx, HOLDERS_MAX, has_it)?.reported(&mut is_all);
        if !is_all {
            self.gap(TOO_MANY);
        }
        if !found.is_empty() && !self.insight.covers_accessors() {
            self.gap("your token cannot look up tokens");
            return Ok(());
        }
        for record in found.values() {
            let subject = Subject::token(ctx, record)?;
            // Nobody can use a token of a disabled entity, or one from before a restore.
            if subject.policies.is_empty() || ctx.txn.was_restored_since(record.created_ms) {
                continue;
            }
            let changes = self.compare(ctx, &subject.policies, Some(&subject))?;
            let holder =
                json!({ "type": "token", "id": record.accessor, "name": record.display_name });
            self.add(holder, changes);
        }
        Ok(())
    }
}
