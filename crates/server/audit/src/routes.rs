//! `sys/audit`, `sys/audit-hash`, `sys/audit-checkpoints` and `sys/config/auditing/request-headers`.

use crate::checkpoints;
use crate::hasher::Hasher;
use crate::settings::{DEVICES_MAX, Entry, HEADERS_MAX, IS_STREAM, Settings, audited};
use holdfast_barrier::{AuditKey, Name, Stored};
use holdfast_contract::fields::{flag, inert, secret, text};
use holdfast_contract::{
    Call, Field, FieldKind, Guard, InertFields, Object, Refusal, Reply, Route, SysContext,
    SysMethod,
};
use holdfast_types::rfc3339;
use holdfast_types::{Class, Date, NamespaceId};
use holdfast_wire::{AuditDevice, response};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

/// Maximum length in bytes of an audit device's description, or of one option with its name.
const TEXT_BYTES_MAX: usize = 16 * 1024;
/// Maximum length in bytes of an audit device's path or of an audited header's name.
const PATH_BYTES_MAX: usize = 128;
/// Maximum number of options per audit device.
const OPTIONS_MAX: usize = 32;
/// Options that are never shown: credentials, and what the operator has not set.
const HIDDEN_OPTIONS: [&str; 2] = ["authorization", IS_STREAM];

const PATH: Field = text("path", "Path of the audit device.").in_path();

const LOCAL: Field =
    inert("local", FieldKind::Boolean, "There is no replication between clusters.");

/// The inert fields of a device. They are not in [`Settings`], which every request reads.
#[derive(Serialize, Deserialize)]
struct InertSettings(InertFields);

impl Stored for InertSettings {
    const VERSION: u8 = 1;
}

fn inert_name(path: &str) -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("audit-inert").with(path)
}

