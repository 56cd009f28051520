//! The stored records of devices, and the routes that show and change them.

use super::code;
use crate::requests::names_below;
use holdfast_contract::{
    Appended, Call, Context, FormatGate, LastRead, MountName, Object, Refusal, Reply, RestoreId,
    Stored, TokenSettings, listing,
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::sync::Arc;

/// Maximum size of a device name in bytes, as for a host name.
const NAME_BYTES_MAX: usize = 63;
/// Maximum number of devices per list response with details. Longer lists contain only names.
const DETAILED_MAX: usize = 500;
pub(super) const FOLDER: &str = "device";

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Device {
    pub(super) owner: String,
    pub(super) settings: TokenSettings,
    /// The id in the code, and when the code ends.
    pub(super) code: [u8; code::PART],
    pub(super) code_ends_ms: u64,
    /// SHA-256 of the public key, hexadecimal; empty until the device has used the code.
    pub(super) key: String,
    pub(super) enrolled_ms: u64,
    pub(super) expires_ms: u64,
    /// The key is in a TPM that was verified.
    pub(super) hardware_bound: bool,
    pub(super) after_restore: RestoreId,
}

impl Stored for Device {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::RESTORE_IDS, members: &["after_restore"] }];
}

/// The device that has a key, stored under the key. Otherwise a revoked device could go on under another name.
#[derive(Serialize, Deserialize)]
struct KeyOwner {
    device: String,
}

impl Stored for KeyOwner {
    const VERSION: u8 = 1;
}

/// Whether a name can be that of a host, so that it fits into certificates.
pub(super) fn is_name(name: &str) -> bool {
    let is_inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    name.len() <= NAME_BYTES_MAX
        && name.split('.').all(|label| {
            label.bytes().all(|byte| is_inner(byte) || byte == b'-')
                && label.bytes().next().is_some_and(is_inner)
                && label.bytes().last().is_some_and(is_inner)
        })
}

pub(super) fn name_of(call: &Call) -> Result<&str, Refusal> {
    let name = call.param("name");
    if is_name(name) {
        return Ok(name);
    }
    let text =
        format!("must have at most {NAME_BYTES_MAX} letters, digits, hyphens and dots, as a host");
    Err(Refusal::field("name", &text))
}

pub(super) fn devices(ctx: &Context<'_>) -> MountName {
    ctx.root().with(FOLDER)
}

pub(super) fn last_login(ctx: &Context<'_>, name: &str) -> MountName {
    ctx.root().with("login").with(name)
}

pub(super) fn key_owner(ctx: &Context<'_>, key: &str) -> MountName {
    ctx.root().with("key").with(key)
}

/// Notes that a new device has this key. Refuses the key of another device.
pub(super) fn take_key(ctx: &mut Context<'_>, key: &str, device: &str) -> Result<(), Refusal> {
    let owner = key_owner(ctx, key);
    if ctx.txn.contains(&owner)? {
        let text =
            "another device is enrolled with this key: make a new key, or revoke that device first";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let device = device.to_owned();
    Ok(ctx.txn.store(&owner, &KeyOwner { device })?)
}

pub(super) fn load(ctx: &mut Context<'_>, name: &str) -> Result<Option<Arc<Device>>, Refusal> {
    Ok(ctx.txn.load(&devices(ctx).with(name))?)
}

pub(super) fn store(ctx: &mut Context<'_>, name: &str, device: &Device) -> Result<(), Refusal> {
    Ok(ctx.txn.store(&devices(ctx).with(name), device)?)
}

/// What a restore of a snapshot must not bring back.
pub(super) fn credential(ctx: &Context<'_>, device: &Device) -> String {
    format!("device {} {}", ctx.mount.id, device.key)
}

pub(super) fn update(device: &mut Device, call: &Call) -> Result<(), Refusal> {
    if let Some(owner) = call.fields.text("owner") {
        crate::short("owner", owner)?.clone_into(&mut device.owner);
    }
    device.settings.update(&call.fields)
}

pub(super) fn time_text(ctx: &Context<'_>, ms: u64) -> Json {
    (ms > 0).then(|| holdfast_types::rfc3339(ctx.txn.date(ms).truncated())).into()
}

fn show(ctx: &mut Context<'_>, name: &str, device: &Device) -> Result<Object, Refusal> {
    let last = last_login(ctx, name);
    let last = ctx.txn.load::<LastRead>(&last)?;
    let now_ms = ctx.now_ms();
    let (state, ends_ms) = if device.key.is_empty() {
        ("invited", device.code_ends_ms)
    } else {
        ("enrolled", device.expires_ms)
    };
    let mut data = Object::new();
    let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
    put("owner", device.owner.as_str().into());
    put("state", if ends_ms > now_ms { state } else { "expired" }.into());
    put("expire_time", time_text(ctx, ends_ms));
    put("last_login", last.map_or(Json::Null, |last| time_text(ctx, last.at_ms)));
    put("hardware_bound", device.hardware_bound.into());
    Ok(data)
}

pub(super) fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let names = listing::page(call, names_below(ctx, &devices(ctx))?);
    listing::keys_with_info(names, DETAILED_MAX, |name| {
        let device = load(ctx, name)?;
        device.map(|device| Ok(show(ctx, name, &device)?.into())).transpose()
    })
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name_of(call)?;
    let device = load(ctx, name)?.ok_or(Refusal::NotFound)?;
    let mut data = show(ctx, name, &device)?;
    device.settings.show(&mut data);
    Ok(Reply::data(data))
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name_of(call)?;
    let mut device = (*load(ctx, name)?.ok_or(Refusal::NotFound)?).clone();
    update(&mut device, call)?;
    store(ctx, name, &device)?;
    Ok(Reply::none())
}

#[cfg(test)]
mod tests {
    use super::is_name;

    #[test]
    fn names_are_those_of_hosts() {
        for name in ["laptop-anna", "a", "build-7.example.com", "7"] {
            assert!(is_name(name), "{name}");
        }
        let long = "a".repeat(64);
        for name in ["", "-a", "a-", "a..b", "a/b", "Anna", "a b", "ä", ".", &long] {
            assert!(!is_name(name), "{name}");
        }
    }
}
