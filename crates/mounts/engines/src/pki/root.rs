//! Creates CAs: root certificates, requests for intermediate ones, and intermediate certificates for other CAs.

use super::authority::{self, Authority, Ca, ISSUE};
use super::ca_extensions::ca_extensions;
use super::catalog::{self, Term};
use super::certify::{self, Issued, Validity, new_serial, shown, sign_template};
use super::config::{self, address_extensions};
use super::constraints::{EXCLUDED, PERMITTED};
use super::crl;
use super::csr::{Csr, only_certificate};
use super::issue::{
    self, CSR, ISSUER, ISSUER_CHOICE, NAME_FIELDS, SIGNATURE_FIELDS, VALIDITY_FIELDS, given_names,
};
use super::keys::{self, FORMAT_FIELDS, Format, KEY_FIELDS, Output, PUBLIC_FORMAT_FIELDS};
use super::names::{Rules, host, without_final_dot};
use super::role::Role;
use super::signing::SigningKey;
use super::subject::{SUBJECT_FIELDS, SUBJECT_ORDER, any_key_usages, requested, subject};
use super::x509::{
    RawName, RsaOptions, Signer, Template, authority_key_id, encoded, extension, key_id,
    not_after_s, raw_name, raw_subject, serial_of,
};
use crate::support::fields::{
    all_inert, duration, flag, in_path, inert, joined, list, number, text,
};
use crate::support::input::{texts, updated};
use crate::support::managed_keys::{MANAGED_KEY_ID, MANAGED_KEY_NAME};
use der::asn1::{OctetString, SetOfVec};
use holdfast_contract::{
    Call, Context, Field, FieldKind, Fields, Guard, Method, Object, Refusal, Reply, Route,
};
use serde_json::json;
use x509_cert::attr::Attribute;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage, SubjectKeyIdentifier};
use x509_cert::name::Name;
use x509_cert::request::{CertReqInfo, ExtensionReq, Version};

/// What a CA's certificate and its CSR have in common.
const CA_FIELDS: &[Field] = joined![NAME_FIELDS, SUBJECT_FIELDS, SIGNATURE_FIELDS];
const CA_VALIDITY: [Field; 3] = [
    VALIDITY_FIELDS[0],
    VALIDITY_FIELDS[1],
    duration("not_before_duration", "How far certificates are backdated; 30 seconds by default."),
];
const CA_USAGE: [Field; 2] = [
    number("max_path_length", "Maximum number of CAs below this one; unlimited by default."),
    list(
        "key_usage",
        "Key usages. `CertSign` and `CRLSign` are always set; `DigitalSignature` if it is listed.",
    ),
];
/// What only the signer of a CA's certificate decides.
const CA_LIMITS: &[Field] = joined![CA_VALIDITY, CA_USAGE, PERMITTED, EXCLUDED];
const KIND: Field = in_path(
    "type",
    "`internal` keeps the private key here, `exported` also returns it, `existing` uses a key of the mount, `kms` one in a hardware security module.",
);
const KEY_CHOICE: [Field; 7] = [
    KIND,
    text("key_name", "Name of the new key."),
    text("key_ref", "ID or name of an existing key."),
    KEY_FIELDS[0],
    KEY_FIELDS[1],
    MANAGED_KEY_NAME,
    MANAGED_KEY_ID,
];
const ISSUER_NAME: Field = text("issuer_name", "Name of the new issuer.");
const ROOT_FIELDS: &[Field] =
    joined![[ISSUER_NAME], KEY_CHOICE, CA_FIELDS, CA_LIMITS, FORMAT_FIELDS];
const CSR_EXTENSIONS: [Field; 2] = [
    flag("add_basic_constraints", "Add basic constraints with `CA:TRUE` to the CSR."),
    list("key_usage", "Key usages to ask for; none by default."),
];
const CSR_VALIDITY: [Field; 3] =
    all_inert(CA_VALIDITY, "A CSR has no validity; the CA that signs it chooses one.");
const INTERMEDIATE_FIELDS: &[Field] =
    joined![KEY_CHOICE, CA_FIELDS, CSR_EXTENSIONS, CSR_VALIDITY, FORMAT_FIELDS];
const EXPORTED: Field =
    inert("exported", FieldKind::Text, "Cross-signing always uses an existing key.");
