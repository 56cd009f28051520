//! `roles/{name}`: which tokens may be requested, and with which rights.

use super::credentials::object_name;
use crate::support::fields::{ROLE, duration, flag, list, map, public, shown, text, with_nulls};
use crate::support::input::updated;
use crate::support::named_records::{self, Named};
use holdfast_connectors::kubernetes::{DOCUMENT_LIMITS, Selector, document};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Appended, Call, Context, Field, FieldKind, Fields, FormatGate, Refusal, Reply, Route, Stored,
    check_length,
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// Maximum size of a role name of the Kubernetes secrets engine in bytes.
const NAME_BYTES_MAX: usize = 256;
/// Maximum size of the namespace selector, and of the rules, of a Kubernetes role in bytes.
const DOCUMENT_BYTES_MAX: usize = 64 * 1024;

pub(super) static ROUTES: &[Route] = &[
    named_records::list::<Role>("roles", "Lists the roles."),
    named_records::route::<Role>(
        "roles/{name}",
        "A role: which tokens may be requested, and with which permissions.",
        FIELDS,
    )
    .merges(),
];

static FIELDS: &[Field] = &[
    ROLE,
    list(
        "allowed_kubernetes_namespaces",
        "Kubernetes namespaces for which tokens may be requested; `*` for all.",
    ),
    public(
        "allowed_kubernetes_namespace_selector",
        FieldKind::Any,
        "Label selector (JSON or YAML) for more allowed namespaces.",
    ),
    duration("token_max_ttl", "Maximum TTL; the mount's by default."),
    duration("token_default_ttl", "Default TTL; the mount's by default."),
    list("token_default_audiences", "Audiences of tokens whose request names none."),
    text(
        "service_account_name",
        "An existing service account. Its tokens stay valid until they expire, unless revocable_tokens is true.",
    ),
    flag(
        "revocable_tokens",
        "Bind each token of an existing service account to a new Secret, so that revoking the lease revokes the token.",
    ),
    text(
        "kubernetes_role_name",
        "An existing Kubernetes role. A service account bound to it is created for each token.",
    ),
    text("kubernetes_role_type", "`Role` (default) or `ClusterRole`.")
        .one_of(&["Role", "ClusterRole"]),
    public(
        "generated_role_rules",
        FieldKind::Any,
        "Rules (JSON or YAML) of a Kubernetes role that is created for each token, with a service account.",
    ),
    text(
        "name_template",
        "Template for the names of created objects. Random characters are added.",
    ),
    map("extra_annotations", "Annotations of created objects."),
    map("extra_labels", "Labels of created objects."),
];

/// The members have the names of the fields. Selector and rules are in their normal form, as JSON.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Role {
    pub(super) allowed_kubernetes_namespaces: Vec<String>,
    pub(super) allowed_kubernetes_namespace_selector: String,
    pub(super) token_max_ttl: u64,
    pub(super) token_default_ttl: u64,
    pub(super) token_default_audiences: Vec<String>,
    pub(super) service_account_name: String,
    pub(super) revocable_tokens: bool,
    pub(super) kubernetes_role_name: String,
    pub(super) kubernetes_role_type: String,
    pub(super) generated_role_rules: String,
    pub(super) name_template: String,
    pub(super) extra_annotations: BTreeMap<String, String>,
    pub(super) extra_labels: BTreeMap<String, String>,
    /// Selector and rules as they were written; empty if only the normal form is known.
    written_selector: String,
    written_rules: String,
}

impl Stored for Role {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: FormatGate::WRITTEN_FORMS,
        members: &["written_selector", "written_rules"],
    }];
}

/// Whether a text is a name that Kubernetes accepts for namespaces and service accounts, and thus safe in a URL.
pub(super) fn is_name(text: &str, bytes_max: usize) -> bool {
    let part = |part: &str| {
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        !part.is_empty()
            && part.chars().all(plain)
            && !part.starts_with('-')
            && !part.ends_with('-')
    };
    text.len() <= bytes_max && text.split('.').all(part)
}

impl Role {
    /// Gives lists and names the form that Vault stores.
    fn tidy(&mut self) {
        for namespace in &mut self.allowed_kubernetes_namespaces {
            namespace.make_ascii_lowercase();
        }
        for list in [&mut self.allowed_kubernetes_namespaces, &mut self.token_default_audiences] {
            list.sort_unstable();
            list.dedup();
        }
        for kind in ["Role", "ClusterRole"] {
            if self.kubernetes_role_type.eq_ignore_ascii_case(kind) {
                kind.clone_into(&mut self.kubernetes_role_type);
            }
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        let sources =
            [&self.service_account_name, &self.kubernetes_role_name, &self.generated_role_rules];
        if sources.iter().filter(|source| !source.is_empty()).count() != 1 {
            let text = "exactly one of service_account_name, kubernetes_role_name and generated_role_rules is required (one (and only one) of service_account_name, kubernetes_role_name or generated_role_rules must be set)";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        if !self.service_account_name.is_empty() && !is_name(&self.service_account_name, 253) {
            let text = "must be the name of a service account";
            return Err(Refusal::field("service_account_name", text));
        }
        if self.allowed_kubernetes_namespaces.is_empty()
            && self.allowed_kubernetes_namespace_selector.is_empty()
        {
            let text = "is required, unless allowed_kubernetes_namespace_selector is given (one (at least) of allowed_kubernetes_namespaces or allowed_kubernetes_namespace_selector must be set)";
            return Err(Refusal::field("allowed_kubernetes_namespaces", text));
        }
        if !["Role", "ClusterRole"].contains(&self.kubernetes_role_type.as_str()) {
            let text = "must be Role or ClusterRole (kubernetes_role_type must be either 'Role' or 'ClusterRole')";
            return Err(Refusal::field("kubernetes_role_type", text));
        }
        if self.token_max_ttl > 0 && self.token_default_ttl > self.token_max_ttl {
            let text = "must not be longer than token_max_ttl";
            return Err(Refusal::field("token_default_ttl", text));
        }
        Ok(())
    }
}

/// The rules in their normal form: a list as JSON. Empty if there are none.
fn rules(given: &Json) -> Option<String> {
    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields, rename_all = "camelCase")]
    struct Rule {
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        api_groups: Vec<String>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        resources: Vec<String>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        resource_names: Vec<String>,
        #[serde(default, rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
        non_resource_urls: Vec<String>,
        verbs: Vec<String>,
    }

