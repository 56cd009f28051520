//! Issues certificates for services and people, within the limits of a role.
//!
//! A request writes only the certificate's own record, and nothing with `no_store`. Serial numbers are random. So
//! concurrent requests never conflict.

use super::authority::{Ca, ISSUE};
use super::certify::{Content, Validity, certify, role_extensions, shown};
use super::csr::Csr;
use super::keys::{
    self, FORMAT_FIELDS, KEY_FIELDS, Output, PUBLIC_FORMAT_FIELDS, key_type, public_kind,
};
use super::names::{Names, Rules, alternative_names};
use super::role::Role;
use super::subject::{reencoded, requested, subject};
use super::x509::{extension, public_key};
use crate::support::fields::{
    ROLE, all_inert, duration, flag, in_path, joined, list, number, refused, text,
};
use crate::support::input::{texts, updated};
use crate::support::named_records::Named;
use holdfast_contract::pattern::matches;
use holdfast_contract::{
    Call, Context, Field, FieldKind, Fields, Method, NewLease, Object, Refusal, Reply, Route,
};
use holdfast_keys::PrivateKey;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use x509_cert::SubjectPublicKeyInfo;
use x509_cert::ext::pkix::KeyUsage;
use x509_cert::name::Name;

const UNKNOWN_ROLE: &str = "unknown role: the role does not exist";

pub(super) const ISSUER: Field = in_path("issuer_ref", "ID or name of the issuer, or `default`.");
pub(super) const CSR: Field = text("csr", "A PKCS #10 CSR in PEM.").required();
/// For routes without a role and without an issuer in the path.
pub(super) const ISSUER_CHOICE: Field =
    text("issuer_ref", "ID or name of the issuer; the default one if missing.");
/// As in Vault, the body cannot override a role: policies grant other issuers by path.
const ISSUER_OF_ROLE: Field = Field::inert(
    "issuer_ref",
    FieldKind::Text,
    "\"default\"",
    "The role chooses the issuer. For another one, use this route below `issuer/{issuer_ref}/`.",
);

/// The names of a certificate.
pub(super) const NAME_FIELDS: [Field; 6] = [
    text("common_name", "Common name in the subject."),
    list("alt_names", "DNS and email SANs."),
    list("ip_sans", "IP SANs."),
    list("uri_sans", "URIs."),
    list("other_sans", "Other SANs, as `OID;UTF8:VALUE`."),
    flag("exclude_cn_from_sans", "Do not add the common name to the SANs."),
];
pub(super) const VALIDITY_FIELDS: [Field; 2] = [
    duration("ttl", "TTL of the certificate."),
    text("not_after", "Expiry, such as `2030-01-01T00:00:00Z`."),
];

pub(super) const SIGNATURE_FIELDS: [Field; 2] = [
    number("signature_bits", "Size of the hash that an RSA key signs."),
    flag("use_pss", "RSA keys sign with PSS."),
];
const SUBJECT_IDS: [Field; 2] = [
    text("serial_number", "Serial number in the subject."),
    list("user_ids", "User IDs in the subject."),
];
const LEAF_FIELDS: [Field; 5] = [
    ROLE,
    VALIDITY_FIELDS[0],
    VALIDITY_FIELDS[1],
    flag("remove_roots_from_chain", "Leave root certificates out of `ca_chain`."),
    refused(
        "cert_metadata",
        FieldKind::Text,
        "Metadata of certificates is not stored; keep it in a key-value mount.",
    ),
];
const ISSUE_FIELDS: &[Field] =
    joined![LEAF_FIELDS, NAME_FIELDS, SUBJECT_IDS, FORMAT_FIELDS, KEY_FIELDS];
const SIGN_FIELDS: &[Field] =
    joined![LEAF_FIELDS, NAME_FIELDS, SUBJECT_IDS, PUBLIC_FORMAT_FIELDS, [CSR]];
const VERBATIM: &str = "Subject and names come from the CSR.";
const VERBATIM_NAMES: &[Field] =
    joined![all_inert(NAME_FIELDS, VERBATIM), all_inert(SUBJECT_IDS, VERBATIM)];