const SIGN_OPTIONS: [Field; 5] = [
    CSR,
    flag(
        "use_csr_values",
        "Take subject, extensions, key usages and name constraints from the CSR.",
    ),
    text(
        "skid",
        "Subject key identifier in hexadecimal, for cross-signing; computed from the key by default.",
    ),
    flag(
        "enforce_leaf_not_after_behavior",
        "Apply the issuer's `leaf_not_after_behavior`. By default the validity is truncated to the issuer's.",
    ),
    inert("issuer_name", FieldKind::Text, "Signing adds no issuer to this mount."),
];
const SIGN_FIELDS: &[Field] = joined![SIGN_OPTIONS, CA_FIELDS, CA_LIMITS, PUBLIC_FORMAT_FIELDS];

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "root/generate/{type}",
        "Generates a root CA.",
        ROOT_FIELDS,
        &[Method::write(generate_root)],
    ),
    Route::new(
        "issuers/generate/root/{type}",
        "Generates a root CA.",
        ROOT_FIELDS,
        &[Method::write(generate_root)],
    ),
    Route::new(
        "root/rotate/{type}",
        "Generates the next root CA for a rotation, named `next` by default.",
        ROOT_FIELDS,
        &[Method::write(generate_root)],
    ),
    Route::new(
        "intermediate/generate/{type}",
        "Generates the CSR of an intermediate CA.",
        INTERMEDIATE_FIELDS,
        &[Method::write(generate_intermediate)],
    ),
    Route::new(
        "issuers/generate/intermediate/{type}",
        "Generates the CSR of an intermediate CA.",
        INTERMEDIATE_FIELDS,
        &[Method::write(generate_intermediate)],
    ),
    Route::new(
        "intermediate/cross-sign",
        "Generates a CSR with an existing key, for cross-signing.",
        joined![INTERMEDIATE_FIELDS, [EXPORTED]],
        &[Method::write(generate_intermediate)],
    ),
    Route::new(
        "root/sign-intermediate",
        "Signs an intermediate CA.",
        joined![[ISSUER_CHOICE], SIGN_FIELDS],
        &[Method::write(sign_intermediate)],
    ),
    Route::new(
        "issuer/{issuer_ref}/sign-intermediate",
        "Signs an intermediate CA with a chosen issuer.",
        joined![[ISSUER], SIGN_FIELDS],
        &[Method::write(sign_intermediate)],
    ),
    Route::new(
        "root/sign-self-issued",
        "Signs a self-issued CA certificate.",
        joined![[ISSUER_CHOICE], SELF_ISSUED],
        &[Method::write(sign_self_issued)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "issuer/{issuer_ref}/sign-self-issued",
        "Signs a self-issued CA certificate with a chosen issuer.",
        joined![[ISSUER], SELF_ISSUED],
        &[Method::write(sign_self_issued)],
    )
    .guard(Guard::Sudo),
];

const SELF_ISSUED: [Field; 2] = [
    text("certificate", "The certificate in PEM.").required(),
    flag(
        "require_matching_certificate_algorithms",
        "Refuse a certificate whose key has another algorithm than the issuer's.",
    ),
];

/// The settings of a CA's certificate in the form of a role.
fn ca_role(fields: &Fields) -> Result<Role, Refusal> {
    let known = [
        "ou",
        "organization",
        "country",
        "locality",
        "province",
        "street_address",
        "postal_code",
        "signature_bits",
        "use_pss",
        // The role's own end is not limited by the mount's maximum TTL, as in Vault.
        "not_after",
    ];
    let mut role = updated(&Role::unrestricted(), &issue::only(fields, &known))?;
    role.choose_subject_order(fields)?;
    // As in Vault, zero stands for the default.
    if let Some(backdated) = fields.duration("not_before_duration").filter(|time| !time.is_zero()) {
        role.not_before_duration = backdated.as_secs();
    }
    Ok(role)
}

fn rsa_options(role: &Role) -> RsaOptions {
    RsaOptions { bits: role.signature_bits, pss: role.use_pss }
}

