//! Roles: which certificates may be requested.

use super::keys::{key_type, kind_of, public_kind};
use super::subject::{LEGACY, SUBJECT_ORDER, VAULT, extended_usages, key_usages, oids};
use super::{catalog, names, policies};
use crate::support::fields::{ROLE, duration, flag, inert, list, number, public, shown, text};
use crate::support::input::updated;
use crate::support::named_records::{self, Named};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Appended, Call, Context, Field, FieldKind, Fields, FormatGate, Method, Object, Operation,
    Refusal, Reply, Route, Stored, TxnError, Value, check_length, check_networks,
};
use serde::{Deserialize, Serialize};

/// Maximum size of a PKI role name in bytes.
const NAME_BYTES_MAX: usize = 256;

const JSON_CSR: &str = "json-csr";

pub(super) static ROUTES: &[Route] = &[
    named_records::list::<Role>("roles", "Lists the roles."),
    Route::new(
        "roles/{name}",
        "A role: which certificates may be requested.",
        FIELDS,
        &[
            Method::read(named_records::read::<Role>),
            Method::write(Role::write),
            Method::patch(patch),
            Method::delete(Role::delete),
        ],
    )
    .vault_requires_update()
    .exists(Role::exists),
];

/// The members of [`Role`] have the same names.
static FIELDS: &[Field] = &[
    ROLE,
    text(
        "issuer_ref",
        "Issuer that signs; the default one if missing.",
    ),
    duration("ttl", "Default TTL; the mount's by default."),
    duration("max_ttl", "Maximum TTL; the mount's by default."),
    flag("allow_localhost", "Allow `localhost`; true by default."),
    list(
        "allowed_domains",
        "Domains to which the following flags apply.",
    ),
    flag(
        "allowed_domains_template",
        "`allowed_domains` contains identity templates.",
    ),
    flag("allow_bare_domains", "Allow the domains themselves."),
    flag("allow_subdomains", "Allow subdomains, also as wildcards."),
    flag(
        "allow_glob_domains",
        "In the domains, `*` stands for any text.",
    ),
    flag(
        "allow_wildcard_certificates",
        "Allow names such as `*.example.com`; true by default.",
    ),
    flag("allow_any_name", "Allow all names."),
    flag(
        "enforce_hostnames",
        "Accept only valid host names; true by default.",
    ),
    flag("allow_ip_sans", "Allow IP SANs; true by default."),
    list(
        "allowed_ip_sans_cidr",
        "CIDR blocks of the allowed IP SANs; all if empty.",
    ),
    list(
        "allowed_uri_sans",
        "Allowed URI SANs, in which `*` matches any text within host or path.",
    ),
    flag(
        "allowed_uri_sans_template",
        "`allowed_uri_sans` contains identity templates.",
    ),
    list(
        "allowed_other_sans",
        "Allowed other SANs, as `OID;UTF8:VALUE`; `*` for all.",
    ),
    list(
        "allowed_serial_numbers",
        "Allowed serial numbers in the subject, with `*` for any text.",
    ),
    list(
        "allowed_user_ids",
        "Allowed user IDs in the subject, with `*` for any text.",
    ),
    flag(
        "server_flag",
        "Certificates are for TLS servers; true by default.",
    ),
    flag(
        "client_flag",
        "Certificates are for TLS clients; true by default.",
    ),
    flag("code_signing_flag", "Certificates are for signing code."),
    flag("email_protection_flag", "Certificates are for email."),
    text(
        "key_type",
        "Type of the keys: `rsa` (default), `ec`, `ed25519` or `any`.",
    ).one_of(&["rsa", "ec", "ed25519", "any"]),
    number("key_bits", "Size of the keys; 0 for the default."),
    number(
        "signature_bits",
        "Size of the hash that an RSA issuer signs: 256 (default), 384 or 512.",
    ),
    flag("use_pss", "RSA issuers sign with PSS."),
    list("key_usage", "Key usages, such as `DigitalSignature`."),
    list(
        "ext_key_usage",
        "Further extended key usages, such as `TimeStamping`.",
    ),
    list("ext_key_usage_oids", "Further extended key usage OIDs."),
    flag(
        "use_csr_common_name",
        "Take the common name from the CSR; true by default.",
    ),
    flag("use_csr_sans", "Take SANs from the CSR; true by default."),
    list("ou", "Organizational units in the subject."),
    list("organization", "Organizations in the subject."),
    list("country", "Countries in the subject."),
    list("locality", "Localities in the subject."),
    list("province", "Provinces in the subject."),
    list("street_address", "Street addresses in the subject."),
    list("postal_code", "Postal codes in the subject."),
    flag(
        "generate_lease",
        "Create a lease for each certificate; revoking it revokes the certificate.",
    ),
    flag(
        "no_store",
        "Do not store certificates. They are then not listed.",
    ),
    flag("require_cn", "Require a common name; true by default."),
    public(
        policies::FIELD,
        FieldKind::StatementList,
        "Certificate policies: OIDs, or a JSON array of objects with `oid` and the qualifiers `cps` and `notice`.",
    ),
    flag(
        "basic_constraints_valid_for_non_ca",
        "Add basic constraints with `CA:FALSE`.",
    ),
    duration(
        "not_before_duration",
        "How far certificates are backdated; 30 seconds by default.",
    ),
    text("not_after", "Fixed expiry, such as `2030-01-01T00:00:00Z`."),
    list(
        "cn_validations",
        "What a common name may be: `email`, `hostname` (both by default), or `disabled`.",
    ),
    text(
        "serial_number_source",
        "Where the subject's serial number comes from: `json` for the field only, or `json-csr` (default) for the CSR if the field is empty.",
    ).one_of(&["json", "json-csr"]),
    SUBJECT_ORDER,
    inert("backend", FieldKind::Text, "The path names the mount."),
];

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Role {
    pub(super) issuer_ref: String,
    pub(super) ttl: u64,
    pub(super) max_ttl: u64,
    pub(super) allow_localhost: bool,
    pub(super) allowed_domains: Vec<String>,
    pub(super) allowed_domains_template: bool,
    pub(super) allow_bare_domains: bool,
    pub(super) allow_subdomains: bool,
    pub(super) allow_glob_domains: bool,
    pub(super) allow_wildcard_certificates: bool,
    pub(super) allow_any_name: bool,
    pub(super) enforce_hostnames: bool,
    pub(super) allow_ip_sans: bool,
    pub(super) allowed_ip_sans_cidr: Vec<String>,
    pub(super) allowed_uri_sans: Vec<String>,
    pub(super) allowed_uri_sans_template: bool,
    pub(super) allowed_other_sans: Vec<String>,
    pub(super) allowed_serial_numbers: Vec<String>,
    pub(super) allowed_user_ids: Vec<String>,
    pub(super) server_flag: bool,
    pub(super) client_flag: bool,
    pub(super) code_signing_flag: bool,
    pub(super) email_protection_flag: bool,
    pub(super) key_type: String,
    pub(super) key_bits: u64,
    pub(super) signature_bits: u64,
    pub(super) use_pss: bool,
    pub(super) key_usage: Vec<String>,
    pub(super) ext_key_usage: Vec<String>,
    pub(super) ext_key_usage_oids: Vec<String>,
    pub(super) use_csr_common_name: bool,
    pub(super) use_csr_sans: bool,
    pub(super) ou: Vec<String>,
    pub(super) organization: Vec<String>,
    pub(super) country: Vec<String>,
    pub(super) locality: Vec<String>,
    pub(super) province: Vec<String>,
    pub(super) street_address: Vec<String>,
    pub(super) postal_code: Vec<String>,
    pub(super) generate_lease: bool,
    pub(super) no_store: bool,
    pub(super) require_cn: bool,
    pub(super) policy_identifiers: Vec<String>,
    pub(super) basic_constraints_valid_for_non_ca: bool,
    pub(super) not_before_duration: u64,
    pub(super) not_after: String,
    pub(super) cn_validations: Vec<String>,
    /// [`JSON_CSR`], or empty for `json`.
    pub(super) serial_number_source: String,
    /// [`VAULT`], or empty for [`LEGACY`].
    pub(super) subject_order: String,
}

