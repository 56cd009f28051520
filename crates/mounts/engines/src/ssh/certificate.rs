//! `sign/{name}` and `issue/{name}`: certificates for the keys of users and hosts. They are not stored.

use super::authority::{self, KEY_BYTES_MAX};
use super::key::{private_text, public_key};
use super::principals::principals;
use super::role::{self, Role};
use crate::support::fields::{ROLE, duration, list, map, number, secret, text};
use crate::support::identity_template;
use crate::support::input::text_map;
use crate::support::new_key::generate;
use data_encoding::{BASE64, HEXLOWER};
use holdfast_contract::{
    Call, Context, Field, Fields, Identity, Method, Refusal, Reply, Route, join,
};
use holdfast_keys::KeyType;
use serde_json::json;
use sha2::{Digest, Sha256};
use ssh_key::PublicKey;
use ssh_key::certificate::{Builder, CertType};
use ssh_key::public::KeyData;
use std::collections::BTreeMap;

/// Maximum size of the key ID of an SSH certificate in bytes.
const KEY_ID_BYTES_MAX: usize = 1024;

static COMMON: [Field; 7] = [
    ROLE,
    list("valid_principals", "Principals (users or hosts) of the certificate."),
    text("cert_type", "`user` (default) or `host`.").one_of(&["user", "host"]),
    duration("ttl", "TTL; the role's by default."),
    text("key_id", "The certificate's ID in the logs of sshd."),
    map("critical_options", "Critical options, such as `force-command`."),
    map("extensions", "Extensions, such as `permit-pty`."),
];

static SIGN: [Field; 8] = join(
    // Not public, because people paste private keys by mistake.
    [secret("public_key", "The public key to sign, as in `authorized_keys`.").required()],
    COMMON,
);

static ISSUE: [Field; 9] = join(
    [
        text(
            "key_type",
            "Type of the key: `rsa` (default), `ec` or `ed25519`; also `ssh-rsa`, `ssh-ed25519`, `ecdsa-sha2-nistp256`, `-nistp384` or `-nistp521`.",
        )
        .one_of(&["rsa", "ec", "ed25519"]),
        number(
            "key_bits",
            "Size of the key: 2048 (default), 3072 or 4096 for `rsa`; 256 (default), 384 or 521 for `ec`.",
        ),
    ],
    COMMON,
);

pub(super) static ROUTES: &[Route] = &[
    Route::new("sign/{name}", "Signs an SSH public key.", &SIGN, &[Method::write(sign)])
        .repeatable(),
    Route::new(
        "issue/{name}",
        "Generates an SSH key pair and signs it.",
        &ISSUE,
        &[Method::write(issue)],
    )
    .repeatable(),
];

fn sign(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = role::require(ctx, call, "ca")?;
    let text = call.fields.text("public_key").unwrap_or_default().trim();
    let key = Some(text).filter(|text| text.len() <= KEY_BYTES_MAX);
    // Vault also takes the base64 part alone.
    let bare = |text: &str| PublicKey::from_bytes(&BASE64.decode(text.as_bytes()).ok()?).ok();
    let key = key.and_then(|text| PublicKey::from_openssh(text).ok().or_else(|| bare(text)));
    let what = "must be a public key such as the content of id_ed25519.pub (failed to parse public_key as SSH key)";
    let key = key.ok_or_else(|| Refusal::field("public_key", what))?;
    certify(ctx, call, &role, key.key_data())
}

fn issue(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = role::require(ctx, call, "ca")?;
    let fields = &call.fields;
    let kind = fields.text("key_type").filter(|kind| !kind.is_empty()).unwrap_or("rsa");
    let key = generate(ctx, authority::generated_type(fields, KeyType::Rsa2048)?)?;
    let broken = |_| Refusal::Internal("the key has no SSH form");
    let mut reply = certify(ctx, call, &role, &public_key(&key).map_err(broken)?)?;
    if let Some(data) = &mut reply.data {
        let text = private_text(&key).map_err(broken)?;
        data.insert("private_key".to_owned(), text.as_str().into());
        data.insert("private_key_type".to_owned(), kind.into());
    }
    Ok(reply)
}

