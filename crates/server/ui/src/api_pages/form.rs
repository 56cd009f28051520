//! A form for declared fields, and the request and the command that it stands for.

use super::routes::{Field, Kind};
use super::values::{parsed, shown};
use crate::api::Failure;
use crate::browser::{Browser, Form};
use crate::kit::{Command, Editor, Input, edited, is_secret_name, json_object, with_line_feeds};
use crate::text::{members_of, plain};
use serde_json::{Map, Value as Json};

/// The input for members of a payload. No field has this name.
const PAYLOAD: &str = "other-fields";
/// What reads return in place of a password in a connection string.
const MASK: &str = "xxxxx";
/// Words in the names of texts that can have several lines.
const LONG_WORDS: [&str; 12] = [
    "authorities",
    "bindings",
    "ca",
    "cert",
    "certificate",
    "chain",
    "crl",
    "csr",
    "document",
    "input",
    "pem",
    "template",
];

/// The fields of a form.
pub(crate) struct Fields<'a> {
    pub(crate) all: Vec<&'a Field>,
    /// What is stored, if the form edits it; else null.
    pub(crate) current: &'a Json,
    /// Whether untouched values are sent back. Some routes reset what a write leaves out.
    pub(crate) echoes: bool,
    pub(crate) payload: bool,
}

impl<'a> Fields<'a> {
    pub(crate) fn new(all: impl IntoIterator<Item = &'a Field>, current: &'a Json) -> Self {
        Self { all: all.into_iter().collect(), current, echoes: true, payload: false }
    }

