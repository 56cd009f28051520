//! `creds/{name}`: creates a token for a lease, with the objects that exist only for it.

use super::cluster;
use super::role::{Role, is_name};
use crate::support::fields::{ROLE, duration, flag, list, text};
use crate::support::input::texts;
use crate::support::named_records::Named;
use crate::support::template::{Facts, render};
use data_encoding::HEXLOWER;
use holdfast_connectors::kubernetes::{Cluster, Grant, Object, ObjectKind, Selector, Token};
use holdfast_contract::{
    BoxFuture, Call, Context, Lease, LeaseHandlers, Lookup, LookupError, Method, NewLease,
    Object as Data, Refusal, Reply, Route, Work,
};
use serde_json::json;
use std::collections::BTreeMap;

/// Minimum TTL of a Kubernetes service account token in seconds. Kubernetes sets the limit.
const SECONDS_MIN: u64 = 600;
/// Maximum number of characters that `name_template` contributes to the name of a Kubernetes
/// object. The rest is cut off, because a name must fit in a label of 63 characters.
const NAME_START_MAX: usize = 46;
const NAME_TEMPLATE: &str =
    "v-{{.DisplayName | truncate 8}}-{{.RoleName | truncate 8}}-{{unix_time}}";

pub(super) static ROUTES: &[Route] = &[Route::new(
    "creds/{name}",
    "Generates a service account token with a lease.",
    &[
        ROLE,
        text(
            "kubernetes_namespace",
            "Kubernetes namespace of the token. Optional if the role allows only one.",
        ),
        flag(
            "cluster_role_binding",
            "Create a ClusterRoleBinding. Only for roles with the kubernetes_role_type ClusterRole.",
        ),
        duration("ttl", "TTL, at least 10 minutes; the role's by default."),
        list("audiences", "Token audiences; the role's by default."),
    ],
    &[Method::write(credentials)],
).repeatable()];

pub(super) static LEASES: LeaseHandlers = LeaseHandlers {
    create: Some(create),
    renew: |_, _, _| Err(Refusal::Invalid("tokens of Kubernetes cannot be renewed".to_owned())),
    revoke,
};

/// Asks for the labels of a namespace.
#[derive(Clone, PartialEq)]
struct Labels {
    cluster: Cluster,
    namespace: String,
}

impl Lookup for Labels {
    type Answer = BTreeMap<String, String>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            self.cluster.labels("", &self.namespace).await.map_err(LookupError::failed)
        })
    }
}

/// Creates a token and its objects.
#[derive(Clone, PartialEq)]
struct Create {
    cluster: Cluster,
    grant: Grant,
    valid_s: u64,
}

impl Lookup for Create {
    type Answer = Token;
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<Token, LookupError>> {
        Box::pin(async {
            self.cluster.grant(&self.grant, self.valid_s).await.map_err(LookupError::failed)
        })
    }
}

/// Deletes the objects of a token.
#[derive(Clone, PartialEq)]
struct Remove {
    cluster: Cluster,
    grant: Grant,
}

impl Lookup for Remove {
    type Answer = ();
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async { self.cluster.withdraw(&self.grant).await.map_err(LookupError::failed) })
    }
}

/// The Kubernetes namespace of a request, if the role allows it.
fn namespace(ctx: &mut Context<'_>, call: &Call, role: &Role) -> Result<String, Refusal> {
    let refuse = |what: &str| Err(Refusal::field("kubernetes_namespace", what));
    let allowed = &role.allowed_kubernetes_namespaces;
    let selector = &role.allowed_kubernetes_namespace_selector;
    let given = call.fields.text("kubernetes_namespace").unwrap_or_default();
    let namespace = match (given, allowed.as_slice()) {
        ("", [only]) if only != "*" && selector.is_empty() => only,
        ("", _) => return refuse("is required, because the role allows several"),
        (given, _) => given,
    };
    if !is_name(namespace, 63) || namespace.contains('.') {
        return refuse("must be the name of a Kubernetes namespace");
    }
    let listed = allowed.iter().any(|one| one == "*" || one == namespace);
    if !listed {
        let labels = Labels { cluster: cluster(ctx)?, namespace: namespace.to_owned() };
        if selector.is_empty() || !Selector::selects(selector, &*ctx.lookup(&labels)?) {
            return refuse("is not allowed by the role");
        }
    }
    Ok(namespace.to_owned())
}

/// A name for new objects. It ends in random characters, so that no other object has it: revocation deletes by name.
pub(super) fn object_name(
    ctx: &Context<'_>,
    role: &Role,
    role_name: &str,
) -> Result<String, Refusal> {
    let template = match role.name_template.as_str() {
        "" => NAME_TEMPLATE,
        own => own,
    };
    let facts = Facts {
        display_name: ctx.caller.map_or("", |caller| &caller.display_name),
        role_name,
        now_ms: ctx.txn.date(ctx.stamp_ms()).unix_ms(),
        fill: &|bytes| ctx.txn.fill_random(bytes),
    };
    let start = render(template, &facts).map_err(|why| Refusal::field("name_template", why))?;
    let plain = |c: char| match c.to_ascii_lowercase() {
        c if c.is_ascii_alphanumeric() => c,
        _ => '-',
    };
    let start: String = start.chars().map(plain).take(NAME_START_MAX).collect();
    let mut random = [0; 8];
    ctx.txn.fill_random(&mut random);
    let random = HEXLOWER.encode(&random);
    Ok(match start.trim_matches('-') {
        "" => format!("v-{random}"),
        start => format!("{start}-{random}"),
    })
}

