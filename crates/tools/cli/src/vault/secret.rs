//! The response envelope as Vault's CLI prints it: as a table, as JSON, or one field of it.

use super::text::{self, banner, cell, duration, quoted_list, row, shaped, sorted};
use crate::failure::Failure;
use crate::output::Output;
use holdfast_client::Response;
use serde_json::{Value as Json, json};

/// The envelope with the members that Vault's Go client knows. Another body becomes its `data`.
pub(crate) fn envelope(response: &Response) -> Json {
    let mut body = response.body.clone().unwrap_or_default();
    let known = ["request_id", "data", "auth", "wrap_info", "warnings"];
    if known.iter().all(|name| body.get(name).is_none()) {
        body = json!({ "data": body });
    }
    let defaults = json!({
        "request_id": "", "lease_id": "", "lease_duration": 0, "renewable": false, "data": null,
        "warnings": null,
    });
    let mut envelope = shaped(&body, defaults);
    envelope["data"].sort_all_objects();
    if body["auth"].is_object() {
        let defaults = json!({
            "client_token": "", "accessor": "", "policies": null, "token_policies": null,
            "identity_policies": null, "metadata": null, "orphan": false, "entity_id": "",
            "lease_duration": 0, "renewable": false, "mfa_requirement": null,
        });
        envelope["auth"] = shaped(&sorted(&body["auth"]), defaults);
    }
    if body["wrap_info"].is_object() {
        let defaults = json!({
            "token": "", "accessor": "", "ttl": 0, "creation_time": "", "creation_path": "",
            "wrapped_accessor": "",
        });
        envelope["wrap_info"] = shaped(&body["wrap_info"], defaults);
    }
    if !cell(&body["mount_type"]).is_empty() {
        envelope["mount_type"] = body["mount_type"].clone();
    }
    envelope
}

/// The value for one of the names that Vault's tables give to parts of the envelope.
pub(crate) fn special_field<'a>(body: &'a Json, name: &str) -> Option<&'a Json> {
    let value = match name {
        "token" => &body["auth"]["client_token"],
        "token_accessor" => &body["auth"]["accessor"],
        "token_duration" => &body["auth"]["lease_duration"],
        "token_renewable" => &body["auth"]["renewable"],
        "token_policies" | "identity_policies" | "policies" => &body["auth"][name],
        "wrapping_token" => &body["wrap_info"]["token"],
        "wrapping_accessor" => &body["wrap_info"]["accessor"],
        "wrapping_token_ttl" => &body["wrap_info"]["ttl"],
        "wrapping_token_creation_time" => &body["wrap_info"]["creation_time"],
        "wrapping_token_creation_path" => &body["wrap_info"]["creation_path"],
        "wrapped_accessor" => &body["wrap_info"][name],
        "lease_id" | "lease_duration" | "renewable" | "request_id" => &body[name],
        "refresh_interval" => &body["lease_duration"],
        "lease_renewable" => &body["renewable"],
        "data" => body["data"].get("data").unwrap_or(&body["data"]),
        _ => return None,
    };
    Some(value).filter(|value| !value.is_null())
}

/// Prints a response, or only one field of it.
pub(crate) fn print(out: Output, response: &Response, only: Option<&str>) -> Result<(), Failure> {
    let envelope = envelope(response);
    if let Some(name) = only {
        let value = special_field(&envelope, name).unwrap_or(&envelope["data"][name]);
        return print_field(out, name, value);
    }
    if out.is_json() {
        return out.json(&envelope);
    }
    let mut rows = lease_rows(&envelope);
    rows.extend(auth_rows(&envelope["auth"]));
    rows.extend(wrapping_rows(&envelope["wrap_info"]));
    rows.extend(text::rows(&envelope["data"]));
    print_rows(out, &rows)
}

