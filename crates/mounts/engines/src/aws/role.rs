//! `roles/{name}`: what credentials can do.

use crate::support::fields::{ROLE, duration, list, map, text, with_nulls};
use crate::support::named_records::Named;
use crate::support::{incomplete, input};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Appended, Call, Context, Field, Fields, FormatGate, Refusal, Reply, Stored,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// Maximum number of IAM tags, and of session tags, per AWS role. AWS sets the limit.
const TAGS_MAX: usize = 50;

pub(super) static FIELDS: [Field; 16] = [
    ROLE,
    text("credential_type", "`iam_user`, `assumed_role`, `federation_token` or `session_token`.")
        .one_of(&["iam_user", "assumed_role", "federation_token", "session_token"]),
    list(
        "policy_arns",
        "ARNs of managed policies. They are attached to IAM users and limit STS credentials.",
    ),
    text("policy_document", "An inline IAM policy as JSON."),
    list("iam_groups", "Names of groups that users join. Their policies limit STS credentials."),
    list("role_arns", "ARNs of the AWS roles that can be assumed."),
    duration("default_sts_ttl", "TTL of STS credentials; an hour by default."),
    duration("max_sts_ttl", "Maximum TTL of STS credentials."),
    text("permissions_boundary_arn", "ARN of the permissions boundary of IAM users."),
    text("user_path", "Path of users; `/` by default."),
    map("iam_tags", "Tags of users."),
    text("external_id", "External ID that the owner of an assumed role requires."),
    map("session_tags", "Tags of sessions of assumed roles."),
    text(
        "policy",
        "Deprecated: a `policy_document` for IAM users on `creds` and for federation tokens on `sts`.",
    ),
    text("arn", "Deprecated: the ARN of a policy for IAM users, or of a role to assume."),
    text(
        "mfa_serial_number",
        "MFA device of the root user. As in Vault, only `session_token` uses it.",
    ),
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Type {
    #[default]
    User,
    AssumedRole,
    FederationToken,
    SessionToken,
}

const TYPES: [(&str, Type); 4] = [
    ("iam_user", Type::User),
    ("assumed_role", Type::AssumedRole),
    ("federation_token", Type::FederationToken),
    ("session_token", Type::SessionToken),
];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Role {
    pub(super) kind: Type,
    pub(super) policies: Vec<String>,
    /// JSON; empty for none.
    pub(super) own_policy: String,
    pub(super) groups: Vec<String>,
    pub(super) aws_roles: Vec<String>,
    /// Seconds; 0 = none given.
    pub(super) session_s: u64,
    pub(super) session_max_s: u64,
    pub(super) boundary: String,
    pub(super) path: String,
    pub(super) user_tags: Vec<(String, String)>,
    pub(super) external_id: String,
    pub(super) session_tags: Vec<(String, String)>,
    /// The role was written with `policy`, so `sts/{name}` issues federation tokens.
    pub(super) federates_on_sts: bool,
    pub(super) mfa_serial: String,
}

impl Stored for Role {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::AWS_FEDERATION_ON_STS, members: &["federates_on_sts"] },
        Appended { format: FormatGate::AWS_MFA_SERIAL, members: &["mfa_serial"] },
    ];
}

/// A JSON text without the spaces between its tokens, as Vault shows it.
pub(super) fn compact(json: &str) -> String {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let kept = json.chars().filter(|c| {
        is_quoted ^= *c == '"' && !is_escaped;
        is_escaped = *c == '\\' && !is_escaped;
        is_quoted || !c.is_ascii_whitespace()
    });
    kept.collect()
}

fn object(tags: &[(String, String)]) -> Json {
    let tags = tags.iter().map(|(key, value)| (key.clone(), json!(value)));
    Json::Object(tags.collect())
}

impl Named for Role {
    const ALL: Collection<Self> = Collection::new("role");

