//! `config/ca` and `public_key`: the key that signs certificates.

use super::key::{Signer, parse_private, public_key, public_text};
use crate::support::fields::{SNAPSHOT, flag, number, refused, secret, text};
use crate::support::input::pem_error;
use crate::support::new_key::{generate, key_type};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld, StolenKind};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Call, Context, FieldKind, Fields, Guard, Method, Refusal, Reply, Route, Stored, check_length,
};
use holdfast_keys::{KeyType, PemKind, PrivateKey, pem_block};
use serde::{Deserialize, Serialize};
use serde_json::json;
use ssh_key::{HashAlg, PublicKey};
use std::sync::Arc;

/// Maximum size of an SSH key in a request in bytes.
pub(super) const KEY_BYTES_MAX: usize = 16 * 1024;

const NO_MANAGED_KEY: &str = "The SSH CA cannot use a key in a hardware security module.";

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "config/ca",
        "The SSH CA key. It is generated or imported, and only its public key can be read.",
        &[
            flag("generate_signing_key", "Generate the key; true by default."),
            text(
                "key_type",
                "Type of a generated key: `ssh-rsa` (default), `ssh-ed25519`, `ecdsa-sha2-nistp256`, `-nistp384` or `-nistp521`; also `rsa`, `ed25519` or `ec`.",
            ).one_of(&["ssh-rsa", "ssh-ed25519", "ecdsa-sha2-nistp256", "ecdsa-sha2-nistp384", "ecdsa-sha2-nistp521"]),
            number(
                "key_bits",
                "Size of a generated key: 2048, 3072 or 4096 (default) for RSA; 256 (default), 384 or 521 for `ec`.",
            ),
            secret(
                "private_key",
                "A private key to import, in OpenSSH's format or PEM, without a passphrase.",
            ),
            text(
                "public_key",
                "The public key of an imported private key. It is checked, and read back as sent.",
            ),
            refused("managed_key_name", FieldKind::Text, NO_MANAGED_KEY),
            refused("managed_key_id", FieldKind::Text, NO_MANAGED_KEY),
            SNAPSHOT[0],
            SNAPSHOT[1],
        ],
        &[
            Method::read(read),
            Method::write(write),
            Method::delete(delete),
        ],
    ).creates_only(),
    Route::new(
        "public_key",
        "The public key as text, for `TrustedUserCAKeys` of sshd and `known_hosts` of clients.",
        &[],
        &[Method::read(read_text)],
    )
    .guard(Guard::Open),
];

/// The signing key.
#[derive(Serialize, Deserialize)]
pub(super) struct Authority {
    pub(super) key: PrivateKey,
    /// The public key as a line of text.
    pub(super) public_key: String,
}

impl Stored for Authority {
    const VERSION: u8 = 1;
}

pub(super) const CA: Singleton<Authority> = Singleton::new("ca");

impl Authority {
    /// Signs with this key. `algorithm` is a role's `algorithm_signer`.
    pub(super) fn signer(&self, algorithm: &str) -> Result<Signer<'_>, Refusal> {
        let broken = |_| Refusal::Internal("the signing key is not valid");
        let public = public_key(&self.key).map_err(broken)?;
        let rsa_hash = match algorithm {
            "rsa-sha2-512" => HashAlg::Sha512,
            _ => HashAlg::Sha256,
        };
        Ok(Signer { key: &self.key, public, rsa_hash })
    }
}

/// The signing key. Terraform recognises the text of the error.
pub(super) fn load(ctx: &mut Context<'_>) -> Result<Arc<Authority>, Refusal> {
    CA.require(ctx, "keys haven't been configured yet")
}

fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let authority = load(ctx)?;
    Ok(Reply::json(json!({ "public_key": authority.public_key })))
}

fn read_text(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let authority = CA.load(ctx)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::text("text/plain", authority.public_key.as_str()))
}