/// The routes, for the mount of `sys/`.
pub static ROUTES: &[Route] = &[
    Route::new(
        "audit",
        "Lists the audit devices.",
        &[],
        &[SysMethod::read(list)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "audit/{path*}",
        "Enables and disables an audit device.",
        &[
            PATH,
            secret("type", "`file`, `syslog`, `socket` or `http`.").one_of(&["file", "syslog", "socket", "http"])
            .public(),
            text("description", "Description of the audit device."),
            Field::new(
                "options",
                FieldKind::TextMap,
                "Options of the device, such as `file_path`. Unsupported ones are refused; `write_timeout` is inert.",
            ),
            LOCAL,
        ],
        &[SysMethod::write(enable), SysMethod::delete(disable)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "audit-hash/{path*}",
        "Computes an audit device's HMAC of a value, to search the log for it. `retired_hashes` are those of earlier audit keys, oldest first.",
        &[
            PATH,
            secret("input", "The value to hash.").required(),
        ],
        &[SysMethod::query(hash)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "audit-checkpoints",
        "Shows the latest checkpoint of each audit device and node, for verifying audit logs.",
        &[],
        &[SysMethod::read(list_checkpoints)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "config/auditing/request-headers",
        "Lists the audited request headers.",
        &[],
        &[SysMethod::read(list_headers)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "config/auditing/request-headers/{header}",
        "Reads, enables and disables auditing of a request header.",
        &[
            Field::new("header", FieldKind::Name, "Name of the header.")
                .public()
                .in_path(),
            flag("hmac", "Log the HMAC of the header's values; false by default."),
        ],
        &[
            SysMethod::read(show_header), SysMethod::write(add_header),
            SysMethod::delete(remove_header),
        ],
    )
    .guard(Guard::Sudo),
];

/// All namespaces share the devices, so only the root namespace can change them.
fn settings(ctx: &mut SysContext<'_>) -> Result<Settings, Refusal> {
    if ctx.namespace != NamespaceId::ROOT {
        let text = "audit devices are managed in the root namespace";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    Ok((*Settings::load(ctx.txn)?).clone())
}

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut devices = Object::new();
    let entries = settings(ctx)?.devices;
    for entry in &entries {
        let is_shown = |(name, _): &&(String, String)| !HIDDEN_OPTIONS.contains(&name.as_str());
        let options = entry.options.iter().filter(is_shown);
        let facts = AuditDevice {
            accessor: entry.accessor.clone(),
            options: options.cloned().collect(),
            required: Some(entry.required),
        };
        let path = format!("{}/", entry.path);
        let displayed = json!({ "type": entry.kind, "description": entry.description, "local": false, "path": path });
        let mut device = response(&facts, displayed);
        if let Some(inert) = ctx.txn.load::<InertSettings>(&inert_name(&entry.path))? {
            inert.0.show(&[LOCAL], &mut device);
        }
        devices.insert(path, device);
    }
    let mut reply = Reply::doubled(Json::Object(devices));
    for entry in entries.iter().filter(|entry| entry.has_misleading_file()) {
        reply = reply.warn(format!(
            "{}/ was enabled by an earlier release and still writes to a file in the audit directory. To use the stream that its file_path names, disable it and enable it again.",
            entry.path
        ));
    }
    Ok(reply)
}

fn path(call: &Call) -> Result<String, Refusal> {
    let path = call.param("path").trim_matches('/');
    if path.is_empty() || path.len() > PATH_BYTES_MAX {
        let text = format!("must have 1 to {PATH_BYTES_MAX} bytes");
        return Err(Refusal::field("path", &text));
    }
    Ok(path.to_owned())
}

fn enable(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut settings = settings(ctx)?;
    let path = path(call)?;
    let kind = call.fields.text("type").unwrap_or_default();
    let description = call.fields.text("description").unwrap_or_default();
    let options = call.fields.text_map("options").unwrap_or_default();
    let is_long = |(name, value): &(String, String)| name.len() + value.len() > TEXT_BYTES_MAX;
    if options.len() > OPTIONS_MAX || options.iter().any(is_long) {
        return Err(Refusal::field("options", "has too many or too long members"));
    }
    if description.len() > TEXT_BYTES_MAX {
        return Err(Refusal::field("description", "is too long"));
    }
    if settings.devices.len() >= DEVICES_MAX {
        let text = format!("a cluster can have at most {DEVICES_MAX} audit devices");
        return Err(Refusal::Invalid(text));
    }
    if settings.devices.iter().any(|device| device.path == path) {
        return Err(Refusal::field("path", "is already in use: path already in use"));
    }
    let required = options.iter().find(|(name, _)| name == "required");
    let required = match required.map(|(_, value)| value.as_str()) {
        None | Some("true") => true,
        Some("false") => false,
        Some(_) => {
            return Err(Refusal::field("options", "`required` must be true or false"));
        }
    };
    // From the first key, so that a device that is enabled again after a rotation continues its log.
    let derive = |key: AuditKey<'_>| Hasher::new(key, "").text(&format!("{kind}/{path}"));
    let first = ctx.txn.with_retired_audit_keys(derive)?.into_iter().next();
    let id = first.unwrap_or_else(|| derive(ctx.txn.audit_key()));
    let id: String = id.chars().rev().take(16).collect();
    let mut entry = Entry {
        path,
        kind: kind.to_owned(),
        description: description.to_owned(),
        options: options.to_vec(),
        accessor: format!("{kind}_{id}"),
        required,
    };
    holdfast_keys::check_ca_pem(entry.option("ca_cert").unwrap_or_default())
        .map_err(|why| Refusal::field("options", &format!("`ca_cert`: {why}")))?;
    entry.resolve_stream(ctx.txn)?;
    let target = entry.target()?;
    entry.check_format(ctx.txn)?;
    let same = |device: &Entry| device.target().is_ok_and(|known| known == target);
    if settings.devices.iter().any(same) {
        return Err(Refusal::field("options", "another device already writes there"));
    }
    let mut inert = InertFields::default();
    inert.update(&[LOCAL], &call.fields);
    ctx.txn.store(&inert_name(&entry.path), &InertSettings(inert))?;
    settings.devices.push(entry);
    settings.store(ctx.txn)?;
    Ok(Reply::none())
}

/// Succeeds if the device does not exist, so that clients can repeat the call.
fn disable(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut settings = settings(ctx)?;
    let path = path(call)?;
    let count = settings.devices.len();
    settings.devices.retain(|device| device.path != path);
    if settings.devices.len() != count {
        ctx.txn.delete(&inert_name(&path))?;
        settings.store(ctx.txn)?;
    }
    Ok(Reply::none())
}

fn hash(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let settings = settings(ctx)?;
    let path = path(call)?;
    let device =
        settings.devices.iter().find(|device| device.path == path).ok_or_else(|| {
            Refusal::field("path", "is not an audit device: unknown audit backend")
        })?;
    let hasher = Hasher::new(ctx.txn.audit_key(), &device.accessor);
    let input = call.fields.text("input").unwrap_or_default();
    let mut shown = json!({ "hash": hasher.text(input) });
    let retired =
        ctx.txn.with_retired_audit_keys(|key| Hasher::new(key, &device.accessor).text(input))?;
    if !retired.is_empty() {
        shown["retired_hashes"] = retired.into();
    }
    Ok(Reply::doubled(shown))
}

fn list_checkpoints(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    settings(ctx)?;
    let shown: Vec<Json> = checkpoints::newest(ctx.txn)?
        .into_iter()
        .map(|known| {
            json!({
                "device": known.device,
                "node": known.node,
                "seq": known.seq,
                "hash": known.hash,
                "key": known.key,
                "time": rfc3339(Date::from_unix_ms(known.time_ms)),
                "time_ms": known.time_ms,
            })
        })
        .collect();
    Ok(Reply::json(json!({ "checkpoints": shown })))
}

fn shown_headers<'a>(headers: impl Iterator<Item = (&'a str, bool)>) -> Object {
    headers.map(|(name, hash)| (name.to_owned(), json!({ "hmac": hash }))).collect()
}

fn list_headers(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let settings = settings(ctx)?;
    let headers = shown_headers(audited(&settings.headers));
    Ok(Reply::doubled(json!({ "headers": headers })))
}

fn show_header(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let settings = settings(ctx)?;
    // Terraform looks for the name as it sent it.
    let (given, name) = (call.written_name("header"), call.param("header"));
    let Some((_, hash)) = audited(&settings.headers).find(|(known, _)| *known == name) else {
        // Terraform compares the whole text.
        let text = "Could not find header in config";
        return Err(Refusal::Invalid(text.to_owned()));
    };
    let shown = [(given, hash), (name, hash)].into_iter();
    Ok(Reply::doubled(Json::Object(shown_headers(shown))))
}

fn add_header(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut settings = settings(ctx)?;
    let name = call.param("header").to_owned();
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if name.len() > PATH_BYTES_MAX || !name.bytes().all(is_valid) {
        return Err(Refusal::field("header", "is not the name of a header"));
    }
    settings.headers.retain(|(known, _)| *known != name);
    if settings.headers.len() >= HEADERS_MAX {
        let text = format!("audit records can contain at most {HEADERS_MAX} headers");
        return Err(Refusal::Invalid(text));
    }
    let hash = call.fields.boolean("hmac").unwrap_or_default();
    settings.headers.push((name, hash));
    settings.store(ctx.txn)?;
    Ok(Reply::none())
}

fn remove_header(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut settings = settings(ctx)?;
    let name = call.param("header");
    settings.headers.retain(|(known, _)| known != name);
    settings.store(ctx.txn)?;
    Ok(Reply::none())
}
