//! The objects of an application. Their fields have the form in which the API returns them.
//!
//! A change of what they contain makes existing applications look changed by somebody.

use super::spec::{AppSpec, HEADER};
use serde_json::{Map, Value as Json, json};
use std::fmt::Write as _;

/// Maximum TTL in seconds of the token that a developer requests for a protected environment.
const ELEVATED_TTL_S: u64 = 4 * 3600;
const EDIT: &str = "create read update patch delete";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppObject {
    /// API path.
    pub path: String,
    pub fields: Map<String, Json>,
    /// A mount, its configuration or a secret. One that exists is used as it is.
    pub is_shared: bool,
}

/// The groups of people.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Developers,
    Maintainers,
}

fn own(path: String, mut fields: Json) -> AppObject {
    let fields = fields.as_object_mut().map(std::mem::take).unwrap_or_default();
    AppObject { path, fields, is_shared: false }
}

fn shared(path: String, fields: Json) -> AppObject {
    AppObject { is_shared: true, ..own(path, fields) }
}

fn policy(name: &str, text: &str) -> AppObject {
    own(format!("sys/policies/acl/{name}"), json!({ "policy": text }))
}

fn rule(path: &str, capabilities: &str) -> String {
    let list: Vec<String> = capabilities.split(' ').map(|name| format!("\"{name}\"")).collect();
    format!("path \"{path}\" {{\n  capabilities = [{}]\n}}\n", list.join(", "))
}

impl AppSpec {
    /// The name of a group, and of its policy.
    #[must_use]
    pub fn group(&self, role: Role) -> String {
        match role {
            Role::Developers => format!("{}-developers", self.name),
            Role::Maintainers => format!("{}-maintainers", self.name),
        }
    }

    /// The groups of single sign-on providers that are members of a role's group: the auth mount, the provider's name
    /// for the group, and a name for its external group.
    #[must_use]
    pub fn provider_groups(&self) -> Vec<(Role, &str, &str, String)> {
        let all = [
            (Role::Developers, &self.developers_from),
            (Role::Maintainers, &self.maintainers_from),
        ];
        let parse = |(role, from): (Role, _)| {
            let (mount, group) = str::split_once(from, ':')?;
            Some((role, mount, group, from.replace(|c: char| !c.is_alphanumeric(), "-")))
        };
        all.into_iter().map(|(role, from)| (role, from.as_str())).filter_map(parse).collect()
    }

    /// All objects, each after those that it needs. The last is the policy that has this spec.
    #[must_use]
    pub fn objects(&self) -> Vec<AppObject> {
        let kv = json!({ "type": "kv", "options": { "version": "2" } });
        let mut all = vec![shared(format!("sys/mounts/{}", self.mount), kv)];
        let method = if self.service == "approle" { "approle" } else { "kubernetes" };
        all.push(shared(format!("sys/auth/{method}"), json!({ "type": method })));
        if let Some((platform, _)) = self.ci() {
            let issuer = match (self.ci_issuer.as_str(), platform) {
                ("", "github") => "https://token.actions.githubusercontent.com",
                ("", _) => "https://gitlab.com",
                (issuer, _) => issuer,
            };
            all.push(shared(format!("sys/auth/{platform}"), json!({ "type": "jwt" })));
            let config = json!({ "oidc_discovery_url": issuer, "skip_jwks_validation": true });
            all.push(shared(format!("auth/{platform}/config"), config));
        }
        for env in &self.env {
            self.add_environment(&mut all, env);
        }
        for role in [Role::Maintainers, Role::Developers] {
            let name = self.group(role);
            all.push(own(format!("identity/group/name/{name}"), json!({ "policies": [name] })));
            all.push(policy(&name, &self.people_policy(role)));
        }
        all
    }

    fn path(&self, route: &str, below: &str) -> String {
        format!("{}/{route}/{}/{below}", self.mount, self.name)
    }