impl Stored for Role {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended {
            format: FormatGate::PKI_SERIAL_NUMBER_SOURCE,
            members: &["serial_number_source"],
        },
        Appended { format: FormatGate::PKI_SUBJECT_ORDER, members: &["subject_order"] },
    ];
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

impl Default for Role {
    fn default() -> Self {
        Self {
            issuer_ref: "default".to_owned(),
            ttl: 0,
            max_ttl: 0,
            allow_localhost: true,
            allowed_domains: Vec::new(),
            allowed_domains_template: false,
            allow_bare_domains: false,
            allow_subdomains: false,
            allow_glob_domains: false,
            allow_wildcard_certificates: true,
            allow_any_name: false,
            enforce_hostnames: true,
            allow_ip_sans: true,
            allowed_ip_sans_cidr: Vec::new(),
            allowed_uri_sans: Vec::new(),
            allowed_uri_sans_template: false,
            allowed_other_sans: Vec::new(),
            allowed_serial_numbers: Vec::new(),
            allowed_user_ids: Vec::new(),
            server_flag: true,
            client_flag: true,
            code_signing_flag: false,
            email_protection_flag: false,
            key_type: "rsa".to_owned(),
            key_bits: 0,
            signature_bits: 0,
            use_pss: false,
            key_usage: words(&["DigitalSignature", "KeyAgreement", "KeyEncipherment"]),
            ext_key_usage: Vec::new(),
            ext_key_usage_oids: Vec::new(),
            use_csr_common_name: true,
            use_csr_sans: true,
            ou: Vec::new(),
            organization: Vec::new(),
            country: Vec::new(),
            locality: Vec::new(),
            province: Vec::new(),
            street_address: Vec::new(),
            postal_code: Vec::new(),
            generate_lease: false,
            no_store: false,
            require_cn: true,
            policy_identifiers: Vec::new(),
            basic_constraints_valid_for_non_ca: false,
            not_before_duration: 30,
            not_after: String::new(),
            cn_validations: words(&["email", "hostname"]),
            serial_number_source: String::new(),
            subject_order: String::new(),
        }
    }
}

