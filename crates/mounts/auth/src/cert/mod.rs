//! Cert: clients log in with a TLS certificate.
//!
//! The listener accepts any certificate and proves that the client has its key. The roles decide whom they trust.

mod certificate;
mod import;
mod ocsp;
mod role;
mod trust;

use crate::fields::{LOGIN_FIELDS, login_fields_with};
use crate::requests::{
    delete_role, display_name, hex, invalid, list_roles, role_exists, role_stored,
};
use crate::{ROLES_MAX, short};
use certificate::Certificate;
use holdfast_contract::fields::{flag, inert, public, refused, text};
use holdfast_contract::storage::{Collection, Singleton};
use holdfast_contract::{
    AliasMetadata, Appended, Call, Class, Context, Field, FieldKind, FormatGate, Guard,
    InertFields, Issuer, Kind, Login, Method, Refusal, Reply, Route, ScanGuard, Stored,
    TokenSettings, join,
};
use holdfast_keys::{PemKind, pem_block};
use role::Role;

pub(crate) use role::parse_certificates;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use trust::{Check, Crl, Named};
use x509_parser::extensions::ParsedExtension;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

/// The kind.
pub(crate) static CERT: Kind =
    Kind::new("cert", Class::Auth, "Log in with a TLS client certificate.", &[ROUTES])
        .held(&[])
        .imports(&[&[crate::import::record(import::put)]])
        .renew_login(renew)
        .without_lockout();

/// Maximum number of CRLs per mount of the cert auth method.
const CRLS_MAX: usize = 64;
/// Maximum number of revoked certificates per CRL of the cert auth method. A CRL must fit into one
/// record.
const CRL_ENTRIES_MAX: usize = 40_000;

const NAME: Field = public("name", FieldKind::Name, "Name of the role.").in_path();
const CRL_NAME: Field = public("name", FieldKind::Name, "Name of the CRL.").in_path();
static ROLE_FIELDS: [Field; 1 + role::FIELDS.len()] = join([NAME], role::FIELDS);
static ROLE: [Field; ROLE_FIELDS.len() + LOGIN_FIELDS.len()] =
    join(ROLE_FIELDS, login_fields_with("token_ttl", &["ttl", "lease"]));

static CONFIG: &[Field] = &[
    flag(
        "disable_binding",
        "Allow renewals of tokens without the certificate that they were issued for.",
    ),
    flag(
        "enable_identity_alias_metadata",
        "Give the entity alias the metadata of the certificate, for templated policies. False by default, except on mounts that had roles before format 4.",
    ),
    refused(
        "enable_metadata_on_failures",
        FieldKind::Boolean,
        "Failed logins do not return details of the certificate.",
    )
    .public(),
    inert("ocsp_cache_size", FieldKind::Integer, "OCSP responses are not cached."),
    inert("role_cache_size", FieldKind::Integer, "Roles share the cache of all records."),
];

static ROUTES: &[Route] = &[
    Route::new("certs", "Lists the roles.", &[], &[Method::list(list_roles)]),
    Route::new(
        "certs/{name}",
        "A role: trusted certificates, and settings of issued tokens.",
        &ROLE,
        &[Method::read(read), Method::write(write), Method::delete(delete)],
    )
    .vault_requires_update()
    .merges()
    .exists(role_exists),
    Route::new("crls", "Lists the CRLs.", &[], &[Method::list(list_crls)]),
    Route::new(
        "crls/{name}",
        "A CRL. It applies until it is replaced or deleted.",
        &[
            CRL_NAME,
            text("crl", "The CRL in PEM format."),
            refused("url", FieldKind::Text, "CRLs are not fetched. Upload the list in `crl`.")
                .public(),
        ],
        &[Method::read(read_crl), Method::write(write_crl), Method::delete(delete_crl)],
    ),
    Route::new(
        "config",
        "Settings of the auth method.",
        CONFIG,
        &[Method::read(read_config), Method::write(write_config)],
    ),
    Route::new(
        "login",
        "Logs in with the TLS client certificate.",
        &[public(
            "name",
            FieldKind::Name,
            "Use only this role. By default, the first that accepts the certificate.",
        )],
        &[Method::write(login)],
    )
    .guard(Guard::Open),
];

#[derive(Clone, Default, Serialize, Deserialize)]
struct Config {
    disable_binding: bool,
    /// The opposite of `enable_identity_alias_metadata`.
    no_alias_metadata: bool,
    inert: InertFields,
}

impl Stored for Config {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: FormatGate::CERT_AUTH_OPTIONS,
        members: &["no_alias_metadata", "inert"],
    }];
}

impl Stored for Crl {
    const VERSION: u8 = 1;
}

