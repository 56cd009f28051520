//! The declarations from which the web UI generates its pages.
//!
//! The OpenAPI document cannot serve: it describes all mounts at once, and has neither the order of the routes nor which
//! reads have an effect.

use super::visible_mounts;
use holdfast_access::Acl;
use holdfast_contract::{
    Body, Call, Class, DiagnoseAction, Effect, Field, FieldKind, Guard, Method, NodeAction, Object,
    Operation, Place, Refusal, Reply, Rewrite, Route, Run, Sensitivity, Support, SysContext,
    SysMethod,
};
use serde_json::{Value as Json, json};

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "internal/ui/types",
        "Lists the types of secrets engines and auth methods, for the web UI. The response can change between releases.",
        &[],
        &[SysMethod::read(types)],
    )
    .guard(Guard::AnyToken),
    Route::new(
        "internal/ui/routes/{path*}",
        "Describes the routes of the mount of a path, for the web UI. The response can change between releases.",
        &[
            Field::new("path", FieldKind::Text, "A path within the mount.")
                .in_path()
                .public(),
        ],
        &[SysMethod::read(routes)],
    )
    .guard(Guard::AnyToken),
];

/// Routes declare their main fields first. A form shows so many of them unfolded.
const LEADING: usize = 4;
/// A form with no more fields than this folds none.
const FEW: usize = 7;
/// Fields that most users of a route set, wherever it declares them.
const COMMON: [&str; 27] = [
    "allow_subdomains",
    "allow_user_certificates",
    "allowed_domains",
    "allowed_redirect_uris",
    "allowed_roles",
    "allowed_users",
    "alt_names",
    "bound_audiences",
    "common_name",
    "connection_url",
    "default_role",
    "default_ttl",
    "groupdn",
    "issuer",
    "jwks_url",
    "key_type",
    "max_ttl",
    "password",
    "policies",
    "role_arns",
    "rotation_period",
    "service_account_name",
    "token_policies",
    "token_ttl",
    "ttl",
    "user_claim",
    "username",
];

fn types(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let (mut secret, mut auth) = (Object::new(), Object::new());
    for kind in ctx.kinds.iter() {
        let name = match kind.version {
            "" => kind.name.to_owned(),
            version => format!("{}-v{version}", kind.name),
        };
        match kind.class {
            Class::Secret => secret.insert(name, kind.summary.into()),
            Class::Auth => auth.insert(name, kind.summary.into()),
            Class::Builtin => None,
        };
    }
    Ok(Reply::json(json!({ "secret": secret, "auth": auth })))
}

fn routes(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (entry, path, acl) = visible_mounts::find(ctx, call)?;
    let kind = entry.kind(ctx.kinds).ok_or(Refusal::Internal("unknown mount kind"))?;
    let all = kind.routes.iter().copied().flatten();
    let routes: Vec<Json> =
        all.filter(|route| !is_endless(route)).map(|route| described(route, &path, &acl)).collect();
    let mount =
        json!({ "path": path, "type": kind.name, "summary": kind.summary, "routes": routes });
    // As one text, so that an audit record has one hash in place of thousands.
    Ok(Reply::text("application/json", mount.to_string()))
}

/// Whether the response lasts as long as the client stays connected. A page cannot show it.
fn is_endless(route: &Route) -> bool {
    let is_monitor = |method: &Method| {
        matches!(method.run, Run::OnNode(NodeAction::Diagnose(DiagnoseAction::Monitor)))
    };
    route.pattern.starts_with("events/subscribe/") || route.methods.iter().any(is_monitor)
}

fn described(route: &Route, mount: &str, acl: &Acl) -> Json {
    let start = route.pattern.split('{').next().unwrap_or_default();
    let folder = format!("{mount}{}/", start.trim_end_matches('/'));
    let guard = match route.guard {
        Guard::Token => "policy",
        Guard::Sudo => "sudo",
        _ => "none",
    };
    let mut shown = json!({
        "pattern": route.pattern,
        "summary": route.summary,
        "guard": guard,
        "payload": route.body == Body::Payload,
        "merges": route.rewrite == Rewrite::Merges,
        "creates_only": route.rewrite == Rewrite::CreatesOnly,
        "reachable": guard == "none" || acl.grants_below(&folder),
        "fields": fields(route),
    });
    for method in route.methods {
        let operation = match method.operation {
            Operation::Read => "read",
            Operation::List => "list",
            Operation::Write => "write",
            Operation::Delete => "delete",
            Operation::Scan | Operation::Patch => continue,
        };
        shown[operation] = Json::from(match (method.run, method.effect) {
            (
                Run::OnNode(
                    NodeAction::RestoreSnapshot { .. }
                    | NodeAction::LoadSnapshot { .. }
                    | NodeAction::SnapshotContents
                    | NodeAction::PreviewRestore,
                ),
                _,
            ) => "upload",
            (Run::OnNode(_), _) => "node",
            (_, Effect::Read) => "reads",
            (_, Effect::Write | Effect::MayWrite) => "writes",
        });
    }
    shown
}

fn fields(route: &Route) -> Vec<Json> {
    let is_asked =
        |field: &&Field| field.place == Place::Input && field.support == Support::Enforced;
    let asked: Vec<&str> = route.fields.iter().filter(is_asked).map(|field| field.name).collect();
    let leading = if asked.len() <= FEW { &asked[..] } else { &asked[..LEADING] };
    let is_offered = |field: &&Field| {
        field.place != Place::Authorization && !matches!(field.support, Support::Refused { .. })
    };
    let shown = |field: &Field| {
        let place = match field.place {
            Place::Path => "path",
            Place::Query => "query",
            Place::Input | Place::Authorization => "input",
        };
        let is_usual = leading.contains(&field.name) || COMMON.contains(&field.name);
        json!({
            "name": field.name,
            "older": field.older,
            "kind": kind(field.kind),
            "place": place,
            "help": field.help,
            "required": field.required,
            "secret": field.sensitivity == Sensitivity::Sensitive,
            "common": field.required || is_usual,
            "inert": field.support != Support::Enforced,
            "default": field.default(),
            "resent": field.resent,
            "choices": field.choices,
        })
    };
    route.fields.iter().filter(is_offered).map(shown).collect()
}

const fn kind(kind: FieldKind) -> &'static str {
    match kind {
        FieldKind::Text | FieldKind::Name => "text",
        FieldKind::Integer => "integer",
        FieldKind::Boolean => "boolean",
        FieldKind::Duration => "duration",
        FieldKind::TextList | FieldKind::NameList | FieldKind::IntegerList => "list",
        FieldKind::StatementList => "statements",
        FieldKind::TextMap => "map",
        FieldKind::Object => "object",
        FieldKind::Any => "any",
    }
}