impl Role {
    /// A role without restrictions, for callers that are trusted with the names.
    pub(super) fn unrestricted() -> Self {
        Self {
            allow_any_name: true,
            enforce_hostnames: false,
            allowed_uri_sans: words(&["*"]),
            allowed_other_sans: words(&["*"]),
            allowed_serial_numbers: words(&["*"]),
            allowed_user_ids: words(&["*"]),
            server_flag: false,
            client_flag: false,
            key_type: "any".to_owned(),
            require_cn: false,
            cn_validations: words(&["disabled"]),
            subject_order: VAULT.to_owned(),
            ..Self::default()
        }
    }

    pub(super) fn uses_csr_serial_number(&self) -> bool {
        self.serial_number_source == JSON_CSR
    }

    pub(super) fn has_legacy_subject(&self) -> bool {
        self.subject_order.is_empty()
    }

    /// Applies the field `subject_order`, if it is given.
    pub(super) fn choose_subject_order(&mut self, fields: &Fields) -> Result<(), Refusal> {
        match fields.text(SUBJECT_ORDER.name).unwrap_or_default() {
            "" => {}
            VAULT => VAULT.clone_into(&mut self.subject_order),
            LEGACY => self.subject_order.clear(),
            _ => {
                return Err(Refusal::field(SUBJECT_ORDER.name, "must be vault or legacy"));
            }
        }
        Ok(())
    }

    /// Replaces empty values with the defaults that Vault reads back.
    fn fill_defaults(&mut self, ctx: &mut Context<'_>, fields: &Fields) -> Result<(), Refusal> {
        if self.issuer_ref.is_empty() {
            "default".clone_into(&mut self.issuer_ref);
        }
        if fields.texts("cn_validations").is_some_and(<[String]>::is_empty) {
            self.cn_validations = Self::default().cn_validations;
        }
        for validation in &mut self.cn_validations {
            validation.make_ascii_lowercase();
        }
        if self.signature_bits == 0 {
            let authority = catalog::load(ctx)?;
            let issuer = authority.issuer(ctx, &self.issuer_ref)?.map(|issuer| issuer.parsed());
            let kind = issuer
                .transpose()?
                .and_then(|issuer| public_kind(issuer.tbs_certificate().subject_public_key_info()));
            if kind.is_none_or(|(kind, _)| kind == "rsa") {
                self.signature_bits = 256;
            }
        }
        Ok(())
    }