const VERBATIM_USAGES: [Field; 3] = [
    list("key_usage", "Key usages, if the CSR has none."),
    list("ext_key_usage", "Extended key usages, if the CSR has none."),
    list("ext_key_usage_oids", "Extended key usage OIDs, if the CSR has none."),
];
const VERBATIM_FIELDS: &[Field] = joined![
    LEAF_FIELDS,
    VERBATIM_NAMES,
    VERBATIM_USAGES,
    SIGNATURE_FIELDS,
    PUBLIC_FORMAT_FIELDS,
    [CSR]
];

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "issue/{name}",
        "Issues a certificate with a new private key.",
        joined![[ISSUER_OF_ROLE], ISSUE_FIELDS],
        &[Method::write(issue)],
    ).repeatable(),
    Route::new(
        "issuer/{issuer_ref}/issue/{name}",
        "Issues a certificate and a new private key with a chosen issuer.",
        joined![[ISSUER], ISSUE_FIELDS],
        &[Method::write(issue)],
    ).repeatable(),
    Route::new(
        "sign/{name}",
        "Signs a CSR.",
        joined![[ISSUER_OF_ROLE], SIGN_FIELDS],
        &[Method::write(sign)],
    ).repeatable(),
    Route::new(
        "issuer/{issuer_ref}/sign/{name}",
        "Signs a CSR with a chosen issuer.",
        joined![[ISSUER], SIGN_FIELDS],
        &[Method::write(sign)],
    ).repeatable(),
    Route::new(
        "sign-verbatim",
        "Signs a CSR verbatim, except for CA certificates.",
        joined![[ISSUER_CHOICE], VERBATIM_FIELDS],
        &[Method::write(sign_verbatim)],
    ).repeatable(),
    Route::new(
        "sign-verbatim/{name}",
        "Signs a CSR verbatim, with the TTLs and storage settings of a role.",
        joined![[ISSUER_OF_ROLE], VERBATIM_FIELDS],
        &[Method::write(sign_verbatim)],
    ).repeatable(),
    Route::new(
        "issuer/{issuer_ref}/sign-verbatim",
        "Signs a CSR verbatim with a chosen issuer.",
        joined![[ISSUER], VERBATIM_FIELDS],
        &[Method::write(sign_verbatim)],
    ).repeatable(),
    Route::new(
        "issuer/{issuer_ref}/sign-verbatim/{name}",
        "Signs a CSR verbatim with a chosen issuer, and with the TTLs and storage settings of a role.",
        joined![[ISSUER], VERBATIM_FIELDS],
        &[Method::write(sign_verbatim)],
    ).repeatable(),
];

/// What the lease of a certificate contains.
#[derive(Serialize, Deserialize)]
pub(super) struct LeaseData {
    pub(super) serial: String,
}

/// The role of a request and the issuer that it selects.
fn role_and_ca(ctx: &mut Context<'_>, call: &Call) -> Result<(Arc<Role>, Ca), Refusal> {
    let role = Role::ALL.require(ctx, call.param("name"), UNKNOWN_ROLE)?;
    let reference = match call.param("issuer_ref") {
        "" => &role.issuer_ref,
        chosen => chosen,
    };
    let ca = Ca::load(ctx, reference, ISSUE)?;
    Ok((role, ca))
}

fn issue(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (role, ca) = role_and_ca(ctx, call)?;
    let output = Output::of(&call.fields)?;
    let (subject, names) = allowed_names(ctx, call, &role, None)?;
    let kind = if role.key_type == "any" {
        let bits = call.fields.integer("key_bits").unwrap_or_default();
        let needed = "must be rsa, ec or ed25519, because the role's key_type is any";
        let kind =
            call.fields.text("key_type").ok_or_else(|| Refusal::field("key_type", needed))?;
        key_type(kind, u64::try_from(bits).unwrap_or(1))?
    } else {
        key_type(&role.key_type, role.key_bits)?
    };
    let key = keys::generate(ctx, kind)?;
    let content = Content {
        subject,
        public_key: public_key(&key)?,
        extensions: role_extensions(&role, &names)?,
    };
    finish(ctx, call, &role, &ca, content, output, Some(&key))
}

fn sign(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (role, ca) = role_and_ca(ctx, call)?;
    let output = Output::of(&call.fields)?;
    let csr = Csr::from_pem(call.fields.text("csr").unwrap_or_default())?;
    check_key(&role, &csr.public_key)?;
    let (subject, names) = allowed_names(ctx, call, &role, Some(&csr))?;
    let content = Content {
        subject,
        extensions: role_extensions(&role, &names)?,
        public_key: csr.public_key,
    };
    let mut reply = finish(ctx, call, &role, &ca, content, output, None)?;
    if role.use_csr_sans && !texts(&call.fields, "alt_names")?.is_empty() {
        reply = reply.warn("alt_names was ignored, because the role takes names from the csr");
    }
    if names.has_unsupported {
        reply = reply
            .warn("SANs of the csr other than DNS, email, IP, URI and other names were left out");
    }
    Ok(reply)
}

