//! Roles: which AWS principals can log in.

use super::{arn, role_path, unsupported_fields};
use crate::fields::{CustomMetadata, LOGIN_FIELDS, update_settings};
use crate::requests::{list_roles, random_id, role_stored, texts};
use crate::short;
use crate::written_form::Written;
use holdfast_contract::fields::{flag, list, public};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Appended, Call, Context, Field, FieldKind, FormatGate, InertFields, Method, Refusal, Reply,
    Route, Stored, TokenSettings, join,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

const OWN: [Field; 3 + unsupported_fields::ROLE.len()] = join(
    [
        public("role", FieldKind::Name, "Name of the role.").in_path(),
        list(
            "bound_iam_principal_arn",
            "ARNs of the users and roles that can log in. `*` is allowed at the end, and is matched against the ARN with its path.",
        ),
        flag(
            "resolve_aws_unique_ids",
            "Refuse a principal that was deleted and created again; true by default. Its unique ID is recorded at its first login, until bound_iam_principal_arn is written again.",
        ),
    ],
    unsupported_fields::ROLE,
);
static FIELDS: [Field; OWN.len() + LOGIN_FIELDS.len()] = join(OWN, LOGIN_FIELDS);

pub(super) static ROUTES: &[Route] = &[
    Route::new("role", "Lists the roles.", &[], &[Method::list(list_roles)]),
    Route::new("roles", "Lists the roles.", &[], &[Method::list(list_roles)]),
    Route::new(
        "role/{role}",
        "A role: who can log in, and settings of issued tokens.",
        &FIELDS,
        &[Method::read(read), Method::write(write), Method::delete(delete)],
    )
    .merges()
    .exists(|ctx, call| ROLES.contains(ctx, call.param("role"))),
];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Role {
    /// A random name of the identity, so that a role that is created again gets a new one.
    pub(super) id: String,
    bound: Vec<String>,
    pub(super) settings: TokenSettings,
    pub(super) alias_metadata: CustomMetadata,
    resolve_aws_unique_ids: bool,
    /// The unique IDs of the principals that have logged in, by ARN. At most one for each entry of `bound`.
    unique_ids: BTreeMap<String, String>,
    written: Written,
}

impl Stored for Role {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended {
            format: FormatGate::AWS_AUTH_UNIQUE_IDS,
            members: &["alias_metadata", "resolve_aws_unique_ids", "unique_ids"],
        },
        Appended { format: FormatGate::WRITTEN_FORMS, members: &["written"] },
    ];
}