    fn show(&self, _: &Context<'_>, _: &str) -> Result<Reply, Refusal> {
        let kind = if self.federates_on_sts {
            Some("iam_user,federation_token")
        } else {
            TYPES.iter().find(|(_, kind)| *kind == self.kind).map(|(name, _)| *name)
        };
        let reply = Reply::json(json!({
            "credential_type": kind,
            "policy_arns": self.policies,
            "policy_document": compact(&self.own_policy),
            "iam_groups": self.groups,
            "role_arns": self.aws_roles,
            "default_sts_ttl": self.session_s,
            "max_sts_ttl": self.session_max_s,
            "permissions_boundary_arn": self.boundary,
            "user_path": self.path,
            "iam_tags": object(&self.user_tags),
            "external_id": self.external_id,
            "session_tags": object(&self.session_tags),
            "mfa_serial_number": self.mfa_serial,
        }));
        let optional = ["policy_arns", "iam_groups", "role_arns", "iam_tags", "session_tags"];
        Ok(with_nulls(reply, &optional))
    }

    fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        let known = Self::ALL.load(ctx, call.param("name"))?;
        let is_new = known.is_none();
        let mut role = known.map(Arc::unwrap_or_clone).unwrap_or_default();
        let kind = call.fields.text("credential_type").unwrap_or_default();
        let deprecated = deprecated(&call.fields)?;
        if deprecated.is_none() && (is_new || !kind.is_empty()) {
            role.federates_on_sts = false;
            let kind = TYPES.iter().find(|(name, _)| *name == kind);
            let text = "must be iam_user, assumed_role, federation_token or session_token";
            role.kind = kind.ok_or_else(|| Refusal::field("credential_type", text))?.1;
        }
        role.update(&call.fields)?;
        let mut reply = Reply::none();
        if let Some((field, value)) = deprecated {
            role.replace_rights(field, value)?;
            reply = reply.warn(format!("{field} is deprecated; use credential_type with policy_document, policy_arns or role_arns"));
        }
        role.check()?;
        incomplete::allow_and_log(ctx, role.check_complete())?;
        // Nodes before format 4 would not limit the credentials by the groups.
        if role.kind != Type::User
            && !role.groups.is_empty()
            && !ctx.txn.supports(FormatGate::AWS_GROUPS_FOR_STS)?
        {
            let text = "cannot be used with this credential_type until all nodes are upgraded";
            return Err(Refusal::field("iam_groups", text));
        }
        Self::ALL.store(ctx, call.param("name"), &role)?;
        Ok(reply)
    }
}

/// The name and value of `policy` or `arn`, if one is given.
fn deprecated(fields: &Fields) -> Result<Option<(&'static str, String)>, Refusal> {
    let is_given = |name: &&str| {
        fields.text(name).is_some_and(|text| !text.is_empty())
            || fields.texts(name).is_some_and(|list| !list.is_empty())
    };
    let all = ["policy", "arn", "credential_type", "policy_document", "policy_arns", "role_arns"];
    let mut given = all.into_iter().filter(is_given);
    let Some(field @ ("policy" | "arn")) = given.next() else {
        return Ok(None);
    };
    if let Some(other) = given.next() {
        return Err(Refusal::field(field, &format!("cannot be combined with {other}")));
    }
    let mut value = String::new();
    input::text(fields, field, &mut value)?;
    Ok(Some((field, value)))
}

impl Role {
    /// Derives the credential type and the rights from `policy` or `arn`.
    fn replace_rights(&mut self, field: &str, value: String) -> Result<(), Refusal> {
        self.policies.clear();
        self.own_policy.clear();
        self.aws_roles.clear();
        self.kind = Type::User;
        self.federates_on_sts = field == "policy";
        let resource = value.splitn(6, ':').nth(5).unwrap_or_default();
        if field == "policy" {
            self.own_policy = value;
        } else if resource.starts_with("policy/") {
            self.policies.push(value);
        } else if resource.starts_with("role/") {
            self.kind = Type::AssumedRole;
            self.aws_roles.push(value);
        } else {
            return Err(Refusal::field(field, "must be the ARN of a policy or a role"));
        }
        Ok(())
    }

