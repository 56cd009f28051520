//! The users and roles of auth methods whose tokens would get certain policies, for `sys/access`.
//!
//! They are read through the methods' own routes, and shown only if the caller may list and read
//! them there. Whatever is left out is reported as a gap.

use crate::features::capabilities::{filter_keys, full_path};
use holdfast_access::{Acl, Capability, acl_of_caller};
use holdfast_contract::{
    Alias, Call, MountEntry, Object, Operation, Refusal, Run, SysContext, decode, mounts,
    normal_name, pattern, route_call,
};
use holdfast_types::CanonPath;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

const DENIED: &str = "your token cannot list or read some users and roles of auth methods";

/// The route below a mount that lists what can log in, and what its entries are.
type Source = (&'static str, &'static str);

/// The policies in the configuration of LDAP or GitHub go to every user of the method.
const ALL_USERS: Source = ("config", "all users");

fn sources(kind: &str) -> Option<&'static [Source]> {
    Some(match kind {
        "approle" | "aws" | "azure" | "gcp" | "jwt" | "kubernetes" | "oidc" => &[("role", "role")],
        "cert" => &[("certs", "role")],
        "device" => &[("devices", "device")],
        "github" => &[ALL_USERS, ("map/teams", "team"), ("map/users", "user")],
        // Users refer to groups, so these come first.
        "ldap" => &[ALL_USERS, ("groups", "group"), ("users", "user")],
        "token" => &[("roles", "token role")],
        "userpass" => &[("users", "user")],
        _ => return None,
    })
}

/// The result of [`holders`].
#[derive(Default)]
pub(super) struct Logins {
    pub(super) found: Vec<Json>,
    /// Why others can be missing.
    pub(super) gaps: BTreeSet<String>,
}

/// Finds the users and roles that have one of `policies`. Reads at most `reads_max` of them.
pub(super) fn holders(
    ctx: &mut SysContext<'_>,
    policies: &[String],
    reads_max: usize,
) -> Result<Logins, Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let mut search = Search {
        acl: acl_of_caller(ctx.txn, caller, ctx.namespace_path)?,
        policies,
        reads_left: reads_max,
        groups: BTreeMap::new(),
        logins: Logins::default(),
    };
    let mut all = mounts::committed_within(ctx.txn, ctx.namespace, "auth/")?;
    all.sort_by(|one, other| one.path.cmp(&other.path));
    for mount in &all {
        search.groups.clear();
        let Some(sources) = sources(&mount.kind) else {
            search.failed(mount, "has a type whose roles cannot be examined");
            continue;
        };
        for source in sources {
            search.examine(&mut ctx.on_mount(mount), *source);
        }
    }
    Ok(search.logins)
}

/// The policies that a login with this alias gets from the context's auth method. `None` unless the alias stands for one
/// user or role that still exists.
pub(crate) fn policies_of(
    ctx: &mut SysContext<'_>,
    alias: &Alias,
) -> Result<Option<Vec<String>>, Refusal> {
    let role = alias.metadata.get().iter().find(|(key, _)| key == "role_name");
    let path = match (ctx.mount.kind.as_str(), role) {
        ("userpass", _) => format!("users/{}", alias.name),
        ("approle", Some((_, role))) => format!("role/{role}"),
        _ => return Ok(None),
    };
    let entry = match call_route(ctx, &Acl::root(), Operation::Read, &path) {
        Ok((entry, _)) if entry.contains_key("token_policies") => entry,
        Err(why @ Refusal::Txn(_)) => return Err(why),
        // An operator can give an alias any name.
        _ => return Ok(None),
    };
    let default =
        (entry.get("token_no_default_policy") != Some(&Json::Bool(true))).then_some("default");
    Ok(Some(texts(&entry, "token_policies").chain(default).map(normal_name).collect()))
}

struct Search<'a> {
    acl: Acl,
    policies: &'a [String],
    reads_left: usize,
    /// Which of the policies the LDAP groups of the current mount have.
    groups: BTreeMap<String, Vec<String>>,
    logins: Logins,
}