/// The objects that a token needs, in the order in which they are created.
fn objects(role: &Role, namespace: &str, name: &str, in_cluster: bool) -> Vec<Object> {
    let object = |kind, content: serde_json::Value| Object {
        kind,
        name: name.to_owned(),
        content: content.to_string(),
    };
    if !role.service_account_name.is_empty() {
        let secret =
            role.revocable_tokens.then(|| object(ObjectKind::Secret, json!({ "type": "Opaque" })));
        return secret.into_iter().collect();
    }
    let mut objects = vec![object(ObjectKind::ServiceAccount, json!({}))];
    let mut role_name = role.kubernetes_role_name.as_str();
    if !role.generated_role_rules.is_empty() {
        role_name = name;
        let kind = match role.kubernetes_role_type.as_str() {
            "ClusterRole" => ObjectKind::ClusterRole,
            _ => ObjectKind::Role,
        };
        let rules: serde_json::Value =
            serde_json::from_str(&role.generated_role_rules).unwrap_or_default();
        objects.push(object(kind, json!({ "rules": rules })));
    }
    let kind = if in_cluster { ObjectKind::ClusterRoleBinding } else { ObjectKind::RoleBinding };
    objects.push(object(
        kind,
        json!({
            "roleRef": {
                "apiGroup": "rbac.authorization.k8s.io", "kind": role.kubernetes_role_type, "name": role_name,
            },
            "subjects": [{ "kind": "ServiceAccount", "name": name, "namespace": namespace }],
        }),
    ));
    objects
}

/// Chooses the names of all objects. The pipeline commits them, then calls [`create`].
fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let unknown = format!("the role does not exist: role '{}' does not exist", call.param("name"));
    let role = Role::ALL.require(ctx, call.param("name"), &unknown)?;
    let namespace = namespace(ctx, call, &role)?;
    let in_cluster = fields.boolean("cluster_role_binding").unwrap_or(false);
    if in_cluster
        && (role.kubernetes_role_type != "ClusterRole" || !role.service_account_name.is_empty())
    {
        let text = "needs a role with a Kubernetes role and the kubernetes_role_type ClusterRole";
        return Err(Refusal::field("cluster_role_binding", text));
    }
    let ttl_s = fields.duration("ttl").map_or(0, |ttl| ttl.as_secs());
    if (1..SECONDS_MIN).contains(&ttl_s) {
        return Err(Refusal::field("ttl", "must be at least 10 minutes"));
    }
    let name = object_name(ctx, &role, call.param("name"))?;
    let audiences = texts(fields, "audiences")?;
    let mut labels = role.extra_labels.clone();
    let managed = "app.kubernetes.io/managed-by".to_owned();
    labels.entry(managed).or_insert_with(|| "holdfast".to_owned());
    let metadata = json!({ "labels": labels, "annotations": role.extra_annotations });
    let mut lease = NewLease::new(&Grant {
        objects: objects(&role, &namespace, &name, in_cluster),
        namespace,
        account: match role.service_account_name.as_str() {
            "" => name,
            existing => existing.to_owned(),
        },
        audiences: match audiences {
            [] => role.token_default_audiences.clone(),
            own => own.to_vec(),
        },
        metadata: metadata.to_string(),
    });
    lease.renewable = false;
    lease.max_ttl_s = role.token_max_ttl;
    lease.ttl_s = if ttl_s == 0 { role.token_default_ttl } else { ttl_s };
    Ok(Reply::leased(Data::new(), lease))
}

fn create(ctx: &mut Context<'_>, lease: &Lease) -> Result<Data, Refusal> {
    let grant: Grant = lease.data()?;
    let left_s = lease.last_ms.saturating_sub(lease.issued_ms) / 1000;
    let valid_s = lease.ttl_s.min(left_s);
    if grant.objects.is_empty() && valid_s < SECONDS_MIN {
        // Nothing could end the token with its lease.
        let text = "the lease would end before the token, which is valid for at least 10 minutes";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let cluster = cluster(ctx)?;
    let token =
        ctx.lookup(&Create { cluster, grant: grant.clone(), valid_s: valid_s.max(SECONDS_MIN) })?;
    Ok(Data::from_iter([
        ("service_account_name".to_owned(), grant.account.into()),
        ("service_account_namespace".to_owned(), grant.namespace.into()),
        ("service_account_token".to_owned(), token.token.as_str().into()),
        // Kubernetes may shorten the requested time.
        ("service_account_token_expiration".to_owned(), token.expires.as_str().into()),
    ]))
}

fn revoke(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    let grant: Grant = lease.data()?;
    if grant.objects.is_empty() {
        return Ok(());
    }
    let cluster = cluster(ctx)?;
    ctx.lookup(&Remove { cluster, grant }).map(drop)
}