fn certify(
    ctx: &mut Context<'_>,
    call: &Call,
    role: &Role,
    key: &KeyData,
) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    ctx.mount.check_resumed()?;
    check_key(role, key)?;
    let kind = cert_type(fields, role)?;
    let identity = ctx.caller.and_then(|caller| caller.identity.as_deref());
    let names = principals(fields, role, identity, kind == CertType::Host)?;
    let (extensions, complete) = extensions(fields, role, identity)?;
    let options = critical_options(fields, role, kind)?;
    let key_id = key_id(ctx, call, role, key)?;
    let ttl_s = ttl_s(ctx, fields, role)?;
    let (mut nonce, mut serial) = ([0; 32], [0; 8]);
    ctx.txn.fill_random(&mut nonce);
    ctx.txn.fill_random(&mut serial);
    let serial = u64::from_be_bytes(serial);
    let now_s = ctx.txn.checked_date(ctx.stamp_ms())?.unix_s();
    let from_s = now_s.saturating_sub(role.not_before_duration);

    let authority = authority::load(ctx)?;
    let signer = authority.signer(&role.algorithm_signer)?;
    let build = || {
        let mut builder = Builder::new(nonce, key.clone(), from_s, now_s.saturating_add(ttl_s))?;
        builder.serial(serial)?.cert_type(kind)?.key_id(key_id)?;
        builder.all_principals_valid()?;
        for name in names {
            builder.valid_principal(name)?;
        }
        for (name, value) in options {
            builder.critical_option(name, value)?;
        }
        for (name, value) in extensions {
            builder.extension(name, value)?;
        }
        builder.sign(&signer)?.to_openssh()
    };
    let text = build().map_err(|_| Refusal::Internal("the certificate could not be signed"))?;
    let reply = Reply::json(json!({
        "serial_number": format!("{serial:x}"),
        "signed_key": format!("{}\n", text.trim_end()),
    }));
    Ok(if complete {
        reply
    } else {
        reply.warn("extensions are missing, because the caller's identity lacks their values")
    })
}

fn cert_type(fields: &Fields, role: &Role) -> Result<CertType, Refusal> {
    let refuse = |what: &str| Err(Refusal::field("cert_type", what));
    match fields.text("cert_type").unwrap_or_default() {
        "" | "user" if role.allow_user_certificates => Ok(CertType::User),
        "host" if role.allow_host_certificates => Ok(CertType::Host),
        "" | "user" | "host" => refuse("is not allowed by the role"),
        _ => refuse("must be user or host"),
    }
}

/// Refuses keys that are weak, or that the role does not allow.
fn check_key(role: &Role, key: &KeyData) -> Result<(), Refusal> {
    let refuse = |what: &str| Err(Refusal::field("public_key", what));
    let (names, bits) = match key {
        KeyData::Rsa(key) => (["rsa", "ssh-rsa", ""], u64::from(key.key_size())),
        KeyData::Ecdsa(key) => match key.curve() {
            ssh_key::EcdsaCurve::NistP256 => (["ec", "ecdsa", "ecdsa-sha2-nistp256"], 256),
            ssh_key::EcdsaCurve::NistP384 => (["ec", "ecdsa", "ecdsa-sha2-nistp384"], 384),
            ssh_key::EcdsaCurve::NistP521 => (["ec", "ecdsa", "ecdsa-sha2-nistp521"], 521),
        },
        KeyData::SkEcdsaSha2NistP256(_) => (["ec", "ecdsa", "ecdsa-sha2-nistp256"], 256),
        KeyData::Ed25519(_) | KeyData::SkEd25519(_) => (["ed25519", "ssh-ed25519", ""], 0),
        _ => return refuse("must be an RSA, ECDSA or Ed25519 key"),
    };
    if names[0] == "rsa" && !(2048..=16384).contains(&bits) {
        return refuse("must have at least 2048 bits");
    }
    let has_size = |name: &&str| {
        let sizes = role.key_lengths.get(*name);
        let any_size = name.starts_with("ecdsa-") || name.ends_with("ed25519");
        sizes.is_some_and(|sizes| any_size || sizes.contains(&bits))
    };
    if !role.key_lengths.is_empty() && !names.iter().any(has_size) {
        return refuse("has a type or size that the role does not allow");
    }
    Ok(())
}