/// Refuses keys that the role does not allow.
pub(super) fn check_key(role: &Role, key: &SubjectPublicKeyInfo) -> Result<(), Refusal> {
    let refuse = |what: &str| Refusal::field("csr", what);
    let (kind, bits) = public_kind(key).ok_or_else(|| refuse("its key has an unsupported type"))?;
    if kind == "rsa" && !(2048..=8192).contains(&bits) {
        return Err(refuse("its RSA key must have 2048 to 8192 bits"));
    }
    let is_short = kind != "ed25519" && bits < role.key_bits;
    if role.key_type != "any" && (kind != role.key_type || is_short) {
        let text = format!(
            "its key must have the type {} and at least {} bits",
            role.key_type, role.key_bits
        );
        return Err(refuse(&text));
    }
    Ok(())
}

/// The subject and names that a request asks for, if the role allows them.
fn allowed_names(
    ctx: &Context<'_>,
    call: &Call,
    role: &Role,
    csr: Option<&Csr>,
) -> Result<(Name, Names), Refusal> {
    let fields = &call.fields;
    let rules = Rules::new(ctx, role);
    let mut names = Names::default();
    if let Some(csr) = csr.filter(|_| role.use_csr_sans) {
        if let Some(requested) = alternative_names(&csr.extensions)? {
            names.add_requested(&requested, role.enforce_hostnames)?;
        }
    } else {
        names = given_names(fields, role.enforce_hostnames)?;
        for text in texts(fields, "alt_names")? {
            rules.check_address_as_host("alt_names", text.trim())?;
        }
    }
    let mut common_name = String::new();
    if let Some(csr) = csr.filter(|_| role.use_csr_common_name) {
        common_name = csr.common_name()?;
    }
    if common_name.is_empty() {
        common_name = fields.text("common_name").unwrap_or_default().trim().to_owned();
    }
    if !common_name.is_empty() {
        let add_it = !fields.boolean("exclude_cn_from_sans").unwrap_or(false);
        rules.common_name(&mut names, &common_name, add_it)?;
    } else if role.require_cn {
        let text = "the common_name field is required, unless the role sets require_cn to false";
        return Err(Refusal::field("common_name", text));
    }
    rules.check(&names)?;
    let (serial, user_ids) = allowed_ids(fields, role, csr)?;
    Ok((subject(role, &common_name, &serial, &user_ids)?, names))
}

/// The serial number and user ids for the subject, if the role allows them.
fn allowed_ids(
    fields: &Fields,
    role: &Role,
    csr: Option<&Csr>,
) -> Result<(String, Vec<String>), Refusal> {
    let allowed = |rules: &[String], text: &String| rules.iter().any(|rule| matches(rule, text));
    let mut serial = fields.text("serial_number").unwrap_or_default().to_owned();
    let mut what = "is not allowed by this role";
    if let Some(csr) = csr.filter(|_| serial.is_empty() && role.uses_csr_serial_number()) {
        serial = requested(&csr.subject)?.1;
        what = "of the CSR's subject is not allowed by this role; add it to allowed_serial_numbers, or set serial_number_source=json";
    }
    if !serial.is_empty() && !allowed(&role.allowed_serial_numbers, &serial) {
        return Err(Refusal::field("serial_number", what));
    }
    let mut user_ids = texts(fields, "user_ids")?.to_vec();
    if let Some(csr) = csr.filter(|_| user_ids.is_empty() && !role.has_legacy_subject()) {
        user_ids = requested(&csr.subject)?.2;
    }
    if !user_ids.iter().all(|id| allowed(&role.allowed_user_ids, id)) {
        return Err(Refusal::field(
            "user_ids",
            "contains one that the role does not allow: a user_id of the request or CSR is not allowed by this role",
        ));
    }
    Ok((serial, user_ids))
}

/// The alternative names in the fields of a request.
pub(super) fn given_names(fields: &Fields, strict: bool) -> Result<Names, Refusal> {
    let mut names = Names::default();
    for text in texts(fields, "alt_names")? {
        names.add_text("alt_names", text, strict)?;
    }
    for text in texts(fields, "ip_sans")? {
        names.add_ip(text)?;
    }
    for text in texts(fields, "uri_sans")? {
        names.add_uri(text)?;
    }
    for text in texts(fields, "other_sans")? {
        names.add_other(text)?;
    }
    Ok(names)
}

