//! Takes over the records of a plugin from another server, verbatim.

use super::fence::{self, PluginInstance};
use super::storage::name_of;
use crate::plugin_catalog::{self, PluginType};
use data_encoding::BASE64;
use holdfast_contract::{Context, Import, Refusal, SysContext, described};
use serde::Deserialize;
use serde_json::Value as Json;
use std::collections::BTreeSet;

pub(super) const IMPORTS: &[Import] = &[Import { name: "plugin value", state, put, remove }];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ImportedValue {
    base64: String,
}

fn state(ctx: &mut Context<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    Ok(ctx.txn.get(&name_of(&ctx.txn, key))?.map(|value| BASE64.encode(&value).into()))
}

fn put(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let value = BASE64.decode(described::<ImportedValue>(data)?.base64.as_bytes());
    let value = value.map_err(|_| Refusal::field("base64", "is not base64"))?;
    Ok(ctx.txn.put(&name_of(&ctx.txn, key), value.into())?)
}

fn remove(ctx: &mut Context<'_>, key: &str) -> Result<(), Refusal> {
    Ok(ctx.txn.delete(&name_of(&ctx.txn, key))?)
}

/// Fences the process of the context's mount, if it has one. Its caches would not have what is imported.
pub fn end_process(ctx: &mut SysContext<'_>) -> Result<(), Refusal> {
    if ctx.mount.plugin.is_none() {
        return Ok(());
    }
    fence::claim(ctx.txn, ctx.mount.id, PluginInstance::default())
}

/// The plugins whose mounts a migration moves, as `TYPE/NAME`. A mount that has moved stays if its plugin is deregistered.
pub fn plugins(ctx: &mut SysContext<'_>) -> Result<Vec<String>, Refusal> {
    let mut found = BTreeSet::new();
    for of in [PluginType::Auth, PluginType::Secret] {
        let all = plugin_catalog::all(ctx, of)?;
        found.extend(all.into_iter().map(|program| (of.name(), program.name)));
    }
    for id in fence::mounts(ctx.txn)? {
        let entry = super::in_use(ctx.txn, id)?;
        found.extend(
            entry.map(|entry| (PluginType::of_mount(entry.is_auth()).name(), entry.kind.clone())),
        );
    }
    Ok(found.into_iter().map(|(of, name)| format!("{of}/{name}")).collect())
}