fn ttl_s(ctx: &Context<'_>, fields: &Fields, role: &Role) -> Result<u64, Refusal> {
    let or = |own: u64, default: u64| if own == 0 { default } else { own };
    let max_s = or(role.max_ttl, ctx.mount.max_ttl_s()).min(ctx.mount.max_ttl_s());
    match fields.duration("ttl").map_or(0, |ttl| ttl.as_secs()) {
        0 => Ok(or(role.ttl, ctx.mount.default_ttl_s()).min(max_s)),
        wanted_s if wanted_s <= max_s => Ok(wanted_s),
        _ => {
            let text = format!(
                "exceeds the maximum of {max_s} seconds (ttl is larger than maximum allowed {max_s})"
            );
            Err(Refusal::field("ttl", &text))
        }
    }
}

/// The id that sshd writes into its log when the certificate is used.
fn key_id(ctx: &Context<'_>, call: &Call, role: &Role, key: &KeyData) -> Result<String, Refusal> {
    let refuse = |what: &str| Err(Refusal::field("key_id", what));
    let given = call.fields.text("key_id").unwrap_or_default();
    let id = if given.is_empty() {
        let caller = ctx.caller.map_or("", |caller| &caller.display_name);
        let format = match role.key_id_format.as_str() {
            "" if caller.is_empty() => "vault-{{public_key_hash}}",
            "" => "vault-{{token_display_name}}-{{public_key_hash}}",
            own => own,
        };
        let bytes = PublicKey::from(key.clone())
            .to_bytes()
            .map_err(|_| Refusal::Internal("the public key has no SSH form"))?;
        let hash = HEXLOWER.encode(&Sha256::digest(bytes));
        let values = [
            ("{{public_key_hash}}", hash.as_str()),
            ("{{role_name}}", call.param("name")),
            ("{{token_display_name}}", caller),
        ];
        let id = crate::support::template::substitute(format, &values, KEY_ID_BYTES_MAX);
        id.ok_or_else(|| Refusal::field("key_id_format", "gives more than 1024 bytes"))?
    } else if role.allow_user_key_ids {
        given.to_owned()
    } else {
        return refuse("is not allowed by the role (setting key_id is not allowed by role)");
    };
    if id.len() > KEY_ID_BYTES_MAX || id.contains(char::is_control) {
        return refuse("has more than 1024 bytes or a control character");
    }
    Ok(id)
}

/// The critical options. Those of the role restrict users, so a request can only add to them or replace allowed ones.
fn critical_options(
    fields: &Fields,
    role: &Role,
    kind: CertType,
) -> Result<BTreeMap<String, String>, Refusal> {
    let given = text_map(fields, "critical_options")?;
    let allowed = &role.allowed_critical_options;
    if !allowed.is_empty() && !given.keys().all(|name| allowed.contains(name)) {
        let text = "contains an option that the role does not allow (critical options not on allowed list)";
        return Err(Refusal::field("critical_options", text));
    }
    let mut options = match kind {
        // OpenSSH knows none for hosts, and refuses certificates with unknown ones.
        CertType::Host => BTreeMap::new(),
        CertType::User => role.default_critical_options.clone(),
    };
    options.extend(given);
    Ok(options)
}

/// The extensions, and whether the caller had a value for each template.
fn extensions(
    fields: &Fields,
    role: &Role,
    identity: Option<&Identity>,
) -> Result<(BTreeMap<String, String>, bool), Refusal> {
    let given = text_map(fields, "extensions")?;
    if !given.is_empty() {
        let allowed = &role.allowed_extensions;
        if *allowed != ["*"] && !given.keys().all(|name| allowed.contains(name)) {
            let text = "contains an extension that the role does not allow (extensions are not on allowed list)";
            return Err(Refusal::field("extensions", text));
        }
        return Ok((given, true));
    }
    let mut filled = role.default_extensions.clone();
    if role.default_extensions_template {
        filled.retain(|_, value| match identity_template::fill(value, identity, &[]) {
            Some(text) => {
                *value = text;
                true
            }
            None => false,
        });
    }
    let complete = filled.len() == role.default_extensions.len();
    Ok((filled, complete))
}