    /// Changes what the fields contain.
    fn update(&mut self, fields: &Fields) -> Result<(), Refusal> {
        for (field, target) in [
            ("policy_arns", &mut self.policies),
            ("iam_groups", &mut self.groups),
            ("role_arns", &mut self.aws_roles),
        ] {
            input::list(fields, field, target)?;
        }
        for (field, target) in [
            ("policy_document", &mut self.own_policy),
            ("permissions_boundary_arn", &mut self.boundary),
            ("user_path", &mut self.path),
            ("external_id", &mut self.external_id),
            ("mfa_serial_number", &mut self.mfa_serial),
        ] {
            input::text(fields, field, target)?;
        }
        input::seconds(fields, "default_sts_ttl", &mut self.session_s);
        input::seconds(fields, "max_sts_ttl", &mut self.session_max_s);
        for (field, target) in
            [("iam_tags", &mut self.user_tags), ("session_tags", &mut self.session_tags)]
        {
            let Some(tags) = fields.text_map(field) else {
                continue;
            };
            if tags.len() > TAGS_MAX {
                return Err(Refusal::field(field, "has more than 50 tags"));
            }
            *target = tags.to_vec();
        }
        Ok(())
    }

    /// Refuses settings without effect, and those that AWS would refuse.
    fn check(&self) -> Result<(), Refusal> {
        self.check_use()?;
        self.check_form()?;
        if self.session_max_s > 0 && self.session_s > self.session_max_s {
            return Err(Refusal::field("default_sts_ttl", "must not exceed max_sts_ttl"));
        }
        Ok(())
    }

    /// Refuses a role that names no rights.
    pub(super) fn check_complete(&self) -> Result<(), Refusal> {
        let is_without = self.policies.is_empty() && self.own_policy.is_empty();
        match self.kind {
            Type::User | Type::FederationToken if is_without && self.groups.is_empty() => {
                let text = "is required, unless there is a policy_document";
                Err(Refusal::field("policy_arns", text))
            }
            Type::AssumedRole if self.aws_roles.is_empty() => {
                Err(Refusal::field("role_arns", "is required"))
            }
            _ => Ok(()),
        }
    }

    fn check_use(&self) -> Result<(), Refusal> {
        let (is_user, is_role) = (self.kind == Type::User, self.kind == Type::AssumedRole);
        let has_policies = self.kind != Type::SessionToken;
        for (field, is_given, is_allowed) in [
            ("policy_arns", !self.policies.is_empty(), has_policies),
            ("policy_document", !self.own_policy.is_empty(), has_policies),
            ("iam_groups", !self.groups.is_empty(), has_policies),
            ("permissions_boundary_arn", !self.boundary.is_empty(), is_user),
            ("user_path", !self.path.is_empty(), is_user),
            ("role_arns", !self.aws_roles.is_empty(), is_role),
            ("external_id", !self.external_id.is_empty(), is_role),
            ("session_tags", !self.session_tags.is_empty(), is_role),
            ("default_sts_ttl", self.session_s > 0, !is_user),
            ("max_sts_ttl", self.session_max_s > 0, !is_user),
        ] {
            if is_given && !is_allowed {
                let text =
                    format!("cannot be used with this credential_type (cannot supply {field})");
                return Err(Refusal::field(field, &text));
            }
        }
        Ok(())
    }

    fn check_form(&self) -> Result<(), Refusal> {
        let (document, path) = (&self.own_policy, &self.path);
        if !document.is_empty() && serde_json::from_str::<Json>(document).is_err() {
            return Err(Refusal::field(
                "policy_document",
                "must be JSON (cannot parse policy document)",
            ));
        }
        if !(path.is_empty() || path.starts_with('/') && path.ends_with('/')) {
            let text = "must begin and end with a slash";
            return Err(Refusal::field("user_path", text));
        }
        Ok(())
    }
}