    /// The stored value. Some responses group fields, as in `connection_details`.
    fn stored(&self, field: &Field) -> &'a Json {
        static NONE: Json = Json::Null;
        let current: &'a Json = self.current;
        let is_group = |name: &str| !self.all.iter().any(|field| field.name == name);
        let groups = members_of(current).filter(|(name, _)| is_group(name.as_str()));
        let nested = groups.filter_map(|(_, group)| group.get(&field.name));
        let names = std::iter::once(&field.name).chain(&field.older);
        names.filter_map(|name| current.get(name)).chain(nested).next().unwrap_or(&NONE)
    }

    /// Whether an edit would remove a secret that the user does not enter again.
    fn would_lose(&self, field: &Field) -> bool {
        let stored = self.stored(field);
        let is_unset = self.current[format!("{}_set", field.name)] == false
            || (!stored.is_null() && plain(stored).is_empty());
        field.resent && !self.current.is_null() && !is_unset
    }

    /// Whether the server returns a secret that the form shows only on request.
    pub(super) fn has_hidden(&self) -> bool {
        let is_hidden = |field: &&Field| field.secret && !plain(self.stored(field)).is_empty();
        self.all.iter().any(is_hidden)
    }

    /// Adds the inputs to a form. `reveals` is only for the answer to a POST.
    pub(crate) fn add_to<'b>(&self, mut editor: Editor<'b>, reveals: bool) -> Editor<'b> {
        let edits = !self.current.is_null();
        for field in self.all.iter().filter(|field| !field.inert) {
            let mut text = shown(field, self.stored(field));
            if edits {
                editor = editor.tracks(&field.name, &text);
            }
            if field.secret && !reveals {
                text.clear();
            }
            let mut input = input(field, &text);
            let is_lost = self.would_lose(field);
            if field.required && !(edits && field.secret) {
                input = input.required();
            }
            if edits && field.secret && !is_lost {
                input = input.placeholder("unchanged");
            }
            editor =
                if field.common || is_lost { editor.input(input) } else { editor.folded(input) };
            if edits && field.secret && !field.required {
                let name = format!("remove.{}", field.name);
                let remove = Input::check(&name, &format!("Save without {}", field.name), false);
                editor = if is_lost { editor.input(remove) } else { editor.folded(remove) };
            }
        }
        if self.payload {
            let other = Input::area(PAYLOAD, "Other fields", 4).help("A JSON object.");
            editor = if self.all.is_empty() {
                editor.input(other.secret())
            } else {
                editor.folded(other.secret())
            };
        }
        editor
    }

    /// The members of the request for a form that was sent.
    pub(crate) fn body(&self, form: &Form) -> Result<Map<String, Json>, Failure> {
        let mut body = Map::new();
        if self.payload && !form.trimmed(PAYLOAD).is_empty() {
            body = json_object(form.get(PAYLOAD)).map_err(|why| Failure::field(PAYLOAD, &why))?;
        }
        for field in &self.all {
            let typed = with_line_feeds(form.get(&field.name));
            let value = match (field.inert, field.secret) {
                (true, _) => self.echo(field),
                (_, true) => self.secret(field, &typed, form)?,
                _ => self.public(field, &typed, form)?,
            };
            if value.is_some() && body.contains_key(&field.name) {
                return Err(Failure::field(&field.name, "is also among the other fields"));
            }
            body.extend(value.map(|value| (field.name.clone(), value)));
        }
        Ok(body)
    }

    /// Whether the user has changed nothing in an edit form.
    pub(super) fn is_untouched(&self, form: &Form) -> Result<bool, Failure> {
        let changes = Self { all: self.all.clone(), echoes: false, ..*self };
        Ok(changes.body(form)?.is_empty() && form.below("remove.").next().is_none())
    }

    /// The value for an untouched field. Never a secret: servers return those in part, such as a URL without its password.
    fn echo(&self, field: &Field) -> Option<Json> {
        let stored = self.stored(field);
        // As in Vault, some inert durations are returned in a unit that a write does not take.
        let is_idle = field.inert && (*stored == field.default || field.kind == Kind::Duration);
        (self.echoes && !field.secret && !is_idle && !stored.is_null()).then(|| stored.clone())
    }

    fn public(&self, field: &Field, typed: &str, form: &Form) -> Result<Option<Json>, Failure> {
        let stored = self.stored(field);
        if self.current.is_null() {
            return (!typed.is_empty()).then(|| parsed(field, typed, stored)).transpose();
        }
        match edited(form, &field.name, &shown(field, stored))? {
            Some(text) => parsed(field, &text, stored).map(Some),
            None => Ok(self.echo(field)),
        }
    }

    fn secret(&self, field: &Field, typed: &str, form: &Form) -> Result<Option<Json>, Failure> {
        let stored = self.stored(field);
        if form.has(&format!("remove.{}", field.name)) {
            if !typed.is_empty() {
                let text = "has a value, but the form also says to save without it";
                return Err(Failure::field(&field.name, text));
            }
            return (!field.resent).then(|| parsed(field, "", stored)).transpose();
        }
        if typed.is_empty() && self.would_lose(field) {
            let text = "is removed unless you enter it again; do so, or choose to save without it";
            return Err(Failure::field(&field.name, text));
        }
        if typed.is_empty() {
            return Ok(None);
        }
        if self.current.is_null() {
            return parsed(field, typed, stored).map(Some);
        }
        let now = shown(field, stored);
        match edited(form, &field.name, &now)? {
            Some(text) if text.contains(MASK) && now.contains(MASK) => {
                let text = format!("has {MASK} in place of the password; enter the password again");
                Err(Failure::field(&field.name, &text))
            }
            Some(text) => parsed(field, &text, stored).map(Some),
            None => Ok(field.resent.then(|| stored.clone())),
        }
    }

    /// What the command for a form shows: the request if the form was sent, and else what is known before.
    pub(crate) fn draft(&self, browser: &Browser<'_>, id: &str) -> Map<String, Json> {
        if browser.action() == id
            && let Ok(body) = self.body(&browser.form)
        {
            return body;
        }
        let member = |field: &&Field| {
            let is_needed = (field.required && self.echoes) || self.would_lose(field);
            let blank = is_needed.then(|| field.name.to_uppercase().into());
            Some((field.name.clone(), self.echo(field).or(blank)?))
        };
        self.all.iter().filter_map(member).collect()
    }

    /// The command for a request. It reads secrets from files. `verb` is `read`, `write` or `delete`.
    pub(crate) fn command(
        &self,
        namespace: &str,
        verb: &'static str,
        path: &str,
        body: &Map<String, Json>,
    ) -> Command {
        let mut command = Command::new(namespace, verb).path(path);
        if body.is_empty() && verb == "write" {
            return command.arg("-f");
        }
        let (mut piped, mut has_payload) = (Map::new(), false);
        for (name, value) in body {
            let field = self.all.iter().find(|field| field.name == *name);
            match (field, argument(value)) {
                (None, _) if self.payload => has_payload = true,
                (Some(field), _) if field.secret => command = command.secret(name),
                (_, Some(word)) => command = command.pair(name, &word),
                _ if verb == "write" => drop(piped.insert(name.clone(), value.clone())),
                _ => command = command.pair(name, &plain(value).replace('\n', ",")),
            }
        }
        if has_payload {
            command = command.arg("@other-fields.json");
        }
        if piped.is_empty() {
            return command;
        }
        command.piped(&Json::Object(piped).to_string())
    }
}

/// A value after `name=`, if the command would send exactly that.
fn argument(value: &Json) -> Option<String> {
    let text = plain(value);
    let is_special =
        text.starts_with(['@', '\\']) || text == "-" || text.contains(char::is_control);
    let is_single = !value.is_array() && !value.is_object();
    (is_single && !is_special && !text.is_empty()).then_some(text)
}