/// The subject of a CA. A CA that is reissued or cross-signed must keep its name, so the legacy
/// order applies if only that gives the subject of the CSR, or of an issuer of the mount.
fn ca_subject(
    ctx: &mut Context<'_>,
    fields: &Fields,
    role: &Role,
    common_name: &str,
    csr: Option<&Csr>,
) -> Result<Name, Refusal> {
    let mut serial = fields.text("serial_number").unwrap_or_default().to_owned();
    if let Some(csr) = csr.filter(|_| serial.is_empty()) {
        serial = requested(&csr.subject)?.1;
    }
    let chosen = subject(role, common_name, &serial, &[])?;
    if !fields.text(SUBJECT_ORDER.name).unwrap_or_default().is_empty() {
        return Ok(chosen);
    }
    let legacy = Role { subject_order: String::new(), ..role.clone() };
    let legacy = subject(&legacy, common_name, &serial, &[])?;
    if let Some(csr) = csr.filter(|csr| csr.subject == chosen || csr.subject == legacy) {
        return Ok(csr.subject.clone());
    }
    let existing = catalog::load(ctx)?.first(ctx, &Term::subject(&legacy)?)?;
    Ok(if existing.is_some() { legacy } else { chosen })
}

/// The subject and the extension with alternative names. `csr` supplies a missing common name.
fn ca_names(
    ctx: &mut Context<'_>,
    fields: &Fields,
    role: &Role,
    csr: Option<&Csr>,
) -> Result<(Name, Vec<Extension>), Refusal> {
    let mut common_name = fields.text("common_name").unwrap_or_default().trim().to_owned();
    if let Some(csr) = csr.filter(|_| common_name.is_empty()) {
        common_name = csr.common_name()?;
    }
    let mut names = given_names(fields, false)?;
    // A name such as `Issuing_CA` is not meant as a host name.
    let name = without_final_dot(&common_name);
    let is_label = host(name, false).is_some() && host(name, true).is_none();
    let add_it = !is_label && !fields.boolean("exclude_cn_from_sans").unwrap_or(false);
    let rules = Rules::new(ctx, role);
    rules.common_name(&mut names, &common_name, add_it)?;
    rules.check(&names)?;
    let subject = ca_subject(ctx, fields, role, &common_name, csr)?;
    let names = names.extension()?;
    let names = names.map(|names| extension(false, &names)).transpose()?;
    Ok((subject, names.into_iter().collect()))
}

/// The key that a request creates or chooses, and its id. Also adds the members about it to the response.
fn choose_key(
    ctx: &mut Context<'_>,
    call: &Call,
    authority: &mut Authority,
    data: &mut Object,
) -> Result<SigningKey, Refusal> {
    let fields = &call.fields;
    let kind = call.param("type");
    let (key, info) = match kind {
        "existing" | "" => {
            let has_type = fields.text("key_type").is_some_and(|kind| !kind.is_empty());
            if has_type || fields.integer("key_bits").is_some_and(|bits| bits != 0) {
                let text =
                    "key_type and key_bits cannot be set for an existing key; leave them out";
                return Err(Refusal::Invalid(text.to_owned()));
            }
            let what = "is not the id or name of a key (unable to find PKI key for reference)";
            let unknown = || Refusal::field("key_ref", what);
            let reference = fields.text("key_ref").unwrap_or_default();
            let info = authority.key(ctx, reference)?.ok_or_else(unknown)?;
            (SigningKey::load(ctx, &info.id)?.ok_or_else(unknown)?, info)
        }
        "internal" | "exported" => {
            let (key, exported) = keys::generated(ctx, fields, kind == "exported")?;
            data.extend(exported);
            let name = fields.text("key_name").unwrap_or_default();
            let (info, _) = authority.add_key(ctx, &key, name)?;
            (key, info)
        }
        "kms" => {
            let key = SigningKey::named(ctx, fields)?;
            let name = fields.text("key_name").unwrap_or_default();
            let (info, _) = authority.add_key(ctx, &key, name)?;
            (key, info)
        }
        _ => {
            return Err(Refusal::field("type", "must be internal, exported, existing or kms"));
        }
    };
    data.insert("key_id".to_owned(), info.id.into());
    data.insert("key_name".to_owned(), info.name.into());
    Ok(key)
}

/// What the certificate of a root CA contains, besides its key.
fn root_content(
    ctx: &mut Context<'_>,
    fields: &Fields,
    role: &Role,
    warnings: &mut Vec<String>,
) -> Result<(RawName, Vec<Extension>, Validity), Refusal> {
    let (subject, names) = ca_names(ctx, fields, role, None)?;
    if subject.is_empty() {
        warnings.push(
            "the CA has no subject, which most TLS clients reject; set common_name".to_owned(),
        );
    }
    let mut extensions = ca_extensions(fields, None, None, warnings)?;
    extensions.extend(names);
    match address_extensions(&*config::load(ctx)?, None) {
        Ok(addresses) => extensions.extend(addresses),
        Err(Refusal::Invalid(why)) => {
            warnings.push(format!("the root has no AIA or CRL URLs: {why}"))
        }
        Err(other) => return Err(other),
    }
    let mut validity = Validity::choose(ctx, fields, role)?;
    warnings.extend(validity.warning.take());
    Ok((raw_name(&subject)?, extensions, validity))
}