/// The settings for `sign-verbatim`: those of the request, and some of the role in the path.
fn verbatim_role(ctx: &mut Context<'_>, call: &Call) -> Result<Role, Refusal> {
    let mut role = Role::unrestricted();
    if !call.param("name").is_empty() {
        let named = Role::ALL.require(ctx, call.param("name"), UNKNOWN_ROLE)?;
        role.ttl = named.ttl;
        role.max_ttl = named.max_ttl;
        role.generate_lease = named.generate_lease;
        role.no_store = named.no_store;
        role.not_before_duration = named.not_before_duration;
        role.issuer_ref.clone_from(&named.issuer_ref);
        role.subject_order.clone_from(&named.subject_order);
        role.basic_constraints_valid_for_non_ca = named.basic_constraints_valid_for_non_ca;
    }
    let given = ["key_usage", "ext_key_usage", "ext_key_usage_oids", "signature_bits", "use_pss"];
    updated(&role, &only(&call.fields, &given))
}

fn sign_verbatim(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let mut role = verbatim_role(ctx, call)?;
    let reference = match call.param("issuer_ref") {
        "" if call.param("name").is_empty() => fields.text("issuer_ref").unwrap_or_default(),
        "" => &role.issuer_ref,
        chosen => chosen,
    };
    let ca = Ca::load(ctx, reference, ISSUE)?;
    let csr = Csr::from_pem(fields.text("csr").unwrap_or_default())?;
    check_key(&role, &csr.public_key)?;
    let basic = csr.basic_constraints()?;
    role.basic_constraints_valid_for_non_ca |= basic.is_some();
    if basic.is_some_and(|basic| basic.ca) {
        let text = "asks for the certificate of a CA; use root/sign-intermediate";
        return Err(Refusal::field("csr", text));
    }
    requested(&csr.subject)?;
    let mut extensions = csr.copied();
    for own in role_extensions(&role, &Names::default())? {
        if !extensions.iter().any(|other| other.extn_id == own.extn_id) {
            extensions.push(own);
        }
    }
    if let Some(usage) = csr.key_usage()?.filter(|usage| !usage.is_empty()) {
        let usage = extension(true, &KeyUsage(usage))?;
        extensions.retain(|other| other.extn_id != usage.extn_id);
        extensions.push(usage);
    }
    let content = Content {
        subject: if role.has_legacy_subject() { csr.subject } else { reencoded(&csr.subject)? },
        public_key: csr.public_key,
        extensions,
    };
    let output = Output::of(fields)?;
    let mut reply = finish(ctx, call, &role, &ca, content, output, None)?;
    for Field { name, .. } in VERBATIM_NAMES {
        let has_text = fields.text(name).is_some_and(|text| !text.is_empty());
        if has_text || fields.texts(name).is_some_and(|list| !list.is_empty()) {
            reply = reply.warn(format!(
                "{name} was ignored, because sign-verbatim takes names from the csr"
            ));
        }
    }
    Ok(reply)
}

/// Only some of the fields.
pub(super) fn only(fields: &Fields, names: &[&str]) -> Fields {
    let chosen = fields.iter().filter(|(name, _)| names.contains(name));
    Fields::new(chosen.map(|(name, value)| (name, value.clone())).collect(), Object::new())
}

/// Issues, stores and returns a certificate.
fn finish(
    ctx: &mut Context<'_>,
    call: &Call,
    role: &Role,
    ca: &Ca,
    content: Content,
    output: Output,
    key: Option<&PrivateKey>,
) -> Result<Reply, Refusal> {
    let mut validity = Validity::choose(ctx, &call.fields, role)?;
    validity.within(ca)?;
    let issued = certify(ctx, role, ca, content, &validity)?;
    let without_roots = call.fields.boolean("remove_roots_from_chain").unwrap_or(false);
    let data = shown(ca, &issued, output, key, without_roots)?;
    let mut reply = if role.generate_lease && !role.no_store {
        let mut lease = NewLease::new(&LeaseData { serial: issued.serial.clone() });
        lease.renewable = false;
        lease.ttl_s = issued
            .not_after_s
            .saturating_sub(ctx.txn.checked_date(ctx.stamp_ms())?.unix_s())
            .max(1);
        Reply::leased(data, lease)
    } else {
        Reply::data(data)
    };
    reply.warnings.extend(validity.warning);
    let wanted = call.fields.text("issuer_ref").unwrap_or_default();
    if !matches!(wanted, "" | "default")
        && ca.authority.issuer(ctx, wanted)?.is_none_or(|issuer| issuer.id != ca.issuer.id)
    {
        reply = reply.warn(format!("issuer_ref was ignored. {}", ISSUER_OF_ROLE.help));
    }
    Ok(reply)
}
