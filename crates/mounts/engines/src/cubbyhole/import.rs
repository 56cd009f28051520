//! Imports the secrets of cubbyholes, after their tokens. The key of an import is the token's accessor and the path.
//!
//! A secret that has expired with its token is no conflict: it comes again if Vault has renewed the token. So a secret has a
//! state only while it differs from what was imported, and that is noted in a record which is deleted with the token.

use crate::support::object;
use crate::support::secret_path::components;
use holdfast_contract::{Context, Import, MountName, Object, Refusal, Stored, described};
use holdfast_types::CanonPath;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

pub(super) static IMPORTS: &[Import] = &[Import { name: "secret", state, put, remove }];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Described {
    data: Object,
    /// When the token expires. It makes the secret come again when the token was renewed.
    #[serde(rename = "valid_until_ms")]
    _valid_until_ms: u64,
}

/// The digests of the imported secrets of a token, by path. Stored at the empty path, which no secret has.
#[derive(Clone, Default, Serialize, Deserialize)]
struct ImportedSecrets(BTreeMap<String, Vec<u8>>);

impl Stored for ImportedSecrets {
    const VERSION: u8 = 1;
}

struct Place {
    cubbyhole: MountName,
    secret: MountName,
    path: String,
    imported: ImportedSecrets,
}

/// `None` if the token has expired or was revoked.
fn place(ctx: &mut Context<'_>, key: &str) -> Result<Option<Place>, Refusal> {
    let is_secret = |path: &str| {
        !path.is_empty() && CanonPath::parse(path).is_ok_and(|path| !path.is_directory())
    };
    let Some((accessor, path)) = key.split_once('/').filter(|(_, path)| is_secret(path)) else {
        return Err(Refusal::field("key", "must be an accessor and a path"));
    };
    let Some(token) = ctx.host().token_key(accessor)? else {
        return Ok(None);
    };
    let cubbyhole = ctx.root().with(token);
    let imported = ctx.txn.load::<ImportedSecrets>(&cubbyhole)?;
    Ok(Some(Place {
        secret: cubbyhole.clone().with_all(components(path)),
        cubbyhole,
        path: path.to_owned(),
        imported: imported.as_deref().cloned().unwrap_or_default(),
    }))
}

fn digest(data: &Object) -> Vec<u8> {
    Sha256::digest(Json::from(data.clone()).to_string()).to_vec()
}

fn state(ctx: &mut Context<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let Some(place) = place(ctx, key)? else {
        return Ok(None);
    };
    let current = object::read(&mut ctx.txn, &place.secret)?;
    let current = current.as_ref().map(digest);
    let is_changed = current.as_ref() != place.imported.0.get(&place.path);
    Ok(is_changed.then(|| Json::from(current.unwrap_or_default())))
}

fn put(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let given: Described = described(data)?;
    let Some(mut place) = place(ctx, key)? else {
        return Ok(());
    };
    object::write(&mut ctx.txn, &place.secret, &given.data)?;
    place.imported.0.insert(place.path, digest(&given.data));
    Ok(ctx.txn.store(&place.cubbyhole, &place.imported)?)
}

fn remove(ctx: &mut Context<'_>, key: &str) -> Result<(), Refusal> {
    let Some(mut place) = place(ctx, key)? else {
        return Ok(());
    };
    ctx.txn.delete(&place.secret)?;
    place.imported.0.remove(&place.path);
    Ok(ctx.txn.store(&place.cubbyhole, &place.imported)?)
}
