//! What an auth method needs to renew a token that Vault has issued.

use super::refused;
use crate::record::Record;
use crate::source::Mount;
use crate::{Error, plugins};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// The `alias`, `policies`, `role` and `proof` of a token, from the `auth` object of its lease. If Vault has not kept what
/// a renewal needs, the token is valid until it expires, and its renewal fails. `login` is the path and the date of its login.
pub(crate) fn issuer(mount: &Mount<'_>, auth: &Json, login: (&str, u64)) -> Result<Json, Error> {
    let meta = |name: &str| text(&auth["metadata"][name]);
    // Earlier versions have some of these in the metadata.
    let internal = |name: &str| auth["internal_data"][name].as_str().unwrap_or(meta(name));
    let mut alias = text(&auth["alias"]["name"]).to_owned();
    let (role, proof) = match mount.kind.as_str() {
        _ if mount.is_plugin => ("", plugins::proof(mount, auth, policies(auth), login)?),
        "approle" => {
            // Vault finds the role by its name, and Holdfast by its current ID.
            let role = internal("role_name");
            if let Some(mut record) = role_record(mount, role)? {
                alias = record.text("role_id")?;
            }
            (role, String::new())
        }
        "userpass" => {
            alias = meta("username").to_lowercase();
            ("", String::new())
        }
        "cert" => {
            let ids = ["serial_number", "subject_key_id", "authority_key_id"];
            (meta("cert_name"), ids.map(meta).join(" "))
        }
        // OpenBao's CEL roles do not move, and another role may have the same name.
        "jwt" | "oidc" if internal("role_type") == "cel" => ("", String::new()),
        "jwt" | "oidc" | "kubernetes" | "azure" => (internal("role"), String::new()),
        "ldap" => ("", meta("username").to_owned()),
        "github" => {
            let mut config = mount.view.record("config")?.unwrap_or_default();
            let url = config.text("base_url")?;
            let slash = if url.is_empty() { "" } else { "/" };
            let (token, url) = (internal("token"), url.trim_end_matches('/'));
            ("", format!("{} {url}{slash}", token.trim()))
        }
        "aws" => {
            let role = internal("role_name");
            let client = internal("client_arn");
            let arn = if client.contains(":user/") { client } else { internal("canonical_arn") };
            (role, aws_principal(mount, role, arn)?)
        }
        "gcp" => (meta("role"), gcp_proof(&auth["metadata"]).to_string()),
        _ => return Err(refused("Holdfast has no such auth method")),
    };
    Ok(json!({
        "alias": alias,
        "policies": policies(auth),
        "role": role.to_lowercase(),
        "proof": proof,
    }))
}

fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}

fn role_record(mount: &Mount<'_>, name: &str) -> Result<Option<Record>, Error> {
    mount.view.record(&format!("role/{}", name.to_lowercase()))
}

/// The policies that the method has granted: `default` only if it has named that, and none of the identity.
fn policies(auth: &Json) -> BTreeSet<String> {
    let names = |field: &str| -> BTreeSet<String> {
        let names = auth[field].as_array().into_iter().flatten();
        names.map(|name| text(name).trim().to_lowercase()).collect()
    };
    let (mut granted, of_token) = (names("policies"), names("token_policies"));
    if !of_token.is_empty() {
        granted.retain(|name| name.is_empty() || of_token.contains(name));
    }
    granted
}

/// Holdfast compares the ARN of a user with its path, which Vault's canonical form lacks. The role's binding has it.
fn aws_principal(mount: &Mount<'_>, role: &str, arn: &str) -> Result<String, Error> {
    let Some((account, user)) = arn.split_once(":user/") else {
        return Ok(arn.to_owned());
    };
    let mut record = role_record(mount, role)?.unwrap_or_default();
    let bound: Vec<String> = record.get("bound_iam_principal_arn_list")?;
    let (start, end) = (format!("{account}:user/"), format!("/{user}"));
    let found = bound.into_iter().find(|one| one.starts_with(&start) && one.ends_with(&end));
    Ok(found.unwrap_or_else(|| arn.to_owned()))
}

fn gcp_proof(metadata: &Json) -> Json {
    let number = |name: &str| text(&metadata[name]).parse::<u64>().unwrap_or(0);
    let machine = metadata.get("instance_name").map(|name| {
        json!({
            "project_id": text(&metadata["project_id"]),
            "project_number": number("project_number"),
            "zone": text(&metadata["zone"]),
            "instance_id": text(&metadata["instance_id"]),
            "instance_name": text(name),
            "instance_creation_timestamp": number("instance_creation_timestamp"),
        })
    });
    json!({
        "subject": text(&metadata["service_account_id"]),
        "is_identity_token": machine.is_some(),
        "machine": machine,
    })
}
