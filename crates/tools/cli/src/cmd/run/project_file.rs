//! `.holdfast.toml`: the secrets of a project.
//!
//! The file comes from a cloned repository, so it is untrusted. It names only KV secrets and variables: no server, no
//! credential, no command, and no exception from the checks of variables.

use crate::cmd::kv::Location;
use crate::cmd::whoami::own_entity;
use crate::failure::{Failure, cannot};
use crate::input;
use crate::output::{one_line, print_stderr};
use crate::session::Session;
use holdfast_agent::{SecretSource, Variable};
use holdfast_types::CanonPath;
use std::ops::Range;
use std::path::{Path, PathBuf};
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

pub(super) const NAME: &str = ".holdfast.toml";
/// Maximum number of secrets and variables in a project file.
const ENTRIES_MAX: usize = 1_000;
const ENTRY: &str = r#"a secret is a path in quotes, or { path = "...", optional = true }"#;

/// The place of a fault in the file, and its cause.
type Fault = (Range<usize>, String);
type Value<'a> = Spanned<DeValue<'a>>;

/// A secret, or one key of it.
struct Entry {
    line: usize,
    /// It can have `{env}` and `{user}`.
    path: String,
    is_optional: bool,
    /// The name of the variable, and the key.
    variable: Option<(String, String)>,
}

#[derive(Default)]
pub(super) struct ProjectFile {
    name: String,
    environment: Option<String>,
    /// In the order of the file.
    entries: Vec<Entry>,
}

/// The nearest file in the current directory or above it, within the repository.
pub(super) fn find() -> Result<Option<PathBuf>, Failure> {
    let current = std::env::current_dir().map_err(cannot("find", Path::new(".")))?;
    for directory in current.ancestors() {
        if directory.join(NAME).symlink_metadata().is_ok() {
            return Ok(Some(directory.join(NAME)));
        }
        if directory.join(".git").exists() {
            break;
        }
    }
    Ok(None)
}

