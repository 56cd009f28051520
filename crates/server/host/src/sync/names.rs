//! The names of copies.

use super::association::Association;
use super::destination::Destination;
use super::kinds::{self, Kind};
use holdfast_contract::{Refusal, SysContext, mounts, namespaces};
use holdfast_engines::support::template::{Budget, Facts, expand};

/// The letters that a system uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Case {
    Any,
    Lower,
    /// Lower case, and each part between dots starts and ends with a letter or digit.
    Dns,
    Upper,
}

/// Which names a system accepts. Others are adapted.
pub(super) struct Names {
    /// Allowed characters besides letters and digits.
    pub(super) also: &'static str,
    /// What replaces other characters.
    pub(super) other: char,
    pub(super) case: Case,
    /// Maximum length.
    pub(super) max: usize,
}

impl Names {
    fn adapt(&self, name: &str) -> Result<String, &'static str> {
        let letter = |c: char| {
            if c.is_ascii_alphanumeric() || self.also.contains(c) { c } else { self.other }
        };
        let name: String = name.trim().chars().map(letter).collect();
        let name = match self.case {
            Case::Any => name,
            Case::Dns => {
                let labels: Vec<&str> = name
                    .split('.')
                    .map(|label| label.trim_matches('-'))
                    .filter(|label| !label.is_empty())
                    .collect();
                labels.join(".").to_ascii_lowercase()
            }
            Case::Lower => name.to_ascii_lowercase(),
            Case::Upper => name.to_ascii_uppercase(),
        };
        if name.is_empty() || name.len() > self.max {
            return Err("gives a name that is empty or too long for the destination");
        }
        // A part of a URL.
        if name.chars().all(|c| c == '.') {
            return Err("gives a name that the destination does not accept");
        }
        Ok(name)
    }
}

/// What a template knows about a copy.
struct Source<'a> {
    destination: (&'a str, &'a str),
    namespace_path: &'a str,
    namespace_id: &'a str,
    mount_path: &'a str,
    mount_accessor: &'a str,
    secret_path: &'a str,
    /// `None` if the copy contains the whole secret.
    key: Option<&'a str>,
}

impl Source<'_> {
    fn expand(&self, template: &str) -> Result<String, &'static str> {
        let mut fields = vec![
            ("DestinationType", self.destination.0),
            ("DestinationName", self.destination.1),
            ("NamespacePath", self.namespace_path),
            ("NamespaceBaseName", base_name(self.namespace_path)),
            ("NamespaceID", self.namespace_id),
            ("MountPath", self.mount_path),
            ("MountBaseName", base_name(self.mount_path)),
            ("MountAccessor", self.mount_accessor),
            ("SecretPath", self.secret_path),
            ("SecretBaseName", base_name(self.secret_path)),
        ];
        fields.extend(self.key.map(|key| ("SecretKey", key)));
        let facts = Facts {
            display_name: "",
            role_name: "",
            now_ms: 0,
            // A name must not depend on chance.
            fill: &|bytes| bytes.fill(0),
        };
        expand(template, &facts, &fields, &str::to_owned, &Budget::new())
    }
}

fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

fn invalid(why: &str) -> Refusal {
    Refusal::field("secret_name_template", why)
}

/// Evaluates a template for examples, so that a wrong one is refused when it is written.
pub(super) fn check(kind: &Kind, template: &str, by_key: bool) -> Result<(), Refusal> {
    let example = |text, by_key: bool| Source {
        destination: (kind.name, text),
        namespace_path: text,
        namespace_id: text,
        mount_path: text,
        mount_accessor: text,
        secret_path: text,
        key: by_key.then_some(text),
    };
    // Contains the characters that a `replace` is likely to multiply.
    let varied = "abcdefghijklmnopqrstuvwxyz/ABCDEFGHIJKLMNOPQRSTUVWXYZ_0123456789-.";
    example(varied, true).expand(template).map_err(invalid)?;
    let shortest = example("x", true).expand(template).map_err(invalid)?;
    if example("x", by_key).expand(template).is_err() {
        return Err(invalid("can use .SecretKey only with granularity \"secret-key\""));
    }
    kind.names.adapt(&shortest).map(drop).map_err(invalid)
}

/// The name of the copy of a secret, or of one of its keys.
pub(super) fn of_copy(
    ctx: &mut SysContext<'_>,
    association: &Association,
    destination: &Destination,
    key: &str,
) -> Result<String, Refusal> {
    let (mount, _) =
        mounts::by_id(ctx.txn, ctx.namespace, association.mount)?.ok_or(Refusal::NotFound)?;
    let namespace = namespaces::by_id(ctx.txn, ctx.namespace)?.ok_or(Refusal::NotFound)?;
    let source = Source {
        destination: (&association.kind, &association.destination),
        namespace_path: namespace.path.trim_end_matches('/'),
        namespace_id: &ctx.namespace.to_string(),
        mount_path: mount.path.trim_end_matches('/'),
        mount_accessor: &mount.accessor,
        secret_path: &association.path,
        key: association.by_key.then_some(key),
    };
    let name = source.expand(destination.template()?).map_err(invalid)?;
    let kind = kinds::find(&association.kind)?;
    kind.names.adapt(&name).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_adapted_to_the_system() {
        for (kind, name, expected) in [
            ("aws-sm", "a/b c", Some("a/b_c")),
            ("azure-kv", "a/b_c", Some("a-b-c")),
            ("gh", "app/db password", Some("APP_DB_PASSWORD")),
            ("k8s", "App/db_1", Some("app-db-1")),
            ("k8s", "..", None),
            ("k8s", "app/y_", Some("app-y")),
            ("k8s", "_a/.env..b", Some("a.env.b")),
            ("azure-kv", &"x".repeat(128), None),
            ("gcp-sm", " ", None),
        ] {
            let adapted = kinds::find(kind).ok().unwrap().names.adapt(name);
            assert_eq!(adapted.ok().as_deref(), expected, "{kind} {name}");
        }
    }
}
