//! Private keys: generating, importing and returning them.

use super::authority::{Authority, KeyInfo};
use super::catalog;
use super::issuers::{BUNDLE, DEFAULT};
use super::signing::SigningKey;
use super::x509::{encoded, hex_text, key_id, pem, public_key};
use crate::support::fields::{in_path, number, text};
use crate::support::input::pem_error;
use crate::support::managed_keys::{MANAGED_KEY_ID, MANAGED_KEY_NAME};
pub(super) use crate::support::new_key::{generate, key_type};
use data_encoding::BASE64;
use der::Decode;
use holdfast_contract::listing::{AFTER, LIMIT, page};
use holdfast_contract::{
    Call, Context, Field, FieldKind, Fields, Method, Object, Refusal, Reply, Route,
};
use holdfast_keys::der::read_integers;
use holdfast_keys::{KeyType, PemBlock, PemKind, PrivateKey, pem as secret_pem, pem_block};
use serde_json::json;
use x509_cert::SubjectPublicKeyInfo;
use zeroize::Zeroizing;

/// The type and size of a key.
pub(super) const KEY_FIELDS: [Field; 2] = [
    text("key_type", "Type of the key: `rsa`, `ec` or `ed25519`.")
        .one_of(&["rsa", "ec", "ed25519"]),
    number(
        "key_bits",
        "Size of the key: 2048 (default), 3072 or 4096 for `rsa`; 256 (default), 384 or 521 for `ec`.",
    ),
];

/// The form of certificates and keys in responses.
pub(super) const FORMAT_FIELDS: [Field; 2] = [
    text(
        "format",
        "Form of the results: `pem` (default), `der` for base64, or `pem_bundle` for everything in `certificate`.",
    ).one_of(&["pem", "der", "pem_bundle"]),
    text(
        "private_key_format",
        "Form of the private key: `der` (default) for the traditional one, or `pkcs8`.",
    ).one_of(&["der", "pkcs8"]),
];

/// The same for routes that return no private key.
pub(super) const PUBLIC_FORMAT_FIELDS: [Field; 2] = [
    FORMAT_FIELDS[0],
    Field::inert(
        "private_key_format",
        FieldKind::Text,
        "\"der\"",
        "The response contains no private key.",
    ),
];

const KEY: Field = in_path("key_ref", "ID or name of the key, or `default`.");
const KEY_NAME: Field = text("key_name", "Name of the key.");

pub(super) static ROUTES: &[Route] = &[
    Route::new("keys", "Lists the keys.", &[AFTER, LIMIT], &[Method::list(list_keys)]),
    Route::new(
        "key/{key_ref}",
        "A private key. It cannot be read.",
        &[KEY, KEY_NAME],
        &[Method::read(read_key), Method::write(write_key), Method::delete(delete_key)],
    ),
    Route::new(
        "keys/generate/{type}",
        "Generates a private key.",
        &[
            in_path(
                "type",
                "`internal` keeps the key here, `exported` also returns it, `kms` uses one in a hardware security module.",
            ),
            KEY_NAME,
            MANAGED_KEY_NAME,
            MANAGED_KEY_ID,
            KEY_FIELDS[0],
            KEY_FIELDS[1],
        ],
        &[Method::write(generate_key)],
    ),
    Route::new(
        "keys/import",
        "Imports a private key.",
        &[KEY_NAME, BUNDLE],
        &[Method::write(import_key)],
    ),
    Route::new(
        "config/keys",
        "The default key.",
        &[DEFAULT],
        &[Method::read(read_default_key), Method::write(write_default_key)],
    ),
];

/// Vault's names of a key's type and size.
pub(super) const fn kind_of(key: KeyType) -> (&'static str, u64) {
    match key {
        KeyType::Rsa2048 => ("rsa", 2048),
        KeyType::Rsa3072 => ("rsa", 3072),
        KeyType::Rsa4096 => ("rsa", 4096),
        KeyType::EcdsaP256 => ("ec", 256),
        KeyType::EcdsaP384 => ("ec", 384),
        KeyType::EcdsaP521 => ("ec", 521),
        KeyType::Ed25519 => ("ed25519", 0),
    }
}

/// Generates a key as the fields say.
fn new_key(ctx: &mut Context<'_>, fields: &Fields) -> Result<PrivateKey, Refusal> {
    let kind = fields.text("key_type").filter(|kind| !kind.is_empty()).unwrap_or("rsa");
    let bits = u64::try_from(fields.integer("key_bits").unwrap_or_default()).unwrap_or(1);
    generate(ctx, key_type(kind, bits)?)
}