fn line_at(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

fn is_environment(name: &str) -> bool {
    let is_allowed = |c: char| c.is_alphanumeric() || "-_.".contains(c);
    name.starts_with(char::is_alphanumeric) && name.chars().all(is_allowed)
}

fn string<'a>(value: &'a Value<'_>, expected: &str) -> Result<&'a str, Fault> {
    value.get_ref().as_str().ok_or_else(|| (value.span(), expected.to_owned()))
}

fn unknown(key: &Spanned<DeString<'_>>, known: &str) -> Fault {
    (key.span(), format!("unknown key {:?}; there are only {known}", key.get_ref()))
}

fn check_path(path: &str) -> Result<(), String> {
    let filled = path.replace("{env}", "e").replace("{user}", "u");
    if filled.contains(['{', '}', '?', '#', '\\']) {
        return Err("a path cannot have ? # \\ or braces, except in {env} and {user}".to_owned());
    }
    let parsed = CanonPath::parse(&filled).map_err(|why| why.to_string())?;
    if parsed.is_directory() || !filled.contains('/') || filled.trim() != filled {
        return Err(
            "a path is a mount and a secret, such as secret/shop/dev, without spaces around it"
                .to_owned(),
        );
    }
    Ok(())
}

impl ProjectFile {
    pub(super) fn read(file: &Path) -> Result<Self, Failure> {
        // A link to a device or a pipe would never end.
        if !file.metadata().map_err(cannot("read", file))?.is_file() {
            return Err(Failure::local(one_line(&format!(
                "{} is not a regular file",
                file.display()
            ))));
        }
        let (name, text) = (file.display().to_string(), input::file_text(file)?);
        let project = Self::parse(&text).map_err(|(place, why)| {
            Failure::local(one_line(&format!(
                "{name}, line {}: {why}",
                line_at(&text, place.start)
            )))
        })?;
        Ok(Self { name, ..project })
    }

    fn parse(text: &str) -> Result<Self, Fault> {
        // Not the parser's own report, which quotes the line. The file can be a link to one with secrets.
        let table = DeTable::parse(text).map_err(|why| {
            let place = why.span().unwrap_or(0..0);
            let line = text.lines().nth(line_at(text, place.start) - 1).unwrap_or_default();
            let is_pasted = line.contains(['\u{a0}', '“', '”']);
            let hint =
                if is_pasted { "; the line has a no-break space or curly quotes" } else { "" };
            (place, format!("{}{hint}", why.message()))
        })?;
        let mut project = Self::default();
        for (key, value) in table.get_ref() {
            match (&**key.get_ref(), value.get_ref()) {
                ("environment", name) => {
                    let name = name.as_str().filter(|name| is_environment(name));
                    let invalid =
                        (value.span(), r#"environment must be a name such as "dev""#.to_owned());
                    project.environment = Some(name.ok_or(invalid)?.to_owned());
                }
                ("secrets", DeValue::Array(secrets)) => {
                    secrets.iter().try_for_each(|secret| project.add_secret(text, secret))?;
                }
                ("secrets", _) => {
                    return Err((
                        key.span(),
                        r#"secrets must be a list, such as ["secret/shop/dev"]"#.to_owned(),
                    ));
                }
                ("variables", DeValue::Table(variables)) => {
                    variables
                        .iter()
                        .try_for_each(|(name, from)| project.add_variable(text, name, from))?;
                }
                ("variables", _) => {
                    return Err((
                        key.span(),
                        r#"variables must be a table of NAME = "PATH#KEY""#.to_owned(),
                    ));
                }
                _ => return Err(unknown(key, "environment, secrets and [variables]")),
            }
        }
        if project.entries.is_empty() {
            return Err((
                0..0,
                r#"the file names no secret; add secrets = ["secret/shop/dev"]"#.to_owned(),
            ));
        }
        Ok(project)
    }

    fn add_secret(&mut self, text: &str, secret: &Value<'_>) -> Result<(), Fault> {
        let (mut path, mut is_optional) = (secret, false);
        for (key, value) in secret.get_ref().as_table().into_iter().flatten() {
            match (&**key.get_ref(), value.get_ref().as_bool()) {
                ("path", _) => path = value,
                ("optional", Some(given)) => is_optional = given,
                ("optional", None) => {
                    return Err((value.span(), "optional must be true or false".to_owned()));
                }
                _ => return Err(unknown(key, "path and optional")),
            }
        }
        let line = line_at(text, path.span().start);
        self.add(
            path.span(),
            Entry { line, path: string(path, ENTRY)?.to_owned(), is_optional, variable: None },
        )
    }

    fn add_variable(
        &mut self,
        text: &str,
        name: &Spanned<DeString<'_>>,
        from: &Value<'_>,
    ) -> Result<(), Fault> {
        let form = r#"below [variables], each line is NAME = "PATH#KEY""#;
        let is_name = |name: &str| {
            name.starts_with(|c: char| !c.is_ascii_digit())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        if !is_name(name.get_ref()) {
            return Err((
                name.span(),
                "the name of a variable has only letters, digits and _, and no digit first"
                    .to_owned(),
            ));
        }
        let parts = string(from, form)?.split_once('#').filter(|(_, key)| !key.is_empty());
        let (path, key) = parts.ok_or_else(|| (from.span(), form.to_owned()))?;
        let (line, variable) =
            (line_at(text, name.span().start), Some((name.get_ref().to_string(), key.to_owned())));
        self.add(from.span(), Entry { line, path: path.to_owned(), is_optional: false, variable })
    }

    fn add(&mut self, place: Range<usize>, entry: Entry) -> Result<(), Fault> {
        if self.entries.len() == ENTRIES_MAX {
            return Err((
                place,
                format!("the file has more than {ENTRIES_MAX} secrets and variables"),
            ));
        }
        check_path(&entry.path).map_err(|why| (place, why))?;
        self.entries.push(entry);
        Ok(())
    }

    /// What the user approves.
    pub(super) fn summary(&self) -> Vec<String> {
        let line = |entry: &Entry| match &entry.variable {
            Some((name, key)) => format!("{}#{key} as {name}", entry.path),
            None => entry.path.clone(),
        };
        let default = self.environment.iter().map(|name| format!("{{env}} is {name} by default"));
        self.entries.iter().map(line).chain(default).collect()
    }

    /// Fills in the placeholders, and checks with the server that each path is in a KV engine.
    pub(super) async fn resolve(
        self,
        session: &Session,
        environment: Option<&str>,
    ) -> Result<(Vec<SecretSource>, Vec<Variable>), Failure> {
        let has = |placeholder| self.entries.iter().any(|entry| entry.path.contains(placeholder));
        if environment.is_some_and(|name| !is_environment(name) || !has("{env}")) {
            return Err(Failure::local(
                "--environment takes a name such as staging, and needs {env} in a path of the project file",
            ));
        }
        let environment = environment.or(self.environment.as_deref());
        let mut user = None;
        if has("{user}") {
            let own = session.get("auth/token/lookup-self").await?;
            let entity = own_entity(session, &own["data"]["entity_id"]).await;
            user = entity.and_then(|entity| Some(entity["name"].as_str()?.to_owned()));
        }
        let (mut secrets, mut variables) = (Vec::new(), Vec::new());
        for entry in &self.entries {
            let place = one_line(&format!("{}, line {}", self.name, entry.line));
            let found = entry.locate(session, environment, user.as_deref()).await;
            match (
                found.map_err(|failure| failure.map_text(|text| format!("{place}: {text}")))?,
                entry.variable.clone(),
            ) {
                (None, _) => print_stderr(&format!(
                    "warning: {place}: left out, because this token cannot read it"
                )),
                (Some(path), Some((name, key))) => {
                    variables.push(Variable { name, path, key, is_trusted: false })
                }
                (Some(path), None) => {
                    secrets.push(SecretSource { path, is_optional: entry.is_optional })
                }
            }
        }
        Ok((secrets, variables))
    }
}

impl Entry {
    /// The API path. `None` for an optional secret that the token cannot have.
    async fn locate(
        &self,
        session: &Session,
        environment: Option<&str>,
        user: Option<&str>,
    ) -> Result<Option<String>, Failure> {
        if self.path.contains("{env}") && environment.is_none() {
            return Err(Failure::local(
                r#"{env} needs --environment, or a line such as environment = "dev""#,
            ));
        }
        if self.path.contains("{user}") && user.is_none_or(|name| name.contains(['/', '?'])) {
            let text = "{user} needs a token with an entity that it may read; log in as a person";
            return if self.is_optional { Ok(None) } else { Err(Failure::local(text)) };
        }
        let path = self
            .path
            .replace("{env}", environment.unwrap_or_default())
            .replace("{user}", user.unwrap_or_default());
        match Location::find(session, &path).await {
            Err(failure) if self.is_optional && failure.status == Some(403) => Ok(None),
            found => {
                let location = found?;
                location.refuse_api_path()?;
                Ok(Some(location.route("data")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_keep_the_order_of_the_list() {
        let text = r#"
            secrets = ["secret/z", "secret/a/{env}", { path = "secret/p/{user}", optional = true }]
            environment = "dev"
            [variables]
            PW = "secret/db#a#b""#;
        let project = ProjectFile::parse(text).unwrap();
        let expected = [
            "secret/z",
            "secret/a/{env}",
            "secret/p/{user}",
            "secret/db#a#b as PW",
            "{env} is dev by default",
        ];
        assert_eq!(project.summary(), expected);
        assert_eq!(
            project.entries.iter().map(|it| it.is_optional).collect::<Vec<_>>(),
            [false, false, true, false]
        );
    }

    #[test]
    fn fault_has_its_line_and_cause() {
        for (line, cause) in [
            (r#"addr = "https://canary""#, "unknown key \"addr\""),
            (r#"allow_env = ["PATH"]"#, "unknown key"),
            (r#"secrets = "secret/a""#, "must be a list"),
            ("secrets = [secret/canary]", "quot"),
            ("secrets = [1]", "a path in quotes"),
            ("secrets = [{ optional = true }]", "a path in quotes"),
            (r#"secrets = [{ path = "secret/a", optional = "yes" }]"#, "true or false"),
            (r#"secrets = [{ path = "secret/a", command = "x" }]"#, "only path and optional"),
            (r#"secrets = ["secret/../sys/a"]"#, "relative"),
            ("environment\u{a0}= 'dev'", "no-break space"),
            (r#"secrets = ["secret/a?version=1"]"#, "cannot have"),
            (r#"secrets = ["secret/{home}"]"#, "cannot have"),
            (r#"secrets = ["secret/a/"]"#, "a mount and a secret"),
            (r#"environment = "../prod""#, "must be a name"),
            (r#"variables = { A = "canary" }"#, "PATH#KEY"),
            (r#"variables = { "A=B" = "secret/a#b" }"#, "only letters"),
        ] {
            let text = format!("# é\n\n{line}\n");
            let (place, why) = ProjectFile::parse(&text).err().unwrap();
            assert!(
                line_at(&text, place.start) == 3 && why.contains(cause) && !why.contains("canary"),
                "{line}: {why}"
            );
        }
        assert!(ProjectFile::parse("# nothing").is_err());
    }
}