fn input(field: &Field, text: &str) -> Input {
    let name = field.name.as_str();
    let rows = u8::try_from(text.lines().count().clamp(2, 14)).unwrap_or(2);
    let is_password = field.secret
        && text.is_empty()
        && ["pass", "secret", "token", "otp"].iter().any(|word| name.contains(word));
    // A single line drops the line ends of what is pasted into it.
    let is_long = field.secret
        || text.contains('\n')
        || matches!(name, "policy" | "public_key")
        || name.split('_').any(|word| LONG_WORDS.contains(&word))
        || ["PEM", "JSON"].iter().any(|word| field.help.contains(word));
    let choices = [("", "default"), ("true", "true"), ("false", "false")];
    let area = Input::area(name, name, rows);
    let (input, format) = match field.kind {
        Kind::Text if !field.choices.is_empty() => {
            let unset = text.is_empty().then_some(("", "not set"));
            let named = field.choices.iter().map(|one| (one.as_str(), one.as_str()));
            let options: Vec<_> = unset.into_iter().chain(named).collect();
            (Input::choice(name, name, &options), "")
        }
        Kind::Text if is_password => (Input::text(name, name), ""),
        Kind::Text if is_long => (area, ""),
        Kind::Boolean if text.is_empty() => (Input::choice(name, name, &choices), ""),
        Kind::Boolean if matches!(text, "true" | "false") => {
            (Input::choice(name, name, &choices[1..]), "")
        }
        Kind::Text | Kind::Boolean | Kind::Integer => (Input::text(name, name), ""),
        Kind::Duration => (Input::text(name, name).placeholder("such as 90s, 15m or 24h"), ""),
        Kind::List => (area, " One on each line; commas do not separate them."),
        Kind::Statements => (area, " One entry, or a JSON array of several."),
        Kind::Map => (area, " KEY=VALUE on each line."),
        Kind::Object => (area, " A JSON object."),
        Kind::Any => (area, ""),
    };
    let help = format!("{}{format}", field.help.replace('`', ""));
    let input = input.value(text).help(&help);
    // Statements and URLs count as secret because they can contain a password. The user typed them in clear, and needs them
    // back after an error.
    if is_password || (field.secret && is_secret_name(name) && !name.ends_with("url")) {
        input.secret()
    } else {
        input
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use askama::Template;
    use serde_json::json;

    fn declared() -> Vec<Field> {
        let fields = json!([
            { "name": "host" }, { "name": "ttl", "kind": "duration" },
            { "name": "check_url", "secret": true }, { "name": "jwt", "secret": true, "resent": true },
        ]);
        serde_json::from_value(fields).unwrap()
    }

    /// Sends a form that was loaded with `host` a and `ttl` 1h.
    fn sent(current: &Json, typed: &str) -> Result<Json, String> {
        let stamps = crate::kit::Stamps::new("token", "page");
        let (host, ttl) = (stamps.of("host", "a"), stamps.of("ttl", "1h"));
        let url = stamps.of("check_url", "u:xxxxx@a");
        let form = Form::parse(
            format!("was.host={host}&was.ttl={ttl}&was.check_url={url}&{typed}").as_bytes(),
            stamps,
        )
        .unwrap();
        let declared = declared();
        let body = Fields::new(&declared, current).body(&form);
        body.map(Json::Object).map_err(|failure| failure.text())
    }

    #[test]
    fn edit_keeps_what_the_user_did_not_touch() {
        let current =
            json!({ "host": "b", "ttl": 3600, "check_url": "https://x", "jwt_set": false });
        let body = sent(&current, "host=a&ttl=2h&check_url=https://x");
        assert_eq!(body, Ok(json!({ "host": "b", "ttl": "2h" })));
        let conflict = sent(&current, "host=c&ttl=1h").unwrap_err();
        assert!(conflict.starts_with("host: was changed"), "{conflict}");
    }

    #[test]
    fn revealed_secret_is_saved_neither_stale_nor_masked() {
        let current = |url| json!({ "check_url": url, "jwt_set": false });
        assert_eq!(sent(&current("theirs"), "check_url=u:xxxxx@a"), Ok(json!({})));
        let masked = sent(&current("u:xxxxx@a"), "check_url=u:xxxxx@b").unwrap_err();
        assert!(masked.contains("in place of the password"), "{masked}");
        assert!(sent(&current("u:xxxxx@a"), "check_url=u:p@b").is_ok());
    }

    #[test]
    fn secret_is_removed_only_on_request() {
        let current = json!({ "host": "a", "ttl": 3600, "jwt_set": true });
        let refused = sent(&current, "host=a&ttl=1h").unwrap_err();
        assert!(refused.starts_with("jwt: is removed unless"), "{refused}");
        let body = sent(&current, "host=a&ttl=1h&remove.jwt=true&remove.check_url=true");
        assert_eq!(body, Ok(json!({ "host": "a", "ttl": 3600, "check_url": "" })));
    }

    #[test]
    fn command_has_no_secret_and_reads_no_file_for_a_public_value() {
        let (declared, none) = (declared(), Json::Null);
        let body = json!({ "host": "@/etc/passwd", "ttl": "$(id)", "jwt": "canary" });
        let fields = Fields::new(&declared, &none);
        let command = fields.command("", "write", "-m/a b", body.as_object().unwrap());
        let line = command.render().unwrap().replace("&#39;", "'").replace("&#34;", "\"");
        let expected = r#"printf %s '{"host":"@/etc/passwd"}' | holdfast write '/-m/a b' ttl='$(id)' jwt=@jwt.txt -<"#;
        assert!(line.contains(expected), "{line}");
    }
}
