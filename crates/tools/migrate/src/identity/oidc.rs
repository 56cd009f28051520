//! Identity tokens and the OIDC provider.

use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Source;
use crate::view::View;
use serde_json::{Value as Json, json};

const CONFIG: &str = "oidc_tokens/config/";
const KEYS: &str = "oidc_tokens/named_keys/";
const PUBLIC_KEYS: &str = "oidc_tokens/public_keys/";
const ROLES: &str = "oidc_tokens/roles/";
const CLIENTS: &str = "oidc_provider/client/";
const DAY_S: u64 = 24 * 3600;

pub(super) fn convert(
    source: &Source<'_>,
    view: &View<'_>,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    let mut of_providers = String::new();
    out.attempt("oidc/config", |out| {
        of_providers = issuer(source, view, out)?;
        Ok(())
    })?;
    each(view, KEYS, "key", out, |name, record, out| key(view, name, record, out))?;
    // Those that still verify are in the key rings.
    view.ignore(PUBLIC_KEYS);
    each(view, ROLES, "role", out, |name, mut record, out| {
        let mut data = json!({});
        record.copy(&mut data, &["key", "template", "client_id", "token_ttl:ttl/ns"])?;
        record.finish()?;
        out.import("OIDC roles", "oidc-role", name, data)
    })?;
    provider(view, &of_providers, out)
}

/// `of_providers` is the issuer of those that have none.
fn provider(view: &View<'_>, of_providers: &str, out: &mut Out<'_>) -> Result<(), Error> {
    each(view, "oidc_provider/scope/", "scope", out, |name, mut record, out| {
        let data = json!({ "template": record.text("template")?, "description": record.text("description")? });
        record.finish()?;
        out.import("OIDC scopes", "oidc-scope", name, data)
    })?;
    each(view, "oidc_provider/assignment/", "assignment", out, |name, mut record, out| {
        if name == "allow_all" {
            return Ok(());
        }
        let data = lists(&mut record, &["entity_ids", "group_ids"])?;
        record.finish()?;
        out.import("OIDC assignments", "oidc-assignment", name, data)
    })?;
    each(view, CLIENTS, "client", out, client)?;
    each(view, "oidc_provider/provider/", "provider", out, |name, mut record, out| {
        let mut data = lists(&mut record, &["allowed_client_ids", "scopes_supported"])?;
        let own = record.text("issuer")?;
        data["issuer"] = Json::from(if own.is_empty() { of_providers } else { own.as_str() });
        record.finish()?;
        let builtin = json!({ "allowed_client_ids": ["*"], "scopes_supported": [], "issuer": "" });
        if name == "default" && data == builtin {
            return Ok(());
        }
        out.import("OIDC providers", "oidc-provider", name, data)
    })
}