    fn add_environment(&self, all: &mut Vec<AppObject>, env: &str) {
        let (name, is_protected) = (format!("{}-{env}", self.name), self.is_protected(env));
        // Only writing a setting creates a secret without a version.
        all.push(shared(self.path("metadata", env), json!({ "max_versions": 0 })));
        let rules =
            ["data", "metadata", "subkeys"].map(|route| rule(&self.path(route, env), "read"));
        all.push(policy(&name, &format!("# Reads {} in {env}.\n{}", self.name, rules.concat())));
        let mut role = json!({ "token_policies": [name], "token_ttl": 3600 });
        if let Some(namespace) = self.service.strip_prefix("kubernetes:") {
            role["bound_service_account_names"] = json!([self.name]);
            role["bound_service_account_namespaces"] = json!([namespace.replace("{env}", env)]);
            all.push(own(format!("auth/kubernetes/role/{name}"), role));
        } else {
            all.push(own(format!("auth/approle/role/{name}"), role));
        }
        if let Some((platform, repository)) = self.ci() {
            let claim = if platform == "github" { "repository" } else { "project_path" };
            let mut claims = json!({ claim: repository, "environment": env });
            // A workflow of any branch may be able to name the environment.
            if is_protected {
                let prefix = if platform == "github" { "refs/heads/" } else { "" };
                claims["ref"] = format!("{prefix}{}", self.ci_branch).into();
                (claims["ref_type"], claims["ref_protected"]) = ("branch".into(), "true".into());
            }
            let role = json!({
                "role_type": "jwt",
                "user_claim": claim,
                "bound_audiences": [self.ci_audience],
                "bound_claims": claims,
                "token_policies": [name],
                "token_type": "batch",
                "token_ttl": 900,
            });
            all.push(own(format!("auth/{platform}/role/{name}"), role));
        }
        if is_protected {
            let role = json!({
                "allowed_policies": [name],
                "token_explicit_max_ttl": ELEVATED_TTL_S,
                "renewable": false,
                "token_type": "service",
            });
            all.push(own(format!("auth/token/roles/{name}"), role));
        }
    }

    fn is_protected(&self, env: &str) -> bool {
        self.protect.iter().any(|protected| protected == env)
    }

    /// Both roles and the environments' policies use the same patterns, so that their capabilities add up.
    fn people_policy(&self, role: Role) -> String {
        let mut text = String::new();
        if role == Role::Developers {
            let _infallible = writeln!(text, "{HEADER}{}\n", json!(**self));
        }
        text += "# List the environments.\n";
        text += &rule(&self.path("metadata", ""), "list scan");
        for env in &self.env {
            if role == Role::Maintainers {
                let _infallible = writeln!(text, "\n# Edit {env}, with its settings and history.");
                text += &self.editing(env, "create read update patch");
                text += &rule(&self.path("destroy", env), "update");
            } else if self.is_protected(env) {
                text += &self.requesting(env);
            } else {
                let _infallible = write!(text, "\n# Edit {env}.\n{}", self.editing(env, "read"));
            }
        }
        text += "\n# Edit your own overrides.\n";
        text + &self.editing("personal/{{identity.entity.name}}", "read delete")
    }

    fn editing(&self, secret: &str, on_metadata: &str) -> String {
        let routes = [
            ("data", EDIT),
            ("metadata", on_metadata),
            ("subkeys", "read"),
            ("delete", "update"),
            ("undelete", "update"),
        ];
        routes.map(|(route, capabilities)| rule(&self.path(route, secret), capabilities)).concat()
    }

    fn requesting(&self, env: &str) -> String {
        let names = ["metadata", "subkeys"].map(|route| rule(&self.path(route, env), "read"));
        let (app, names, maintainers) = (&self.name, names.concat(), self.group(Role::Maintainers));
        format!(
            r#"
# See the key names of {env}, and ask a maintainer for a token that reads the values.
{names}path "auth/token/create/{app}-{env}" {{
  capabilities        = ["update"]
  required_parameters = ["meta.reason"]
  control_group = {{
    factor "maintainers" {{
      identity {{
        group_names = ["{maintainers}"]
        approvals   = 1
      }}
    }}
  }}
}}
"#
        )
    }
}
