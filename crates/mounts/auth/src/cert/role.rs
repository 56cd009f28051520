//! Roles: which certificates are trusted, and which of their holders may log in.

use super::certificate::Certificate;
use super::ocsp;
use crate::fields::{CustomMetadata, update_settings};
use crate::requests::texts;
use crate::written_form::Written;
use holdfast_contract::fields::{list, text};
use holdfast_contract::{
    Appended, Context, Field, Fields, FormatGate, Object, Refusal, Stored, TokenSettings, join,
    pattern,
};
use holdfast_keys::{PemKind, pem_blocks};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// Maximum number of trusted certificates per role of the cert auth method.
const TRUSTED_MAX: usize = 32;

type Names = fn(&Certificate<'_>) -> Vec<String>;

/// Lists of patterns with the names to which they apply. If a list is not empty, one of the names must match.
const RULES: [(&str, Names); 6] = [
    ("allowed_names", |client| owned(client.names())),
    ("allowed_common_names", |client| owned(client.common_names())),
    ("allowed_dns_sans", |client| owned(client.dns_names())),
    ("allowed_email_sans", |client| owned(client.emails())),
    ("allowed_uri_sans", |client| owned(client.uris())),
    ("allowed_organizational_units", |client| owned(client.units())),
];

const NULLABLE: &[&str] = &[
    "allowed_names",
    "allowed_common_names",
    "allowed_dns_sans",
    "allowed_email_sans",
    "allowed_uri_sans",
    "allowed_organizational_units",
    "allowed_organizations",
    "allowed_metadata_extensions",
    "required_extensions",
    "ocsp_servers_override",
];

fn owned(names: Vec<&str>) -> Vec<String> {
    names.into_iter().map(str::to_owned).collect()
}

pub(super) const FIELDS: [Field; OWN.len() + ocsp::FIELDS.len()] = join(OWN, ocsp::FIELDS);

const OWN: [Field; 11] = [
    text("certificate", "Trusted CA certificates or client certificates in PEM format."),
    text("display_name", "Display name of issued tokens. The role's name by default."),
    list(
        "allowed_names",
        "Patterns, one of which the common name, a DNS name or an email address must match.",
    ),
    list("allowed_common_names", "Patterns for the common name."),
    list("allowed_dns_sans", "Patterns, one of which a DNS SAN must match."),
    list("allowed_email_sans", "Patterns, one of which an email SAN must match."),
    list("allowed_uri_sans", "Patterns, one of which a URI SAN must match."),
    list(
        "allowed_organizational_units",
        "Patterns, one of which an organizational unit must match.",
    ),
    list("allowed_organizations", "Patterns, one of which an organization must match."),
    list(
        "required_extensions",
        "Extensions with patterns for their text, as `oid:pattern`, or `hex:oid:pattern` for any value. All must match.",
    ),
    list(
        "allowed_metadata_extensions",
        "Extensions (OIDs) whose text becomes metadata of issued tokens.",
    ),
];

/// A role.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Role {
    pem: String,
    /// The trusted certificates as DER.
    pub(super) trusted: Vec<Vec<u8>>,
    pub(super) display_name: String,
    /// Patterns by the field's name, see [`RULES`].
    allowed: BTreeMap<String, Vec<String>>,
    required_extensions: Vec<String>,
    pub(super) metadata_extensions: Vec<String>,
    pub(super) settings: TokenSettings,
    pub(super) ocsp: ocsp::Settings,
    /// Not in `allowed`, where nodes of the previous release would ignore it.
    allowed_organizations: Vec<String>,
    pub(super) alias_metadata: CustomMetadata,
    written: Written,
}

/// What [`Role::ocsp`] adds to the first format: its default values.
const ADDED_IN_2: [u8; 8] = [0, 0, 0, 0, 0, 0, 0, 4];
/// The members that later versions appended, unset.
const ADDED_LATER: [u8; 3] = [0; 3];

impl Stored for Role {
    const VERSION: u8 = 4;
    const APPENDED: &'static [Appended] = &[
        Appended {
            format: FormatGate::CERT_AUTH_OPTIONS,
            members: &["allowed_organizations", "alias_metadata"],
        },
        Appended { format: FormatGate::WRITTEN_FORMS, members: &["written"] },
    ];

    fn decode(version: u8, bytes: &[u8]) -> Option<Self> {
        match version {
            1 => postcard::from_bytes(&[bytes, &ADDED_IN_2, &ADDED_LATER].concat()).ok(),
            Self::VERSION => postcard::from_bytes(bytes).ok(),
            _ => None,
        }
    }
}

