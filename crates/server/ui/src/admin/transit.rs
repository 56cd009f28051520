//! The transit engine: keys, and encrypting, decrypting and signing with them.

use super::calls::optional;
use super::fields::{self, Field, component, field};
use super::state::{Engine, allowed};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{Command, Editor, Facts, Input, Listing, Note, Page, Rights, Row};
use crate::kit::{correctable, done, generated, url};
use crate::reply::{Reply, redirect};
use crate::text::{plain, span};
use data_encoding::BASE64;
use serde_json::{Value as Json, json};

const HOME: &str = "/ui/admin/transit";

const PERIOD: Field =
    field("auto_rotate_period", "Rotate automatically after").help("Such as 720h; 0 for never.");
static KEY: &[Field] = &[
    field("type", "Type").value("aes256-gcm96").choice(&[
        ("aes256-gcm96", "AES-256-GCM: encryption"),
        ("chacha20-poly1305", "ChaCha20-Poly1305: encryption"),
        ("ed25519", "Ed25519: signatures"),
        ("ecdsa-p256", "ECDSA P-256: signatures"),
        ("ecdsa-p384", "ECDSA P-384: signatures"),
        ("rsa-2048", "RSA 2048: encryption and signatures"),
        ("rsa-4096", "RSA 4096: encryption and signatures"),
    ]),
    PERIOD,
];
static SCHEDULE: &[Field] = &[PERIOD.required()];

/// Something that a key does with data.
struct Operation {
    /// The component in the API's path, and the ID of the form.
    id: &'static str,
    title: &'static str,
    /// The field of the key that says whether it can.
    needs: &'static str,
    /// The field with data, which the API takes in base64. Can be empty.
    data: &'static str,
    /// The field with an earlier result, and its label. Can be empty.
    text: (&'static str, &'static str),
}

const CIPHERTEXT: (&str, &str) = ("ciphertext", "Ciphertext");
static OPERATIONS: [Operation; 5] = [
    Operation {
        id: "encrypt",
        title: "Encrypt",
        needs: "supports_encryption",
        data: "plaintext",
        text: ("", ""),
    },
    Operation {
        id: "decrypt",
        title: "Decrypt",
        needs: "supports_decryption",
        data: "",
        text: CIPHERTEXT,
    },
    Operation {
        id: "rewrap",
        title: "Rewrap with the latest version",
        needs: "supports_decryption",
        data: "",
        text: CIPHERTEXT,
    },
    Operation {
        id: "sign",
        title: "Sign",
        needs: "supports_signing",
        data: "input",
        text: ("", ""),
    },
    Operation {
        id: "verify",
        title: "Verify",
        needs: "supports_signing",
        data: "input",
        text: ("signature", "Signature"),
    },
];

impl Operation {
    fn path(&self, engine: &Engine, key: &str) -> String {
        engine.at(&format!("{}/{key}", self.id))
    }

    fn editor<'a>(
        &self,
        browser: &'a Browser<'_>,
        mut command: Command,
        has_context: bool,
    ) -> Editor<'a> {
        let mut editor = Editor::new(browser, self.id, self.title).title(self.title);
        if !self.data.is_empty() {
            let text = Input::area(self.data, "Text", 4).help("Line breaks are sent as LF.");
            editor = editor.input(text.secret().required()).folded(Input::check(
                "base64",
                "The text is base64, for binary data",
                false,
            ));
            command = command.pair(self.data, "BASE64");
        }
        let (name, label) = self.text;
        if !name.is_empty() {
            editor = editor.input(Input::area(name, label, 2).placeholder("vault:v1:…").required());
            command = command.secret(name);
        }
        if has_context {
            let context = Input::text("context", "Context in base64");
            editor = editor.input(context.help("Only for a derived key."));
        }
        editor.command(&command)
    }

    fn body(&self, browser: &Browser<'_>) -> Json {
        let form = &browser.form;
        let mut body = json!({});
        if !self.data.is_empty() {
            let text = form.get(self.data);
            body[self.data] = Json::String(if form.has("base64") {
                text.split_whitespace().collect()
            } else {
                BASE64.encode(text.replace("\r\n", "\n").as_bytes())
            });
        }
        for name in [self.text.0, "context"] {
            if !name.is_empty() && !form.trimmed(name).is_empty() {
                body[name] = form.trimmed(name).into();
            }
        }
        body
    }
}

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    let engine = Engine::chosen(browser, client).await?;
    let key = browser.query.get("key");
    if !rest.is_empty() || engine.kind != "transit" || key.contains('/') {
        return Err(Failure::no_page());
    }
    if key.is_empty() {
        return list(browser, client, &engine).await;
    }
    show(browser, client, &engine, key).await
}

