//! Exports keys that allow it, and public keys.

use super::key::{self, KEYS, Key, Material, Version, failed, go_ed25519_key};
use super::{certificates, manage};
use data_encoding::BASE64;
use holdfast_contract::{Call, Context, Object, Refusal, Reply};
use holdfast_keys::pem;
use serde_json::json;

/// What to export.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Encryption,
    Signing,
    Hmac,
    Public,
    Chain,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    /// As Vault does by default: depends on the type.
    Usual,
    Raw,
    Der,
    Pem,
}

fn wrong_format() -> Refusal {
    Refusal::field("format", "is not possible for this type of key")
}

pub(super) fn export(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let part = match call.param("type") {
        "encryption-key" => Part::Encryption,
        "signing-key" => Part::Signing,
        "hmac-key" => Part::Hmac,
        "public-key" => Part::Public,
        "certificate-chain" => Part::Chain,
        _ => {
            let what = "must be encryption-key, signing-key, hmac-key, public-key or certificate-chain (invalid export type)";
            return Err(Refusal::field("type", what));
        }
    };
    let format = match call.fields.text("format").unwrap_or_default() {
        "" => Format::Usual,
        "raw" => Format::Raw,
        "der" => Format::Der,
        "pem" => Format::Pem,
        _ => return Err(Refusal::field("format", "must be raw, der or pem")),
    };
    let key = KEYS.load(ctx, name)?.ok_or(Refusal::NotFound)?;
    key::check_deleted(&key)?;
    if !key.exportable && !matches!(part, Part::Public | Part::Chain) {
        return Err(Refusal::Invalid("private key material is not exportable".to_owned()));
    }
    let (fits, purpose) = match part {
        Part::Encryption => (key.algorithm.encrypts(), "encryption"),
        Part::Signing | Part::Public | Part::Chain => (key.algorithm.signs(), "signing"),
        Part::Hmac => (true, "HMAC"),
    };
    if !fits {
        let kind = key.algorithm.name();
        let text =
            format!("keys of type {kind} have no such part: {purpose} not supported for the key");
        return Err(Refusal::Invalid(text));
    }
    let mut keys = Object::new();
    for number in
        super::lost_versions::without_gaps(ctx, name, selected(&key, call.param("version"))?)?
    {
        let version = key::version(ctx, name, number)?;
        let mut text = text(&version, part, format)?;
        // Vault ends only the PEM of RSA keys with a line break.
        if part == Part::Chain
            || format == Format::Usual
                && !key.algorithm.encrypts()
                && key.algorithm.parameters().is_none()
        {
            text.truncate(text.trim_end().len());
        }
        keys.insert(number.to_string(), text.into());
    }
    Ok(exported(call, name, &key, &keys))
}

/// The response with the [`selected`] versions.
pub(super) fn exported(call: &Call, name: &str, key: &Key, keys: &Object) -> Reply {
    let reply = Reply::json(json!({ "name": name, "type": key.algorithm.name(), "keys": keys }));
    match call.param("version") {
        "" => manage::warn_of_older(key, reply),
        _ => reply,
    }
}

/// The versions that the path selects: all, `latest`, or a number.
pub(super) fn selected(key: &Key, text: &str) -> Result<std::ops::RangeInclusive<u32>, Refusal> {
    let shown = manage::shown(key);
    let number = match text {
        "" => return Ok(shown),
        "latest" => Some(key.latest),
        number => number.strip_prefix('v').unwrap_or(number).parse().ok(),
    };
    let number = number.filter(|number| (key.min_decryption..=key.latest).contains(number));
    let what = "must be `latest` or a version from min_decryption_version to the latest";
    let number = number.ok_or_else(|| Refusal::field("version", what))?;
    Ok(number..=number)
}

fn text(version: &Version, part: Part, format: Format) -> Result<String, Refusal> {
    let raw = matches!(format, Format::Usual | Format::Raw);
    if part == Part::Chain {
        let text = "selected key version does not have a certificate chain imported";
        let chain = Some(certificates::chain(version)).filter(|chain| !chain.is_empty());
        return chain.ok_or_else(|| Refusal::Invalid(text.to_owned()));
    }
    if part == Part::Hmac {
        let key = BASE64.encode(version.hmac_key());
        return if raw { Ok(key) } else { Err(wrong_format()) };
    }
    match &*version.material {
        Material::Symmetric(secret) if raw => Ok(BASE64.encode(&secret.0)),
        Material::Symmetric(_) => Err(wrong_format()),
        Material::MlDsa { public, .. } if part == Part::Public => match format {
            Format::Raw => Err(wrong_format()),
            Format::Der => Ok(BASE64.encode(public)),
            Format::Usual | Format::Pem => Ok((*pem("PUBLIC KEY", public)).clone()),
        },
        Material::MlDsa { key, .. } => {
            let der = key.pkcs8_der().map_err(failed)?;
            match format {
                Format::Raw => Err(wrong_format()),
                Format::Der => Ok(BASE64.encode(&der)),
                Format::Usual | Format::Pem => Ok((*pem("PRIVATE KEY", &der)).clone()),
            }
        }
        pair @ (Material::Pair { .. } | Material::Public(_) | Material::Managed { .. }) => {
            pair_text(pair, part, format)
        }
    }
}

fn pair_text(pair: &Material, part: Part, format: Format) -> Result<String, Refusal> {
    let public = pair.public().ok_or(Refusal::Internal("no public key"))?;
    let raw = matches!(format, Format::Usual | Format::Raw);
    if part == Part::Public {
        return match (public.ed25519_bytes(), format) {
            (Some(bytes), _) if raw => Ok(BASE64.encode(bytes)),
            (None, Format::Raw) => Err(wrong_format()),
            (_, Format::Der) => Ok(BASE64.encode(public.spki_der())),
            _ => Ok(public.spki_pem()),
        };
    }
    let Some(private) = pair.private() else {
        return Ok(String::new());
    };
    match (go_ed25519_key(pair), format) {
        (Some(key), _) if raw => Ok(BASE64.encode(&key)),
        (None, Format::Raw) => Err(wrong_format()),
        (_, Format::Der) => Ok(BASE64.encode(private.pkcs8_der())),
        (None, Format::Usual) => Ok((*private.traditional_pem().map_err(failed)?).clone()),
        _ => Ok((*private.pkcs8_pem()).clone()),
    }
}