    let mut given = document(given)?;
    if given.is_null() {
        return Some(String::new());
    }
    if let Some(rules) = given.get_mut("rules") {
        given = rules.take();
    }
    let rules: Vec<Rule> = serde_json::from_value(given).ok()?;
    let text = serde_json::to_string(&rules).ok()?;
    (!rules.is_empty()).then_some(text)
}

/// Replaces a document if the field is given.
fn normalise(
    fields: &Fields,
    field: &str,
    normal: impl FnOnce(&Json) -> Option<String>,
    what: &str,
    [target, written]: [&mut String; 2],
) -> Result<(), Refusal> {
    let Some(given) = fields.json(field) else {
        return Ok(());
    };
    let text = normal(given).filter(|text| text.len() <= DOCUMENT_BYTES_MAX);
    *target = text.ok_or_else(|| Refusal::field(field, &format!("{what} ({DOCUMENT_LIMITS})")))?;
    given.as_str().filter(|_| !target.is_empty()).unwrap_or_default().clone_into(written);
    Ok(())
}

impl Named for Role {
    const ALL: Collection<Self> = Collection::new("role");

    fn show(&self, _: &Context<'_>, name: &str) -> Result<Reply, Refusal> {
        let mut reply = shown(self)?.with("name", name);
        let data = reply.data.get_or_insert_default();
        for (member, field) in [
            ("written_selector", "allowed_kubernetes_namespace_selector"),
            ("written_rules", "generated_role_rules"),
        ] {
            if let Some(written) = data.shift_remove(member).filter(|text| text != "") {
                data.insert(field.to_owned(), written);
            }
        }
        let optional = [
            "allowed_kubernetes_namespaces",
            "token_default_audiences",
            "extra_annotations",
            "extra_labels",
        ];
        Ok(with_nulls(reply, &optional))
    }

    fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        let name = call.param("name");
        check_length("name", name, NAME_BYTES_MAX)?;
        let initial = Self { kubernetes_role_type: "Role".to_owned(), ..Self::default() };
        let known = Self::ALL.load(ctx, name)?;
        let mut role = updated(known.as_deref().unwrap_or(&initial), &call.fields)?;
        normalise(
            &call.fields,
            "allowed_kubernetes_namespace_selector",
            Selector::normalised,
            "must be a label selector with matchLabels or matchExpressions",
            [&mut role.allowed_kubernetes_namespace_selector, &mut role.written_selector],
        )?;
        normalise(
            &call.fields,
            "generated_role_rules",
            rules,
            "must contain rules with apiGroups, resources and verbs",
            [&mut role.generated_role_rules, &mut role.written_rules],
        )?;
        if !ctx.txn.supports(FormatGate::WRITTEN_FORMS)? {
            (role.written_selector, role.written_rules) = Default::default();
        }
        role.tidy();
        role.check()?;
        object_name(ctx, &role, name)?;
        Self::ALL.store(ctx, name, &role)?;
        Ok(Reply::none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rules_can_be_json_or_yaml() {
        let expected = r#"[{"apiGroups":[""],"resources":["pods"],"verbs":["list"]}]"#;
        let rule = json!({ "apiGroups": [""], "resources": ["pods"], "verbs": ["list"] });
        for given in [
            json!({ "rules": [rule] }),
            json!([rule]),
            json!(json!({ "rules": [rule] }).to_string()),
            json!("rules:\n- apiGroups: [\"\"]\n  resources: [\"pods\"]\n  verbs: [\"list\"]\n"),
            json!("'rules': [{'apiGroups': [''],'resources': ['pods'],'verbs': ['list']}]"),
        ] {
            assert_eq!(rules(&given).as_deref(), Some(expected), "{given}");
        }
        for wrong in [json!("rules: 1"), json!([{ "verb": ["list"] }]), json!([]), json!("{")] {
            assert_eq!(rules(&wrong), None, "{wrong}");
        }
    }

    #[test]
    fn names_are_safe_in_urls() {
        assert!(is_name("kube-system", 63) && is_name("a.b-1", 253));
        for wrong in ["", ".", "..", "a/b", "A", "a_b", "-a", "a-", "a..b", "a%2fb", "a?"] {
            assert!(!is_name(wrong, 253), "{wrong}");
        }
    }
}