impl Role {
    /// Changes what the call contains.
    pub(super) fn update(&mut self, ctx: &Context<'_>, fields: &Fields) -> Result<(), Refusal> {
        self.ocsp.update(fields)?;
        if let Some(pem) = fields.text("certificate") {
            self.trusted = parse_certificates("certificate", pem)?;
            pem.clone_into(&mut self.pem);
        }
        if let Some(name) = fields.text("display_name").filter(|name| !name.is_empty()) {
            crate::short("display_name", name)?.clone_into(&mut self.display_name);
        }
        for (name, _) in RULES {
            if let Some(patterns) = texts(fields, name)? {
                self.allowed.insert(name.to_owned(), patterns);
            }
        }
        if let Some(patterns) = texts(fields, "allowed_organizations")? {
            self.allowed_organizations = patterns;
        }
        self.alias_metadata.update(fields)?;
        if let Some(given) = texts(fields, "required_extensions")? {
            if given.iter().any(|rule| required(rule).is_none()) {
                let text = "must be entries such as 1.2.3.4:pattern";
                return Err(Refusal::field("required_extensions", text));
            }
            self.required_extensions = given;
        }
        if let Some(given) = texts(fields, "allowed_metadata_extensions")? {
            self.metadata_extensions = given;
        }
        update_settings(&mut self.settings, fields)?;
        self.written.keep_empty(fields, NULLABLE);
        self.written.update(ctx, fields, &self.settings)
    }

    pub(super) fn show(&self) -> Object {
        let mut data = Object::new();
        let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
        put("certificate", self.pem.clone().into());
        put("display_name", self.display_name.clone().into());
        for (name, _) in RULES {
            let patterns = self.allowed.get(name).cloned();
            put(name, patterns.unwrap_or_default().into());
        }
        put("required_extensions", self.required_extensions.clone().into());
        put("allowed_metadata_extensions", self.metadata_extensions.clone().into());
        put("allowed_organizations", self.allowed_organizations.clone().into());
        self.alias_metadata.show(&mut data);
        self.ocsp.show(&mut data);
        self.settings.show(&mut data);
        self.written.show(&mut data, NULLABLE);
        data
    }

    /// Whether the names and extensions of a certificate satisfy all rules. Does not check who issued it.
    pub(super) fn admits(&self, client: &Certificate<'_>) -> bool {
        let allowed = RULES.iter().all(|(field, names)| {
            let patterns = self.allowed.get(*field);
            patterns.is_none_or(|patterns| allows(patterns, &names(client)))
        });
        allowed
            && allows(&self.allowed_organizations, &owned(client.organizations()))
            && self.required_extensions.iter().all(|rule| {
                required(rule).is_some_and(|(hex, oid, wanted)| {
                    let value =
                        if hex { client.extension_hex(oid) } else { client.extension_text(oid) };
                    value.is_some_and(|value| pattern::matches(wanted, &value))
                })
            })
    }
}

/// Whether one of the names matches one of the patterns, if there are any.
fn allows(patterns: &[String], names: &[String]) -> bool {
    let matches = |pattern: &String| names.iter().any(|name| pattern::matches(pattern, name));
    patterns.is_empty() || patterns.iter().any(matches)
}

/// Splits `[hex:]oid:pattern`.
fn required(rule: &str) -> Option<(bool, &str, &str)> {
    let (hex, rule) = match rule.strip_prefix("hex:") {
        Some(rest) => (true, rest),
        None => (false, rule),
    };
    let (oid, wanted) = rule.split_once(':')?;
    let is_oid = oid.contains('.') && oid.split('.').all(|part| part.parse::<u128>().is_ok());
    is_oid.then_some((hex, oid, wanted))
}

/// The certificates in a field, as DER.
pub(crate) fn parse_certificates(field: &str, pem: &str) -> Result<Vec<Vec<u8>>, Refusal> {
    let wrong = |text: &str| Refusal::field(field, text);
    let blocks = pem_blocks(pem, &[PemKind::Certificate]).map_err(|why| wrong(&why.to_string()))?;
    if let Some(block) = blocks.iter().find(|block| Certificate::parse(&block.der).is_none()) {
        return Err(wrong(&format!("PEM block {} is not a valid certificate", block.number)));
    }
    let trusted: Vec<Vec<u8>> = blocks.iter().map(|block| block.der.to_vec()).collect();
    if trusted.len() > TRUSTED_MAX {
        return Err(wrong(&format!("has more than {TRUSTED_MAX} certificates")));
    }
    Ok(trusted)
}