fn key_url(engine: &Engine, key: &str) -> String {
    url(&engine.url(HOME), &[("key", key)])
}

async fn list(
    browser: &Browser<'_>,
    client: Client<'_>,
    engine: &Engine,
) -> Result<Reply, Failure> {
    let mut failure = None;
    if browser.is_post {
        match correctable(create_or_open(browser, client, engine).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let listing = Listing::fetch(browser, &engine.at("keys/")).await?;
    let example = engine.at("keys/NAME");
    let rights = Rights::ask(client, &[&example]).await;
    let rows = listing.names.iter().map(|name| Row::new(name, &key_url(engine, name)));
    let list = listing.list("Keys", "There is no key yet.").rows(rows);
    let open = Editor::new(browser, "open", "Open")
        .title("Use a key by its name")
        .input(Input::text("name", "Key").required())
        .failed(failure.as_ref());
    let create = Editor::new(browser, "create", "Create the key")
        .title("New key")
        .intro("“Settings” has all types and options, such as derived and exportable keys.")
        .input(Input::text("name", "Name").required());
    let create = fields::add(create, client, &example, KEY).failed(failure.as_ref());
    engine
        .page()
        .intro("Encrypts and signs data with keys that stay in the cluster.")
        .button_if(true, "Settings", &generated(&engine.at("")))
        .with(&list)
        .with_if(listing.is_denied, &open)
        .with_if(rights.may_write(&example), &create)
        .show(browser)
}

async fn create_or_open(
    browser: &Browser<'_>,
    client: Client<'_>,
    engine: &Engine,
) -> Result<Reply, Failure> {
    let name = component(browser, "name")?;
    if browser.action() != "create" {
        return Ok(redirect(&key_url(engine, name)));
    }
    let path = engine.at(&format!("keys/{name}"));
    // A write never replaces a key, so users who may not read it can try.
    if optional(client.read(&path).await)?.is_some() {
        return Err(Failure::field("name", "exists already"));
    }
    client.write(&path, fields::body(browser, KEY)).await?;
    done(&key_url(engine, name), "made")
}

async fn show(
    browser: &Browser<'_>,
    client: Client<'_>,
    engine: &Engine,
    name: &str,
) -> Result<Reply, Failure> {
    let path = engine.at(&format!("keys/{name}"));
    let (rotate, config) = (format!("{path}/rotate"), format!("{path}/config"));
    // This comes first, because encrypting would create a key that does not exist.
    let key = allowed(client.read(&path).await)?;
    let sent = OPERATIONS.iter().find(|one| one.id == browser.action());
    let (to, body) = match (sent, browser.action()) {
        (Some(operation), _) => (operation.path(engine, name), operation.body(browser)),
        (None, "rotate") => (rotate.clone(), json!({})),
        (None, "schedule") => (config.clone(), fields::body(browser, SCHEDULE)),
        _ => (String::new(), Json::Null),
    };
    let mut page = engine.page_below(HOME, name);
    let mut failure = None;
    if !to.is_empty() {
        match correctable(client.write(&to, body).await)? {
            Ok(answer) if sent.is_some() => page = with_result(page, &answer["data"]),
            Ok(_) => {
                return done(&browser.here(), if to == rotate { "rotated" } else { "stored" });
            }
            Err(failed) => failure = Some(failed),
        }
    }
    let failure = failure.as_ref();
    let mut paths = vec![rotate.clone(), config.clone()];
    paths.extend(OPERATIONS.iter().map(|one| one.path(engine, name)));
    let rights = Rights::ask(client, &paths).await;
    page = page.button_if(key.is_some(), "Settings", &generated(&path));
    let has_context = key.as_ref().is_none_or(|key| key["derived"] == true);
    let mut is_first = true;
    for operation in &OPERATIONS {
        let path = operation.path(engine, name);
        let can = key.as_ref().is_none_or(|key| key[operation.needs] == true);
        if can && rights.may(&path, "update") {
            let command = Command::new(client.namespace, "write").path(&path);
            let editor = operation.editor(browser, command, has_context).failed(failure);
            page = page.with(&if is_first { editor } else { editor.closed() });
            is_first = false;
        }
    }
    let rotation = Editor::new(browser, "rotate", "Rotate")
        .title("Rotate the key")
        .intro("Adds a version, which encrypts and signs from then on. Earlier versions still decrypt and verify.")
        .closed();
    let rotation = fields::add(rotation, client, &rotate, &[]).failed(failure);
    let schedule = Editor::new(browser, "schedule", "Save").title("Rotate on a schedule").closed();
    let schedule = fields::add(schedule, client, &config, SCHEDULE).failed(failure);
    let nothing = Note::new("warn", "Your policies allow no operation with this key.");
    page.with_if(is_first, &nothing)
        .with_if(rights.may(&rotate, "update"), &rotation)
        .with_if(rights.may(&config, "update"), &schedule)
        .beside_if(key.is_some(), &facts(&key.unwrap_or_default()))
        .show(browser)
}

fn facts(key: &Json) -> Facts {
    let latest = plain(&key["latest_version"]);
    let period = key["auto_rotate_period"].as_u64().filter(|period| *period > 0);
    Facts::new("Key")
        .text("Type", &plain(&key["type"]))
        .text("Latest version", &latest)
        .text("Oldest usable version", &plain(&key["min_decryption_version"]))
        .text("Rotates after", &period.map_or_else(|| "never".to_owned(), span))
        .copy("Public key", &plain(&key["keys"][latest.as_str()]["public_key"]))
}

fn with_result(page: Page, data: &Json) -> Page {
    match data["valid"].as_bool() {
        Some(true) => return page.with(&Note::new("good", "The signature is valid.")),
        Some(false) => return page.with(&Note::new("bad", "The signature does not match.")),
        None => {}
    }
    let facts = Facts::new("Result")
        .copy("Ciphertext", &plain(&data["ciphertext"]))
        .copy("Signature", &plain(&data["signature"]))
        .text("Key version", &plain(&data["key_version"]));
    let facts = match data["plaintext"].as_str() {
        None => facts,
        Some("") => facts.text("Plaintext", "The plaintext is empty."),
        Some(encoded) => match readable(encoded) {
            Some(text) => facts.secret("Plaintext", &text),
            None => facts.secret("Plaintext in base64", encoded),
        },
    };
    page.with(&facts)
}

/// The text in base64, unless a page would change it: browsers replace invalid UTF-8, CR and NUL.
fn readable(encoded: &str) -> Option<String> {
    let text = String::from_utf8(BASE64.decode(encoded.as_bytes()).ok()?).ok()?;
    let is_kept = |c: char| !c.is_control() || c == '\n' || c == '\t';
    text.chars().all(is_kept).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_plaintext_is_not_shown_as_text() {
        let shown = |bytes: &[u8]| readable(&BASE64.encode(bytes));
        assert_eq!(shown("ä\n\tb".as_bytes()).as_deref(), Some("ä\n\tb"));
        for bytes in [&b"\xff"[..], &b"a\r\nb"[..], &b"a\0"[..]] {
            assert_eq!(shown(bytes), None);
        }
    }
}