const ROLES: Collection<Role> = Collection::new("role");
const CRLS: Collection<Crl> = Collection::new("crl");
const SETTINGS: Singleton<Config> = Singleton::new("config");

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = ROLES.load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    Ok(Reply::data(role.show()))
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = short("name", call.param("name"))?;
    let known = ROLES.load(ctx, name)?;
    if known.is_none() && ROLES.names(ctx, ScanGuard::PointInTime)?.len() >= ROLES_MAX {
        return Err(Refusal::Invalid(format!("there are already {ROLES_MAX} roles")));
    }
    let mut role = known.map_or_else(Role::default, |known| (*known).clone());
    role.update(ctx, &call.fields)?;
    if role.trusted.is_empty() {
        return Err(Refusal::Invalid("missing certificate".to_owned()));
    }
    if role.display_name.is_empty() {
        name.clone_into(&mut role.display_name);
    }
    keep_defaults(ctx)?;
    ROLES.store(ctx, name, &role)?;
    let reply = role_stored(ctx, &role.settings);
    if role.settings.ttl_s > ctx.mount.default_ttl_s() {
        return Ok(reply.warn("token_ttl is greater than the mount's default_lease_ttl"));
    }
    Ok(reply)
}

fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    keep_defaults(ctx)?;
    delete_role(ctx, call)
}

fn list_crls(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    Reply::keys(CRLS.names(ctx, ScanGuard::PointInTime)?)
}

fn no_crl(call: &Call) -> Refusal {
    Refusal::Invalid(format!("no such CRL {}", call.param("name")))
}

fn read_crl(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let crl = CRLS.load(ctx, call.param("name"))?.ok_or_else(|| no_crl(call))?;
    let serial = |serial: &Vec<u8>| (BigUint::from_bytes_be(serial).to_string(), json!({}));
    let serials: holdfast_contract::Object = crl.serials.iter().map(serial).collect();
    Ok(Reply::json(json!({ "serials": serials, "cdp": null })))
}

fn write_crl(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = short("name", call.param("name"))?;
    let Some(pem) = call.fields.text("crl").filter(|pem| !pem.is_empty()) else {
        let text = "is required (one of 'crl' or 'url' must be provided)";
        return Err(Refusal::field("crl", text));
    };
    store_crl(ctx, name, &parse_crl(pem)?)?;
    Ok(Reply::none())
}

fn store_crl(ctx: &mut Context<'_>, name: &str, crl: &Crl) -> Result<(), Refusal> {
    let others = CRLS.names(ctx, ScanGuard::PointInTime)?;
    if others.len() >= CRLS_MAX && !others.iter().any(|other| other == name) {
        let text = format!("there are already {CRLS_MAX} revocation lists");
        return Err(Refusal::Invalid(text));
    }
    CRLS.store(ctx, name, crl)
}

fn parse_crl(pem: &str) -> Result<Crl, Refusal> {
    let wrong = |text: &str| Refusal::field("crl", text);
    let invalid = || wrong("must be a certificate revocation list in PEM form");
    let der = pem_block(pem, &[PemKind::Crl]).map_err(|why| wrong(&why.to_string()))?.der;
    let (_, list) = CertificateRevocationList::from_der(&der).map_err(|_| invalid())?;
    // Entries of an indirect list can belong to other issuers.
    let indirect = list.extensions().iter().any(|extension| match extension.parsed_extension() {
        ParsedExtension::IssuingDistributionPoint(point) => point.indirect_crl,
        _ => false,
    });
    if indirect {
        return Err(wrong("must contain only certificates of its own issuer"));
    }
    let entries = list.iter_revoked_certificates();
    let mut serials: Vec<Vec<u8>> = entries.map(|entry| entry.raw_serial().to_vec()).collect();
    if serials.len() > CRL_ENTRIES_MAX {
        return Err(wrong(&format!("has more than {CRL_ENTRIES_MAX} entries")));
    }
    serials.sort_unstable();
    Ok(Crl { issuer: list.issuer().to_string(), serials })
}

fn delete_crl(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    if !CRLS.contains(ctx, call.param("name"))? {
        return Err(no_crl(call));
    }
    CRLS.delete(ctx, call.param("name"))?;
    Ok(Reply::none())
}

fn config(ctx: &mut Context<'_>) -> Result<Config, Refusal> {
    if let Some(known) = SETTINGS.load(ctx)? {
        return Ok((*known).clone());
    }
    // A mount that has roles but no configuration is from an earlier release, whose aliases always
    // got metadata. Its templated policies may rely on that.
    let roles = ctx.root().with("role");
    let is_new = ctx.txn.supports(FormatGate::CERT_AUTH_METADATA_OPT_IN)?
        && !ctx.txn.has_at_least(&roles, 1, ScanGuard::PointInTime)?;
    Ok(Config { no_alias_metadata: is_new, ..Config::default() })
}

/// Stores the default configuration before the roles change, because it depends on them.
fn keep_defaults(ctx: &mut Context<'_>) -> Result<(), Refusal> {
    if !SETTINGS.exists(ctx)? {
        let config = config(ctx)?;
        SETTINGS.store(ctx, &config)?;
    }
    Ok(())
}