/// A new key, and the members of the response that return it.
pub(super) fn generated(
    ctx: &mut Context<'_>,
    fields: &Fields,
    exported: bool,
) -> Result<(SigningKey, Object), Refusal> {
    let key = new_key(ctx, fields)?;
    let mut data = Object::new();
    if exported {
        let text = Output::of(fields)?.private(&key)?;
        data.insert("private_key".to_owned(), text.as_str().into());
        let (kind, _) = kind_of(key.key_type());
        data.insert("private_key_type".to_owned(), kind.into());
    }
    Ok((key.into(), data))
}

/// The form of results that a request asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Pem,
    Der,
    Bundle,
}

/// How to write certificates and keys into a response.
#[derive(Clone, Copy)]
pub(super) struct Output {
    pub(super) format: Format,
    pkcs8: bool,
}

impl Output {
    pub(super) fn of(fields: &Fields) -> Result<Self, Refusal> {
        let format = match fields.text("format").unwrap_or_default() {
            "" | "pem" => Format::Pem,
            "der" => Format::Der,
            "pem_bundle" => Format::Bundle,
            _ => return Err(Refusal::field("format", "must be pem, der or pem_bundle")),
        };
        let pkcs8 = match fields.text("private_key_format").unwrap_or_default() {
            "" | "der" | "pem" => false,
            "pkcs8" => true,
            _ => return Err(Refusal::field("private_key_format", "must be der or pkcs8")),
        };
        Ok(Self { format, pkcs8 })
    }

    /// A certificate, request or revocation list.
    pub(super) fn public(self, label: &str, der: &[u8]) -> String {
        if self.format == Format::Der { BASE64.encode(der) } else { pem(label, der) }
    }

    /// A private key.
    pub(super) fn private(self, key: &PrivateKey) -> Result<Zeroizing<String>, Refusal> {
        let label = match key.key_type() {
            KeyType::Ed25519 => "PRIVATE KEY",
            KeyType::Rsa2048 | KeyType::Rsa3072 | KeyType::Rsa4096 => "RSA PRIVATE KEY",
            KeyType::EcdsaP256 | KeyType::EcdsaP384 | KeyType::EcdsaP521 => "EC PRIVATE KEY",
        };
        let (label, der) = if self.pkcs8 || label == "PRIVATE KEY" {
            ("PRIVATE KEY", Zeroizing::new(key.pkcs8_der().to_vec()))
        } else {
            let der = key
                .traditional_der()
                .map_err(|_| Refusal::Internal("the key has no traditional form"))?;
            (label, der)
        };
        Ok(if self.format == Format::Der {
            Zeroizing::new(BASE64.encode(&der))
        } else {
            let mut text = secret_pem(label, &der);
            let length = text.trim_end().len();
            text.truncate(length);
            text
        })
    }
}

/// Reads a private key in PEM, of any usual form.
pub(super) fn parse(text: &str) -> Option<(PrivateKey, SubjectPublicKeyInfo)> {
    let key = PrivateKey::from_pem(text).ok()?;
    let public = public_key(&key).ok()?;
    Some((key, public))
}

/// The private key in a block of `pem_bundle`.
pub(super) fn from_block(block: &PemBlock) -> Result<PrivateKey, Refusal> {
    PrivateKey::from_der(&block.der).map_err(|_| {
        let what =
            format!("PEM block {} is not a private key of a supported type and size", block.number);
        Refusal::field(BUNDLE.name, &what)
    })
}

/// The type and size of a public key in a request for a certificate: `rsa` with its length in bits, `ec` or `ed25519`.
/// Other keys are refused.
pub(super) fn public_kind(key: &SubjectPublicKeyInfo) -> Option<(&'static str, u64)> {
    match key.algorithm.oid.to_string().as_str() {
        "1.2.840.113549.1.1.1" => {
            let numbers = read_integers(key.subject_public_key.as_bytes()?)?;
            let modulus = *numbers.first()?;
            let first = modulus.first()?.leading_zeros();
            Some(("rsa", modulus.len() as u64 * 8 - u64::from(first)))
        }
        "1.2.840.10045.2.1" => {
            let curve = key.algorithm.parameters.as_ref()?;
            let curve = curve.decode_as::<der::asn1::ObjectIdentifier>().ok()?;
            let bits = match curve.to_string().as_str() {
                "1.2.840.10045.3.1.7" => 256,
                "1.3.132.0.34" => 384,
                "1.3.132.0.35" => 521,
                _ => return None,
            };
            Some(("ec", bits))
        }
        "1.3.101.112" => Some(("ed25519", 0)),
        _ => None,
    }
}