fn generate_root(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let role = ca_role(fields)?;
    let output = Output::of(fields)?;
    let mut warnings = Vec::new();
    let (subject, mut extensions, validity) = root_content(ctx, fields, &role, &mut warnings)?;
    let mut authority = (*catalog::load(ctx)?).clone();
    let mut data = Object::new();
    let key = choose_key(ctx, call, &mut authority, &mut data)?;
    let public_key = key.public()?;
    let id = encoded(OctetString::new(key_id(&public_key)))?;
    extensions.push(extension(false, &SubjectKeyIdentifier(id))?);
    extensions.push(authority_key_id(key_id(&public_key))?);
    let template = Template {
        serial: new_serial(ctx)?,
        subject: subject.clone(),
        public_key,
        not_before_s: validity.not_before_s,
        not_after_s: validity.not_after_s,
        extensions,
    };
    let signer = Signer::new(&key, rsa_options(&role))?;
    let der = signer.certify(ctx, template, &subject)?;
    let is_rotation = call.path.as_str().starts_with("root/rotate/");
    let name = match fields.text("issuer_name").unwrap_or_default() {
        "" if is_rotation && authority.issuer(ctx, "next")?.is_none() => "next",
        name => name,
    };
    let (mut issuer, _) = authority.add_issuer(ctx, &der, name)?;
    issuer.settings.revocation_signature_algorithm = signer.name();
    authority.put_issuer(ctx, &issuer)?;
    authority.choose_default(std::slice::from_ref(&issuer));
    catalog::store(ctx, &mut authority)?;
    let certificate = output.public("CERTIFICATE", &der);
    let parts = data.get("private_key").and_then(|text| text.as_str());
    let whole = match parts.filter(|_| output.format == Format::Bundle) {
        Some(key) => format!("{key}\n{certificate}"),
        None => certificate.clone(),
    };
    let issued = stored(ctx, der)?;
    data.insert("certificate".to_owned(), whole.into());
    data.insert("issuing_ca".to_owned(), certificate.into());
    data.insert("serial_number".to_owned(), issued.serial.into());
    data.insert("expiration".to_owned(), issued.not_after_s.into());
    data.insert("issuer_id".to_owned(), issuer.id.as_str().into());
    data.insert("issuer_name".to_owned(), name.into());
    let mut reply = Reply::data(data);
    reply.warnings = crl::rebuild(ctx, &authority, &[issuer])?;
    reply.warnings.extend(warnings);
    Ok(reply)
}

/// Stores the certificate of a CA like any other.
fn stored(ctx: &mut Context<'_>, der: Vec<u8>) -> Result<Issued, Refusal> {
    let certificate = encoded(<x509_cert::Certificate as der::Decode>::from_der(&der))?;
    let issued =
        Issued { der, serial: serial_of(&certificate), not_after_s: not_after_s(&certificate) };
    certify::store(ctx, &issued)?;
    Ok(issued)
}

fn generate_intermediate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let role = ca_role(fields)?;
    let output = Output::of(fields)?;
    let (subject, mut extensions) = ca_names(ctx, fields, &role, None)?;
    if fields.boolean("add_basic_constraints").unwrap_or(false) {
        let constraints = BasicConstraints { ca: true, path_len_constraint: None };
        extensions.push(extension(true, &constraints)?);
    }
    let usages = any_key_usages(texts(fields, "key_usage")?)?;
    if !usages.is_empty() {
        extensions.push(extension(true, &KeyUsage(usages))?);
    }
    let mut authority = (*catalog::load(ctx)?).clone();
    let mut data = Object::new();
    let key = choose_key(ctx, call, &mut authority, &mut data)?;
    let mut attributes = SetOfVec::new();
    if !extensions.is_empty() {
        let wanted = encoded(Attribute::try_from(ExtensionReq(extensions)))?;
        encoded(attributes.insert(wanted))?;
    }
    let request =
        CertReqInfo { version: Version::V1, subject, public_key: key.public()?, attributes };
    let der = Signer::new(&key, rsa_options(&role))?.sign(ctx, &request)?;
    catalog::store(ctx, &mut authority)?;
    let mut text = output.public("CERTIFICATE REQUEST", &der);
    if let Some(key) = data.get("private_key").and_then(|text| text.as_str())
        && output.format == Format::Bundle
    {
        text = format!("{key}\n{text}");
    }
    data.insert("csr".to_owned(), text.into());
    Ok(Reply::data(data))
}