fn read_config(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = config(ctx)?;
    let mut shown = json!({
        "disable_binding": config.disable_binding,
        "enable_identity_alias_metadata": !config.no_alias_metadata,
    });
    config.inert.show(CONFIG, &mut shown);
    Ok(Reply::json(shown))
}

fn write_config(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = config(ctx)?;
    let given = call.fields.boolean("disable_binding");
    config.disable_binding = given.unwrap_or(config.disable_binding);
    if let Some(enabled) = call.fields.boolean("enable_identity_alias_metadata") {
        config.no_alias_metadata = !enabled;
    }
    config.inert.update(CONFIG, &call.fields);
    SETTINGS.store(ctx, &config)?;
    Ok(Reply::none())
}

/// The first of these roles that accepts the client's certificate, if OCSP servers do not object.
fn accepted(ctx: &mut Context<'_>, roles: &[String]) -> Result<Option<Named>, Refusal> {
    let mut found = Vec::new();
    for name in roles {
        let role = ROLES.load(ctx, name)?;
        let role = role.filter(|role| role.settings.admits(ctx.client.ip()));
        found.extend(role.map(|role| (name.clone(), role)));
    }
    let mut crls = Vec::new();
    for name in CRLS.names(ctx, ScanGuard::PointInTime)? {
        crls.extend(CRLS.load(ctx, &name)?);
    }
    let check = Check {
        chain: &ctx.client.certificates,
        crls: &crls,
        now_ms: ctx.txn.checked_date(ctx.now_ms())?.unix_ms(),
    };
    let Some((name, role)) = check.find(&found).cloned() else {
        return Ok(None);
    };
    // No other role is tried: it might not ask whether the certificate was revoked.
    let permitted = !role.ocsp.enabled || ocsp::permits(ctx, &role.ocsp, &role.trusted)?;
    Ok(permitted.then_some((name, role)))
}

/// Failures are not counted: a certificate cannot be guessed, and its name is the client's claim until it is verified.
fn login(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let refused =
        || Refusal::Invalid("invalid certificate or no client certificate supplied".to_owned());
    let chain = Arc::clone(&ctx.client.certificates);
    let client = chain.first().and_then(|der| Certificate::parse(der)).ok_or_else(refused)?;
    let roles = match call.fields.text("name").unwrap_or_default() {
        "" => ROLES.names(ctx, ScanGuard::PointInTime)?,
        name => vec![short("name", name)?.to_owned()],
    };
    let (name, role) = accepted(ctx, &roles)?.ok_or_else(refused)?;
    let alias = client.alias().ok_or_else(|| {
        Refusal::Invalid("the certificate has no usable name for an identity".to_owned())
    })?;
    let mut metadata = client.metadata(&role.metadata_extensions);
    metadata.insert(0, ("cert_name".to_owned(), name.clone()));
    Ok(Reply::login(Login {
        alias: alias.to_owned(),
        display_name: display_name(ctx, &role.display_name),
        metadata,
        role: name,
        proof: fingerprint(&chain),
        settings: role.settings.clone(),
        alias_metadata: if config(ctx)?.no_alias_metadata {
            AliasMetadata::Own(Vec::new())
        } else {
            AliasMetadata::OfToken
        },
        custom_metadata: role.alias_metadata.pairs(),
        ..Login::default()
    }))
}

/// The SHA-256 of the client's certificate, hexadecimal.
fn fingerprint(chain: &[Vec<u8>]) -> String {
    hex(&Sha256::digest(chain.first().map_or(&[][..], Vec::as_slice)))
}

/// The serial number and the key IDs of the client's certificate. They are the proof of a token from Vault, which stores
/// no fingerprint.
fn identifiers(chain: &[Vec<u8>]) -> Option<String> {
    let metadata = Certificate::parse(chain.first()?)?.metadata(&[]);
    let ids = metadata.into_iter().filter(|(key, _)| key != "common_name");
    Some(ids.map(|(_, id)| id).collect::<Vec<_>>().join(" "))
}

/// A token is renewed only with its certificate, and while the role accepts that and has the same policies.
fn renew(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    let role =
        ROLES.load(ctx, &issuer.role)?.ok_or_else(|| invalid("the role no longer exists"))?;
    if role.settings.policies != issuer.policies {
        return Err(invalid("policies have changed, not renewing"));
    }
    if config(ctx)?.disable_binding {
        return Ok(role.settings.clone());
    }
    let chain = &ctx.client.certificates;
    if fingerprint(chain) != issuer.proof && identifiers(chain).as_ref() != Some(&issuer.proof) {
        return Err(invalid(
            "the token can be renewed only with the certificate that it was issued for",
        ));
    }
    let accepted = accepted(ctx, std::slice::from_ref(&issuer.role))?;
    let (_, role) =
        accepted.ok_or_else(|| invalid("the role no longer accepts the certificate"))?;
    Ok(role.settings.clone())
}