impl Role {
    /// Whether a principal, given by its canonical ARN, is bound. IAM is asked only if the result depends on it.
    pub(super) fn admits(
        &self,
        ctx: &mut Context<'_>,
        principal: &str,
        unique_id: Option<&str>,
    ) -> Result<bool, Refusal> {
        let known = self.unique_ids.get(principal);
        let is_recreated = known.zip(unique_id).is_some_and(|(known, id)| known != id);
        if self.pins(principal) && !is_recreated {
            return Ok(true);
        }
        // As in Vault, wildcards admit any unique ID.
        let (with_path, others): (Vec<_>, Vec<_>) = self
            .bound
            .iter()
            .filter(|bound| bound.ends_with('*') || !self.resolve_aws_unique_ids)
            .partition(|bound| arn::needs_path(bound, principal));
        if others.iter().any(|bound| arn::covers(bound, principal)) {
            return Ok(true);
        }
        if !with_path.is_empty()
            && let Some(full) = role_path::full_arn(ctx, principal, unique_id)?
            && with_path.iter().any(|bound| arn::covers(bound, &full))
        {
            return Ok(true);
        }
        if self.pins(principal) {
            let text = "the AWS principal was created again since its first login; write the role's \
                        bound_iam_principal_arn again, or set resolve_aws_unique_ids=false";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        Ok(false)
    }

    /// Whether a principal is bound by its unique ID. Vault finds that ID by a role's name, whatever its path.
    fn pins(&self, principal: &str) -> bool {
        let names = |bound: &String| arn::without_path(bound, ":role/") == principal;
        self.resolve_aws_unique_ids && self.bound.iter().any(names)
    }

    /// Records the unique ID of an admitted principal at its first login.
    pub(super) fn record_unique_id(
        &self,
        ctx: &mut Context<'_>,
        name: &str,
        principal: &str,
        id: &str,
    ) -> Result<(), Refusal> {
        if !self.pins(principal) || self.unique_ids.contains_key(principal) {
            return Ok(());
        }
        let mut role = self.clone();
        role.unique_ids.insert(principal.to_owned(), id.to_owned());
        ROLES.store(ctx, name, &role)
    }
}

pub(super) const ROLES: Collection<Role> = Collection::new("role");

/// Gives an imported role its ID, and the unique IDs of its bound ARNs without wildcards.
pub(super) fn set_ids(
    ctx: &mut Context<'_>,
    name: &str,
    id: &str,
    unique_ids: &[String],
) -> Result<(), Refusal> {
    let mut role = Arc::unwrap_or_clone(ROLES.load(ctx, name)?.ok_or(Refusal::NotFound)?);
    if !short("role_id", id)?.is_empty() {
        id.clone_into(&mut role.id);
    }
    let exact = role.bound.iter().filter(|bound| !bound.ends_with('*'));
    if role.resolve_aws_unique_ids {
        if exact.clone().count() != unique_ids.len() {
            let text = "must have one ID for each bound ARN without a wildcard";
            return Err(Refusal::field("unique_ids", text));
        }
        for (bound, id) in exact.zip(unique_ids) {
            let id = short("unique_ids", id)?.to_owned();
            role.unique_ids.insert(arn::without_path(bound, ":role/"), id);
        }
    }
    ROLES.store(ctx, name, &role)
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = ROLES.load(ctx, call.param("role"))?.ok_or(Refusal::NotFound)?;
    let mut reply = Reply::json(json!({
        "role_id": role.id,
        "bound_iam_principal_arn": role.bound,
        "bound_iam_principal_id": role.unique_ids.values().collect::<Vec<_>>(),
        "resolve_aws_unique_ids": role.resolve_aws_unique_ids,
    }));
    let data = reply.data.get_or_insert_default();
    role.settings.show(data);
    role.alias_metadata.show(data);
    data.extend(InertFields::default().members(&unsupported_fields::ROLE));
    role.written.show(data, &["bound_ec2_instance_id"]);
    Ok(reply)
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = short("role", call.param("role"))?;
    let mut role = match ROLES.load(ctx, name)? {
        Some(known) => (*known).clone(),
        None => Role {
            id: random_id(ctx),
            resolve_aws_unique_ids: ctx.txn.supports(FormatGate::AWS_AUTH_UNIQUE_IDS)?,
            ..Role::default()
        },
    };
    if let Some(bound) = call.fields.texts("bound_iam_principal_arn") {
        if !bound.iter().all(|bound| arn::is_bound(bound)) {
            let text =
                "must be ARNs such as arn:aws:iam::123456789012:role/web, with * only at the end";
            return Err(Refusal::field("bound_iam_principal_arn", text));
        }
        role.bound = texts(&call.fields, "bound_iam_principal_arn")?.unwrap_or_default();
        role.unique_ids.clear();
    }
    if role.bound.is_empty() {
        let text = "is required: at least one bound parameter should be specified on the role";
        return Err(Refusal::field("bound_iam_principal_arn", text));
    }
    let resolve = call.fields.boolean("resolve_aws_unique_ids");
    role.resolve_aws_unique_ids = resolve.unwrap_or(role.resolve_aws_unique_ids);
    update_settings(&mut role.settings, &call.fields)?;
    role.written.update(ctx, &call.fields, &role.settings)?;
    role.alias_metadata.update(&call.fields)?;
    ROLES.store(ctx, name, &role)?;
    Ok(role_stored(ctx, &role.settings))
}

fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    ROLES.delete(ctx, call.param("role"))?;
    Ok(Reply::none())
}