/// Prints the value of a field.
pub(crate) fn print_field(out: Output, name: &str, value: &Json) -> Result<(), Failure> {
    match value {
        Json::Null => Err(Failure::local(format!("Field {name:?} not present in secret"))),
        _ if out.is_yaml() => out.json(value),
        _ if out.is_json() => out.value(&text::json(&sorted(value))),
        _ => out.value(&text::value(value)),
    }
}

/// Prints a table with the columns Key and Value, unless it has no rows.
pub(crate) fn print_rows(out: Output, rows: &[Vec<String>]) -> Result<(), Failure> {
    if rows.is_empty() {
        return Ok(());
    }
    out.table(&["Key", "Value"], rows)
}

/// Prints the API path of a KV secret below a title.
pub(crate) fn print_path(out: Output, title: &str, path: &str) -> Result<(), Failure> {
    out.line(&format!("{}\n{path}\n", banner(title, path.len())))
}

/// Prints an object below a title that spans the headings of its table.
pub(crate) fn print_section(out: Output, title: &str, object: &Json) -> Result<(), Failure> {
    let rows = text::rows(object);
    let keys = rows.iter().map(|row| row[0].len()).max().unwrap_or(0);
    out.line(&banner(title, keys + "    Value".len()))?;
    print_rows(out, &rows)
}

fn lease_rows(envelope: &Json) -> Vec<Vec<String>> {
    let time = duration(&envelope["lease_duration"]);
    match cell(&envelope["lease_id"]) {
        _ if envelope["lease_duration"] == 0 => Vec::new(),
        id if id.is_empty() => vec![row("refresh_interval", time)],
        id => vec![
            row("lease_id", id),
            row("lease_duration", time),
            row("lease_renewable", cell(&envelope["renewable"])),
        ],
    }
}

fn auth_rows(auth: &Json) -> Vec<Vec<String>> {
    if auth.is_null() {
        return Vec::new();
    }
    if auth["mfa_requirement"].is_object() {
        return mfa_rows(&auth["mfa_requirement"]);
    }
    let time = match &auth["lease_duration"] {
        seconds if seconds == 0 => "∞".to_owned(),
        seconds => duration(seconds),
    };
    let mut rows = vec![
        row("token", cell(&auth["client_token"])),
        row("token_accessor", cell(&auth["accessor"])),
        row("token_duration", time),
        row("token_renewable", cell(&auth["renewable"])),
    ];
    let policies = ["token_policies", "identity_policies", "policies"];
    rows.extend(policies.map(|name| row(name, quoted_list(&auth[name]))));
    let metadata = auth["metadata"].as_object().into_iter().flatten();
    rows.extend(metadata.map(|(key, value)| row(&format!("token_meta_{key}"), cell(value))));
    rows
}

fn mfa_rows(required: &Json) -> Vec<Vec<String>> {
    let mut rows = vec![row("mfa_request_id", cell(&required["mfa_request_id"]))];
    for (name, constraint) in required["mfa_constraints"].as_object().into_iter().flatten() {
        for method in constraint["any"].as_array().into_iter().flatten() {
            let prefix = format!("mfa_constraint_{name}_{}", cell(&method["type"]));
            let part = |part| row(&format!("{prefix}_{part}"), cell(&method[part]));
            rows.extend(["id", "uses_passcode"].map(part));
        }
    }
    rows
}

fn wrapping_rows(info: &Json) -> Vec<Vec<String>> {
    if info.is_null() {
        return Vec::new();
    }
    let created = cell(&info["creation_time"]).replace('T', " ");
    let mut rows = vec![
        row("wrapping_token:", cell(&info["token"])),
        row("wrapping_accessor:", cell(&info["accessor"])),
        row("wrapping_token_ttl:", duration(&info["ttl"])),
        row("wrapping_token_creation_time:", created.replace('Z', " +0000 UTC")),
        row("wrapping_token_creation_path:", cell(&info["creation_path"])),
    ];
    if info["wrapped_accessor"] != "" {
        rows.push(row("wrapped_accessor:", cell(&info["wrapped_accessor"])));
    }
    rows
}