fn delete(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    CA.delete(ctx)?;
    Ok(Reply::none())
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    if CA.exists(ctx)? {
        let text = "keys are already configured; delete them before reconfiguring";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let fields = &call.fields;
    let given = |name| fields.text(name).filter(|text| !text.trim().is_empty());
    let has_key = given("private_key").is_some();
    let sent = given("public_key").filter(|_| has_key);
    let key = match fields.boolean("generate_signing_key") {
        // Vault's default is true, so some clients send that with a key pair.
        _ if sent.is_some() => import(fields)?,
        Some(true) if has_key => {
            let text = "cannot be combined with generate_signing_key";
            return Err(Refusal::field("private_key", text));
        }
        Some(false) => import(fields)?,
        None if has_key => import(fields)?,
        _ => {
            let kind = generated_type(fields, KeyType::Rsa4096)?;
            generate(ctx, kind)?
        }
    };
    let broken = |_| Refusal::Internal("the key has no SSH form");
    let public_key = match sent {
        Some(sent) => sent.to_owned(),
        None => public_text(public_key(&key).map_err(broken)?).map_err(broken)?,
    };
    let reply = match fields.boolean("generate_signing_key") {
        Some(false) => Reply::none(),
        _ => Reply::json(json!({ "public_key": public_key })),
    };
    CA.store(ctx, &Authority { key, public_key })?;
    Ok(reply)
}

/// The type of key that a request names. `rsa` is an RSA key without `key_bits`.
pub(super) fn generated_type(fields: &Fields, rsa: KeyType) -> Result<KeyType, Refusal> {
    let bits = u64::try_from(fields.integer("key_bits").unwrap_or_default()).unwrap_or(1);
    let kind = fields.text("key_type").unwrap_or_default();
    match (kind, bits) {
        ("" | "ssh-rsa" | "rsa", 0) => Ok(rsa),
        ("" | "ssh-rsa", bits) => key_type("rsa", bits),
        ("ssh-ed25519", _) => Ok(KeyType::Ed25519),
        ("ecdsa-sha2-nistp256", _) => Ok(KeyType::EcdsaP256),
        ("ecdsa-sha2-nistp384", _) => Ok(KeyType::EcdsaP384),
        ("ecdsa-sha2-nistp521", _) => Ok(KeyType::EcdsaP521),
        ("rsa" | "ec" | "ed25519", _) => key_type(kind, bits),
        _ => Err(Refusal::field(
            "key_type",
            "must be rsa, ec or ed25519, or ssh-rsa, ssh-ed25519, ecdsa-sha2-nistp256, -nistp384 or -nistp521",
        )),
    }
}

fn import(fields: &Fields) -> Result<PrivateKey, Refusal> {
    let text = |name| fields.text(name).unwrap_or_default();
    parse_pair(text("private_key"), text("public_key"))
}

/// The private key, if the public key belongs to it or is empty.
pub(super) fn parse_pair(text: &str, given: &str) -> Result<PrivateKey, Refusal> {
    check_length("private_key", text, KEY_BYTES_MAX)?;
    let what = "must be an RSA key with 2048, 3072 or 4096 bits, an ECDSA or an Ed25519 key in PEM, without a passphrase";
    let block = pem_block(text, &[PemKind::PrivateKey]).map_err(pem_error("private_key"))?;
    let key = parse_private(&block).map_err(|_| Refusal::field("private_key", what))?;
    check_length("public_key", given, KEY_BYTES_MAX)?;
    let given = given.trim();
    // Hosts trust each line of this text.
    if given.contains(['\n', '\r']) {
        return Err(Refusal::field("public_key", "must be one line"));
    }
    if !given.is_empty() {
        let given = PublicKey::from_openssh(given).ok();
        let own = public_key(&key).ok();
        if given.is_none_or(|given| Some(given.key_data()) != own.as_ref()) {
            let what = "does not belong to the private_key";
            return Err(Refusal::field("public_key", what));
        }
    }
    Ok(key)
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "ca", |_, ca: &Authority| {
        HeldSecret::of(StolenKind::CaKeys, "config/ca", [ca.key.pkcs8_der()])
    })
};