    fn check(&mut self, ctx: &Context<'_>) -> Result<(), Refusal> {
        match self.serial_number_source.as_str() {
            "json" => self.serial_number_source.clear(),
            "" | JSON_CSR => {}
            _ => {
                return Err(Refusal::field("serial_number_source", "must be json-csr or json"));
            }
        }
        // Terraform sends 2048 for Ed25519 too and expects it back. Nodes before format 4 would
        // require that size of a CSR's key.
        let keeps_bits = self.key_type == "any"
            || self.key_type == "ed25519" && ctx.txn.supports(FormatGate::PKI_ED25519_KEY_BITS)?;
        if !keeps_bits {
            self.key_bits = kind_of(key_type(&self.key_type, self.key_bits)?).1;
        }
        if ![0, 256, 384, 512].contains(&self.signature_bits) {
            return Err(Refusal::field("signature_bits", "must be 256, 384 or 512"));
        }
        if self.max_ttl > 0 && self.ttl > self.max_ttl {
            return Err(Refusal::field("ttl", "must not be longer than max_ttl"));
        }
        let known = |text: &String| ["email", "hostname"].contains(&text.as_str());
        let disabled = self.cn_validations == ["disabled"];
        if !disabled && !self.cn_validations.iter().all(known) {
            let text = "must contain email and hostname, or only disabled";
            return Err(Refusal::field("cn_validations", text));
        }
        if !self.not_after.is_empty() {
            super::certify::moment("not_after", &self.not_after)?;
        }
        check_networks("allowed_ip_sans_cidr", &self.allowed_ip_sans_cidr)?;
        key_usages(&self.key_usage)?;
        extended_usages(&self.ext_key_usage)?;
        oids("ext_key_usage_oids", &self.ext_key_usage_oids)?;
        policies::policies_extension(&self.policy_identifiers)?;
        if !ctx.txn.supports(FormatGate::PKI_POLICY_QUALIFIERS)?
            && self.policy_identifiers.iter().any(|entry| policies::is_json(entry))
        {
            return Err(TxnError::NeedsUpgrade(policies::FIELD).into());
        }
        Ok(())
    }
}

impl Named for Role {
    const ALL: Collection<Self> = Collection::new("role");

    fn show(&self, _: &Context<'_>, _: &str) -> Result<Reply, Refusal> {
        let source = if self.uses_csr_serial_number() { JSON_CSR } else { "json" };
        let order = if self.has_legacy_subject() { LEGACY } else { VAULT };
        Ok(shown(self)?
            .with("serial_number_source", source)
            .with(SUBJECT_ORDER.name, order)
            .with("allow_token_displayname", false))
    }

    fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        replace(ctx, call, &Self::default())
    }
}

fn patch(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let missing = "the role does not exist (Unable to fetch role entry to patch)";
    let role = Role::ALL.require(ctx, call.param("name"), missing)?;
    replace(ctx, call, &role)
}

/// The fields of a request, with one policy per entry of `policy_identifiers`.
fn with_policy_entries(fields: &Fields) -> Result<Fields, Refusal> {
    let mut values = Vec::new();
    for (name, value) in fields.iter() {
        values.push(match (name, value) {
            (policies::FIELD, Value::TextList(given)) => {
                (name, Value::TextList(policies::entries(given)?))
            }
            _ => (name, value.clone()),
        });
    }
    Ok(Fields::new(values, Object::new()))
}

fn replace(ctx: &mut Context<'_>, call: &Call, initial: &Role) -> Result<Reply, Refusal> {
    check_length("name", call.param("name"), NAME_BYTES_MAX)?;
    let mut role = updated(initial, &with_policy_entries(&call.fields)?)?;
    let takes_default = match call.fields.text("serial_number_source") {
        None => call.operation != Operation::Patch,
        Some(source) => source.is_empty(),
    };
    // During a rolling upgrade, roles can still be written, with the behaviour that all nodes have.
    if takes_default && ctx.txn.supports(FormatGate::PKI_SERIAL_NUMBER_SOURCE)? {
        JSON_CSR.clone_into(&mut role.serial_number_source);
    }
    // Terraform replaces a role at each change, and ACLs elsewhere contain its subjects as text.
    role.subject_order = match Role::ALL.load(ctx, call.param("name"))? {
        Some(existing) => existing.subject_order.clone(),
        None if ctx.txn.supports(FormatGate::PKI_SUBJECT_ORDER)? => VAULT.to_owned(),
        None => String::new(),
    };
    role.choose_subject_order(&call.fields)?;
    role.fill_defaults(ctx, &call.fields)?;
    role.check(ctx)?;
    let others = call.fields.texts("allowed_other_sans").unwrap_or_default();
    if !others.iter().all(|rule| rule == "*" || names::other(rule).is_some()) {
        let what = "must contain entries of the form OID;UTF8:VALUE, or *";
        return Err(Refusal::field("allowed_other_sans", what));
    }
    let drops_lease = role.no_store && std::mem::take(&mut role.generate_lease);
    Role::ALL.store(ctx, call.param("name"), &role)?;
    let reply = role.show(ctx, call.param("name"))?;
    Ok(if drops_lease {
        reply.warn("generate_lease was set to false, because no_store is true")
    } else {
        reply
    })
}