impl Search<'_> {
    fn gap(&mut self, text: String) {
        self.logins.gaps.insert(text);
    }

    /// Names the mount only to a caller who has rights in it.
    fn failed(&mut self, mount: &MountEntry, why: &str) {
        self.gap(if self.acl.grants_below(&mount.path) {
            format!("{} {why}", mount.path)
        } else {
            DENIED.to_owned()
        });
    }

    fn examine(&mut self, ctx: &mut SysContext<'_>, source: Source) {
        let (route, kind) = source;
        let entries: Vec<(String, String)> = if source == ALL_USERS {
            vec![("*".to_owned(), route.to_owned())]
        } else {
            let listed = self.call(ctx, Operation::List, route).unwrap_or_default();
            texts(&listed, "keys")
                .map(|name| (name.to_owned(), format!("{route}/{name}")))
                .collect()
        };
        for (name, path) in entries {
            if self.reads_left == 0 {
                return self.failed(
                    ctx.mount,
                    "was not examined completely: there are too many users and roles",
                );
            }
            self.reads_left -= 1;
            let Some(entry) = self.call(ctx, Operation::Read, &path) else {
                continue;
            };
            let policies = self.granted(&entry);
            if policies.is_empty() {
                continue;
            }
            self.logins.found.push(json!({
                "type": kind,
                "name": name,
                "auth_type": ctx.mount.kind,
                "path": format!("{}{path}", ctx.mount.path),
                "policies": policies,
            }));
            if kind == "group" {
                self.groups.insert(name, policies);
            }
        }
    }

    /// The data of a route's response. `None` if there is nothing, or a gap.
    fn call(
        &mut self,
        ctx: &mut SysContext<'_>,
        operation: Operation,
        path: &str,
    ) -> Option<Object> {
        match call_route(ctx, &self.acl, operation, path) {
            Ok((data, is_filtered)) => {
                if is_filtered {
                    self.gap(DENIED.to_owned());
                }
                return Some(data);
            }
            Err(Refusal::NotFound) if operation == Operation::List || path == ALL_USERS.0 => {}
            Err(Refusal::Denied) => self.gap(DENIED.to_owned()),
            Err(_) => self.failed(ctx.mount, "has users or roles that could not be read"),
        }
        None
    }

    /// Which of the policies a token of this user or role can have.
    fn granted(&self, entry: &Object) -> Vec<String> {
        let groups = entry.get("groups").and_then(Json::as_str);
        let of_groups: Vec<&String> = groups
            .unwrap_or_default()
            .split(',')
            .filter_map(|group| self.groups.get(group))
            .flatten()
            .collect();
        let mapped = entry.get("value").and_then(Json::as_str).unwrap_or_default();
        let adds_default = entry.get("token_no_default_policy") == Some(&Json::Bool(false));
        let is_granted = |policy: &&String| {
            // Policies are read back as they were written.
            let is_it = |name: &str| normal_name(name) == **policy;
            let names = |field: &str| texts(entry, field).any(is_it);
            let globs =
                |field: &str| texts(entry, field).any(|glob| pattern::matches(glob, policy));
            let is_allowed = names("token_policies")
                || names("policies")
                || mapped.split(',').any(is_it)
                || names("allowed_policies")
                || globs("allowed_policies_glob")
                || of_groups.contains(policy)
                || (adds_default && *policy == "default");
            // Only a root token can create another, whatever a role allows.
            is_allowed
                && *policy != "root"
                && !names("disallowed_policies")
                && !globs("disallowed_policies_glob")
        };
        self.policies.iter().filter(is_granted).cloned().collect()
    }
}

/// Reads or lists a path of the context's mount with these rights. Returns the data, and whether keys were left out.
pub(super) fn call_route(
    ctx: &mut SysContext<'_>,
    acl: &Acl,
    operation: Operation,
    path: &str,
) -> Result<(Object, bool), Refusal> {
    let unknown = || Refusal::Internal("route of a mount");
    let mount = ctx.mount;
    let routes = mount.kind(ctx.kinds).ok_or_else(unknown)?.routes;
    let path = CanonPath::parse(path).map_err(|_| unknown())?;
    let matched = route_call(routes, operation, &path).map_err(|_| unknown())?;
    let Run::InTransaction(handler) = matched.method.run else {
        return Err(unknown());
    };
    let (fields, _) = decode(matched.route, &matched.params, &[], Object::new())?;
    let acl = acl.clone().with_names(&matched.names(&mount.path));
    let call = Call { operation, path: matched.path, params: matched.params, fields };
    // Before the check, because an empty list leaves no gap for a caller who may not see it.
    let mut data = handler.handle(ctx, &call)?.data.unwrap_or_default();
    let capability = match operation {
        Operation::List => Capability::List,
        _ => Capability::Read,
    };
    if !acl.allows(&full_path("", mount, &call.path)?, capability) {
        return Err(Refusal::Denied);
    }
    let listed = texts(&data, "keys").count();
    filter_keys(&acl, mount, &call, &mut data);
    let is_filtered = texts(&data, "keys").count() < listed;
    Ok((data, is_filtered))
}

pub(super) fn texts<'a>(data: &'a Object, field: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    data.get(field).and_then(Json::as_array).into_iter().flatten().filter_map(Json::as_str)
}