fn list_keys(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let authority = catalog::load(ctx)?;
    let ids = page(call, authority.key_ids(ctx)?);
    let mut details = Object::new();
    for id in &ids {
        let key = ctx
            .unverified(|ctx| authority.key_by_id(ctx, id))?
            .ok_or(Refusal::Internal("a listed key is missing"))?;
        let is_default = key.id == authority.default_key;
        let detail = json!({ "key_name": key.name, "is_default": is_default });
        details.insert(key.id.clone(), detail);
    }
    Ok(Reply::keys(ids)?.with("key_info", details))
}

fn shown_key(key: &KeyInfo) -> Result<Reply, Refusal> {
    let public = encoded(SubjectPublicKeyInfo::from_der(&key.public))?;
    Ok(Reply::json(json!({
        "key_id": key.id,
        "key_name": key.name,
        "key_type": key.kind,
        "subject_key_id": hex_text(&key_id(&public)),
    })))
}

fn read_key(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let key = catalog::load(ctx)?.key(ctx, call.param("key_ref"))?.ok_or(Refusal::NotFound)?;
    let mut reply = shown_key(&key)?;
    if let (Some(SigningKey::Managed(key)), Some(data)) =
        (SigningKey::load(ctx, &key.id)?, &mut reply.data)
    {
        data.insert("managed_key_name".to_owned(), key.name.as_str().into());
    }
    Ok(reply)
}

fn write_key(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut authority = (*catalog::load(ctx)?).clone();
    let mut key = authority.key(ctx, call.param("key_ref"))?.ok_or(Refusal::NotFound)?;
    let name = call.fields.text("key_name").unwrap_or_default();
    authority.check_key_name(ctx, name, &key.id)?;
    name.clone_into(&mut key.name);
    authority.put_key(ctx, &key)?;
    catalog::store(ctx, &mut authority)?;
    shown_key(&key)
}

fn delete_key(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut authority = (*catalog::load(ctx)?).clone();
    let Some(KeyInfo { id, .. }) = authority.key(ctx, call.param("key_ref"))? else {
        return Ok(Reply::none());
    };
    authority.remove_key(ctx, &id)?;
    let mut reply = Reply::none();
    if authority.default_key == id {
        authority.default_key.clear();
        reply = reply.warn("the mount has no default key now; choose one with config/keys");
    }
    catalog::store(ctx, &mut authority)?;
    Ok(reply)
}

fn generate_key(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut authority = (*catalog::load(ctx)?).clone();
    let (key, exported) = match call.param("type") {
        "kms" => (SigningKey::named(ctx, &call.fields)?, Object::new()),
        kind @ ("internal" | "exported") => generated(ctx, &call.fields, kind == "exported")?,
        _ => {
            return Err(Refusal::field("type", "must be internal, exported or kms"));
        }
    };
    let name = call.fields.text("key_name").unwrap_or_default();
    let (key, _) = authority.add_key(ctx, &key, name)?;
    catalog::store(ctx, &mut authority)?;
    let mut reply = shown_key(&key)?;
    if let Some(data) = &mut reply.data {
        data.extend(exported);
    }
    Ok(reply)
}

fn import_key(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let text = call.fields.text(BUNDLE.name).unwrap_or_default();
    let block = pem_block(text, &[PemKind::PrivateKey]).map_err(pem_error(BUNDLE.name))?;
    let key = from_block(&block)?;
    let mut authority = (*catalog::load(ctx)?).clone();
    let name = call.fields.text("key_name").unwrap_or_default();
    let (key, _) = authority.add_key(ctx, &key.into(), name)?;
    catalog::store(ctx, &mut authority)?;
    shown_key(&key)
}

fn shown_default_key(authority: &Authority) -> Reply {
    Reply::json(json!({ "default": authority.default_key }))
}

fn read_default_key(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    Ok(shown_default_key(&*catalog::load(ctx)?))
}

fn write_default_key(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut authority = (*catalog::load(ctx)?).clone();
    let found = authority.key(ctx, call.fields.text("default").unwrap_or_default())?;
    let what = "is not the id or name of a key (unable to find PKI key for reference)";
    authority.default_key = found.ok_or_else(|| Refusal::field("default", what))?.id;
    catalog::store(ctx, &mut authority)?;
    Ok(shown_default_key(&authority))
}