fn sign_intermediate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let role = ca_role(fields)?;
    let output = Output::of(fields)?;
    let ca = Ca::load(ctx, call.fields.text("issuer_ref").unwrap_or_default(), ISSUE)?;
    let csr = Csr::from_pem(fields.text("csr").unwrap_or_default())?;
    issue::check_key(&role, &csr.public_key)?;
    let use_csr = fields.boolean("use_csr_values").unwrap_or(false);
    let (subject, names) = if use_csr {
        (csr.raw_subject.clone(), csr.copied())
    } else {
        let (subject, names) = ca_names(ctx, fields, &role, Some(&csr))?;
        (raw_name(&subject)?, names)
    };
    let own = ca.certificate.tbs_certificate().get_extension::<BasicConstraints>();
    let above = encoded(own)?.and_then(|(_, constraints)| constraints.path_len_constraint);
    let mut warnings = Vec::new();
    let mut extensions = ca_extensions(fields, above, use_csr.then_some(&csr), &mut warnings)?;
    extensions.extend(names);
    let mut validity = Validity::choose(ctx, fields, &role)?;
    if fields.boolean("enforce_leaf_not_after_behavior") == Some(true) {
        validity.within(&ca)?;
    } else {
        validity.truncate(&ca)?;
    }
    let template = Template {
        serial: new_serial(ctx)?,
        subject,
        public_key: csr.public_key,
        not_before_s: validity.not_before_s,
        not_after_s: validity.not_after_s,
        extensions,
    };
    let issued = sign_template(ctx, &ca, template, rsa_options(&role))?;
    certify::store(ctx, &issued)?;
    let mut data = shown(&ca, &issued, output, None, false)?;
    if let Some(chain) = data.get_mut("ca_chain").and_then(|chain| chain.as_array_mut()) {
        chain.insert(0, output.public("CERTIFICATE", &issued.der).into());
    }
    let mut reply = Reply::data(data);
    reply.warnings.extend(warnings.into_iter().chain(validity.warning));
    Ok(reply)
}

fn sign_self_issued(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let ca = Ca::load(ctx, call.fields.text("issuer_ref").unwrap_or_default(), ISSUE)?;
    let text = call.fields.text("certificate").unwrap_or_default();
    let (der, certificate) = only_certificate("certificate", text)?;
    let tbs = certificate.tbs_certificate();
    if tbs.subject() != tbs.issuer() || !authority::is_ca(&certificate) {
        let what = "must be the self-issued certificate of a CA";
        return Err(Refusal::field("certificate", what));
    }
    let own_key = ca.certificate.tbs_certificate().subject_public_key_info();
    if call.fields.boolean("require_matching_certificate_algorithms") == Some(true)
        && own_key.algorithm.oid != tbs.subject_public_key_info().algorithm.oid
    {
        let what = "has another key algorithm than the issuer, and require_matching_certificate_algorithms is true";
        return Err(Refusal::field("certificate", what));
    }
    // The issuer's identifier and addresses are replaced.
    let replaced = ["2.5.29.35", "2.5.29.31", "2.5.29.46", "1.3.6.1.5.5.7.1.1"];
    let mut extensions = tbs.extensions().cloned().unwrap_or_default();
    extensions.retain(|extension| !replaced.contains(&extension.extn_id.to_string().as_str()));
    let template = Template {
        serial: tbs.serial_number().clone(),
        subject: raw_subject(&der)?,
        public_key: tbs.subject_public_key_info().clone(),
        not_before_s: tbs.validity().not_before.to_unix_duration().as_secs(),
        not_after_s: not_after_s(&certificate),
        extensions,
    };
    let issued = sign_template(ctx, &ca, template, RsaOptions::default())?;
    let output = Output::of(&call.fields)?;
    Ok(Reply::json(json!({
        "certificate": output.public("CERTIFICATE", &issued.der),
        "issuing_ca": output.public("CERTIFICATE", &ca.issuer.certificate),
    })))
}