fn each(
    view: &View<'_>,
    prefix: &str,
    kind: &str,
    out: &mut Out<'_>,
    convert: impl Fn(&str, Record, &mut Out<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    for name in view.names(prefix) {
        out.attempt(&format!("oidc/{kind}/{name}"), |out| {
            convert(name, view.record(&format!("{prefix}{name}"))?.unwrap_or_default(), out)
        })?;
    }
    Ok(())
}

/// Null becomes an empty list, so that it replaces the list of an earlier snapshot.
fn lists(record: &mut Record, names: &[&str]) -> Result<Json, Error> {
    let mut data = json!({});
    for name in names {
        data[*name] = record.get::<Vec<String>>(name)?.into();
    }
    Ok(data)
}

/// The `api_addr` of the active node; empty if the snapshot does not have it.
fn api_address(source: &Source<'_>) -> String {
    let leaders = source.root.below("core/leader/");
    let address = |name: &str| leaders.record(name).ok()??.text("redirect_addr").ok();
    leaders.names("").find_map(address).unwrap_or_default().trim_end_matches('/').to_owned()
}

/// Keeps the `iss` of all tokens. Returns the issuer that providers without their own must be given: in Vault they use
/// `api_addr`, and in Holdfast the issuer of identity tokens.
fn issuer(source: &Source<'_>, view: &View<'_>, out: &mut Out<'_>) -> Result<String, Error> {
    let mut record = view.record(CONFIG)?.unwrap_or_default();
    let issuer = record.text("issuer")?;
    record.report_rest("oidc/config", out);
    let has = |prefix: &str| view.names(prefix).next().is_some();
    if issuer.is_empty() && !has(ROLES) && !has(CLIENTS) {
        return Ok(String::new());
    }
    let address = api_address(source);
    let data = json!({ "issuer": issuer, "address": address });
    out.import("OIDC settings", "oidc-issuer", "oidc/config", data)?;
    if issuer.is_empty() || has(CLIENTS) {
        let why = if address.is_empty() {
            "tokens without a configured issuer get another one; set it to Vault's api_addr"
                .to_owned()
        } else {
            format!(
                "tokens without a configured issuer keep Vault's api_addr {address}, which must lead to Holdfast"
            )
        };
        out.note("oidc/config", &why);
    }
    Ok(if !issuer.is_empty() && has(CLIENTS) { address } else { String::new() })
}

fn key(view: &View<'_>, name: &str, mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    let mut fields = lists(&mut record, &["allowed_client_ids"])?;
    let (period_s, ttl_s) =
        (record.seconds("rotation_period")?, record.seconds("verification_ttl")?);
    fields["algorithm"] = record.take("signing_algorithm");
    fields["rotation_period"] = period_s.into();
    fields["verification_ttl"] = ttl_s.into();
    let (current, next) = (record.take("signing_key"), record.take("next_signing_key"));
    let builtin = json!({
        "allowed_client_ids": ["*"], "algorithm": "RS256", "rotation_period": DAY_S, "verification_ttl": DAY_S,
    });
    // Holdfast has it too. Older versions of Vault generate its key pairs also if nothing uses it.
    if name == "default" && fields == builtin && (current.is_null() || !is_used(view, name)) {
        return Ok(());
    }
    let due_ms = record.time_ms("next_rotation")?;
    let mut retired = Vec::new();
    for entry in record.get::<Vec<Json>>("key_ring")? {
        let mut entry = Record::of(entry)?;
        let id = entry.text("key_id")?;
        if current["kid"] == id || next["kid"] == id {
            continue;
        }
        // Vault never removes a former key that has no such time. Its last token has expired by this one.
        let until_ms = match entry.time_ms("expire_at")? {
            0 => due_ms.saturating_add(ttl_s.saturating_mul(1000)),
            until_ms => until_ms,
        };
        if let Some(bytes) = view.bytes(&format!("{PUBLIC_KEYS}{id}"))? {
            let malformed = |_| Error::Record("one of its public keys is not JSON".to_owned());
            let jwk: Json = serde_json::from_slice(&bytes).map_err(malformed)?;
            retired.push((jwk, until_ms));
        }
    }
    record.finish()?;
    let data = json!({
        "fields": fields,
        "rotated_ms": due_ms.saturating_sub(period_s.saturating_mul(1000)),
        "current": current,
        "next": next,
        "retired": retired,
    });
    out.import("OIDC keys", "oidc-key", name, data)
}

/// Whether a role or a client signs with a key. One that cannot be read may.
fn is_used(view: &View<'_>, key: &str) -> bool {
    [ROLES, CLIENTS].iter().any(|prefix| {
        view.names(prefix).any(|name| match view.record(&format!("{prefix}{name}")) {
            Ok(Some(mut record)) => record.take("key") == key,
            _ => true,
        })
    })
}

fn client(name: &str, mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    let mut fields = lists(&mut record, &["redirect_uris", "assignments"])?;
    record.copy(&mut fields, &["key", "id_token_ttl/ns", "access_token_ttl/ns"])?;
    fields["client_type"] = match record.get::<u8>("type")? {
        0 => "confidential".into(),
        1 => "public".into(),
        _ => return Err(Error::Record("its client type is unknown".to_owned())),
    };
    let data = json!({ "id": record.text("client_id")?, "secret": record.text("client_secret")?, "fields": fields });
    record.ignore(&["name", "namespace_id"]);
    record.finish()?;
    out.import("OIDC clients", "oidc-client", name, data)
}
