//! Auth methods: their configurations, roles, users and credentials.
//!
//! Nearly everything goes through the import `record`. Its key is the record's path in the API, and its description has
//! the body of a write to that path. It replaces the record, so a field that is left out gets the route's default.

mod approle;
mod cert;
mod clouds;
mod issuer;
mod people;
mod services;
mod settings;

pub(crate) use issuer::issuer;

use crate::Error;
use crate::item::Out;
use crate::record::{Record, is_zero};
use crate::source::Mount;
use serde_json::{Value as Json, json};

/// The types that [`convert`] knows.
pub(crate) const KINDS: &[&str] = &[
    "approle",
    "aws",
    "azure",
    "cert",
    "gcp",
    "github",
    "jwt",
    "kubernetes",
    "ldap",
    "oidc",
    "userpass",
];

const RECORD: &str = "record";
const CONFIGURATIONS: &str = "auth configurations";
const ROLES: &str = "auth roles";

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    match mount.kind.as_str() {
        "approle" => approle::convert(mount, out),
        "aws" => clouds::aws(mount, out),
        "azure" => clouds::azure(mount, out),
        "cert" => cert::convert(mount, out),
        "gcp" => clouds::gcp(mount, out),
        "github" => people::github(mount, out),
        "jwt" | "oidc" => services::jwt(mount, out),
        "kubernetes" => services::kubernetes(mount, out),
        "ldap" => people::ldap(mount, out),
        "userpass" => people::userpass(mount, out),
        _ => Err(refused("Holdfast has no such auth method")),
    }
}

fn refused(why: &str) -> Error {
    Error::Record(why.to_owned())
}

/// Imports the records below `stored` under the keys below `path`. `describe` gets the key.
fn each(
    mount: &Mount<'_>,
    out: &mut Out<'_>,
    label: &'static str,
    (stored, path): (&str, &str),
    describe: impl Fn(&str, Record, &mut Out<'_>) -> Result<Json, Error>,
) -> Result<(), Error> {
    for name in mount.view.names(stored) {
        let key = format!("{path}{name}");
        let convert = |out: &mut Out<'_>| {
            let record = mount.view.record(&format!("{stored}{name}"))?;
            let description = describe(&key, record.unwrap_or_default(), out)?;
            out.import(label, RECORD, &key, description)
        };
        // These methods also admit users without a record, whose policies may deny something.
        match mount.kind.as_str() {
            "ldap" | "github" => out.attempt_restriction(&key, convert)?,
            _ => out.attempt(&key, convert)?,
        }
    }
    Ok(())
}

/// Imports the record `config`, if there is one.
fn config(
    mount: &Mount<'_>,
    out: &mut Out<'_>,
    fields: impl FnOnce(Record, &mut Out<'_>) -> Result<Json, Error>,
) -> Result<Needs, Error> {
    let mut needs = Needs::default();
    needs.attempt("config", out, |out| {
        let Some(record) = mount.view.record("config")? else {
            return Ok(Vec::new());
        };
        let description = json!({ "fields": fields(record, out)? });
        import_config(out, description)
    })?;
    Ok(needs)
}

fn import_config(out: &mut Out<'_>, description: Json) -> Result<Vec<String>, Error> {
    out.import(CONFIGURATIONS, RECORD, "config", description)?;
    Ok(vec!["config".to_owned()])
}

/// Ends a record that grants access, with the last of its fields.
fn finished(mut record: Record, mut fields: Json, names: &[&str]) -> Result<Json, Error> {
    record.copy(&mut fields, names)?;
    record.finish()?;
    Ok(fields)
}

/// Reports settings of a configuration that Holdfast lacks, and that restrict no login.
fn leave_out(record: &mut Record, out: &mut Out<'_>, names: &[&str], why: &str) {
    for name in names {
        if !is_zero(&record.take(name)) {
            out.omit(&format!("config: field {name}"), why);
        }
    }
}

/// Takes the schedule on which Vault Enterprise rotates a method's own credentials.
fn rotation(record: &mut Record, fields: &mut Json, out: &mut Out<'_>) -> Result<(), Error> {
    let names = ["rotation_period", "rotation_schedule", "rotation_window", "rotation_policy"];
    let why = "Holdfast does not rotate the credentials of auth methods on a schedule; call rotate-root regularly";
    leave_out(record, out, &names, why);
    record.copy(fields, &["disable_automated_rotation"])
}

/// What the roles of a mount depend on, in methods that also admit clients without a configuration.
#[derive(Default)]
struct Needs {
    /// The server checks that these records have arrived.
    keys: Vec<String>,
    /// One that stays behind.
    missing: Option<String>,
}

impl Needs {
    /// [`Out::attempt`] for a conversion that returns the keys that it has imported.
    fn attempt(
        &mut self,
        what: &str,
        out: &mut Out<'_>,
        convert: impl FnOnce(&mut Out<'_>) -> Result<Vec<String>, Error>,
    ) -> Result<(), Error> {
        out.attempt(what, |out| {
            let keys = convert(out).inspect_err(|_| self.missing = Some(what.to_owned()))?;
            self.keys.extend(keys);
            Ok(())
        })
    }

    /// The description of a role.
    fn role(&self, fields: &Json) -> Result<Json, Error> {
        match &self.missing {
            Some(what) => Err(Error::Record(format!(
                "it would admit other clients without {what}, which stays behind"
            ))),
            None => Ok(json!({ "fields": fields, "needs": self.keys })),
        }
    }
}
