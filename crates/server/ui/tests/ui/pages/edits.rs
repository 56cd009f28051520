//! The editor of secrets, with a model of what browsers do to fields.

use super::{Page, Table, Visit, table};
use fastrand::Rng;
use serde_json::{Value as Json, json};

const EDIT: &str = "/ui/secrets/kv/a?edit";

/// The fields of the editor, as the HTML standard makes a browser read and send them.
#[derive(Clone)]
struct Fields(Vec<(String, String)>);

impl Fields {
    fn of(page: &Page) -> Self {
        let (_, form) = page.text.split_once("class=\"card edit\"").expect(&page.text);
        let form = form.replace("\r\n", "\n").replace('\r', "\n").replace('\0', "\u{fffd}");
        let field = |element: &str| {
            let (tag, content) = element.split_once('>')?;
            let attribute = |name| tag.split(&format!(" {name}=\"")).nth(1)?.split('"').next();
            let mut value = match tag.split(' ').next()? {
                "textarea" => content.strip_prefix('\n').unwrap_or(content).to_owned(),
                "input" if attribute("type") == Some("hidden") => attribute("value")?.to_owned(),
                "input" => attribute("value")?.replace('\n', ""),
                _ => return None,
            };
            for escaped in ["<", ">", "\"", "'", "&"] {
                value = value.replace(&format!("&#{};", escaped.as_bytes()[0]), escaped);
            }
            Some((attribute("name")?.to_owned(), value))
        };
        Self(form.split('<').filter_map(field).collect())
    }

    /// Types into the first field of this name.
    fn with(mut self, name: &str, text: &str) -> Self {
        self.0.iter_mut().find(|field| field.0 == name).unwrap().1 = text.to_owned();
        self
    }
}

/// An engine with the secret `a`.
struct Engine(Table);

impl Engine {
    fn new(version: &str, secret: &Json) -> Self {
        let mount = json!({ "path": "kv/", "type": "kv", "options": { "version": version } });
        let data = json!({ "data": secret, "metadata": { "version": 7 } });
        Self(
            table()
                .with_data("GET sys/internal/ui/mounts/kv/a", json!(mount))
                .with_data("GET kv/a", json!(secret))
                .with_data("GET kv/data/a", json!(data))
                .with("POST kv/a", 204, Json::Null)
                .with("POST kv/data/a", 204, Json::Null),
        )
    }

    /// Opens the editor, and presses `reveal` or `json`, or no button.
    async fn open(&self, button: &str) -> Fields {
        let mut visit = Visit::signed_in(&self.0).await;
        let form = Fields::of(&visit.get(EDIT).await);
        if button.is_empty() {
            return form;
        }
        Fields::of(&self.press(&form, button).await)
    }

    async fn press(&self, form: &Fields, button: &str) -> Page {
        let mut visit = Visit::signed_in(&self.0).await;
        let mut body = url::form_urlencoded::Serializer::new(format!("do={button}"));
        for (name, value) in &form.0 {
            body.append_pair(name, &value.replace('\n', "\r\n"));
        }
        visit.send("POST", EDIT, body.finish()).await
    }

    /// The secret that was written since the last call.
    fn written(&self) -> Option<Json> {
        let writes = std::mem::take(&mut *self.0.writes.lock().unwrap());
        let (path, body) = writes.into_iter().find(|(path, _)| path.contains(" kv/"))?;
        if path == "POST kv/a" {
            return Some(body);
        }
        assert_eq!(body["options"]["cas"], 7);
        Some(body["data"].clone())
    }
}

fn text(random: &mut Rng) -> String {
    let parts: Vec<&str> =
        "a|12| |\t|\r|\n|\r\n|\0|\"|\\|'|&#38;|</textarea>|%0A|+|é|🔑|\u{fffd}|\u{feff}|\u{85}"
            .split('|')
            .collect();
    (0..random.usize(..5)).map(|_| parts[random.usize(..parts.len())]).collect()
}

fn value(random: &mut Rng, depth: u8) -> Json {
    let literals = ["null", "true", "-12", "1.10", "1e+400", "98765432109876543210987"];
    match random.u8(..6) {
        0 => random.choice(literals).unwrap().parse().unwrap(),
        1 if depth > 0 => (0..random.u8(..3)).map(|_| value(random, depth - 1)).collect(),
        2 if depth > 0 => object(random, 2, depth - 1),
        _ => text(random).into(),
    }
}

fn object(random: &mut Rng, keys: usize, depth: u8) -> Json {
    let mut members = serde_json::Map::new();
    while members.len() < keys {
        members.insert(text(random), value(random, depth));
    }
    members.into()
}

#[tokio::test]
async fn generated_secrets_keep_all_that_the_user_did_not_change() {
    for seed in 0..100 {
        let secret = object(&mut Rng::with_seed(seed), if seed < 2 { 1200 } else { 8 }, 2);
        let engine = Engine::new(if seed % 2 == 0 { "1" } else { "2" }, &secret);
        let mut expected = secret;
        expected["added"] = json!("x");
        for button in ["", "reveal", "json"] {
            let form = engine.open(button).await;
            let page = engine.press(&form, "save").await;
            assert_eq!((page.status.as_u16(), engine.written()), (303, None), "{seed} {button}");
            let form = match form.0.iter().find(|field| field.0 == "json").cloned() {
                Some((_, text)) => form.with("json", &text.replacen('{', r#"{"added":"x","#, 1)),
                None => form.with("paste", "added=\"x\" # comment"),
            };
            engine.press(&form, "save").await;
            assert_eq!(engine.written().as_ref(), Some(&expected), "{seed} {button}");
        }
    }
}

#[tokio::test]
async fn stale_form_keeps_other_keys_and_never_overwrites_its_own() {
    for (button, field, typed, mut expected) in [
        ("", "value", "2", json!({ "a": 2 })),
        ("", "key", "", json!({})),
        ("", "key", "z", json!({ "z": 1 })),
        ("", "paste", "a=2", json!({ "a": "2" })),
        ("reveal", "value", "2", json!({ "a": 2 })),
        ("json", "json", r#"{"a":2,"b":"old","c":0}"#, json!({ "a": 2 })),
    ] {
        (expected["b"], expected["d"]) = (json!("theirs"), json!(4));
        for version in ["1", "2"] {
            let before = Engine::new(version, &json!({ "a": 1, "b": "old", "c": 0 }));
            let form = before.open(button).await.with(field, typed);
            let others = Engine::new(version, &json!({ "a": 1, "b": "theirs", "d": 4 }));
            for form in [&form, &Fields::of(&others.press(&form, "reveal").await)] {
                assert!(others.press(form, "save").await.location().ends_with("merged"));
                assert_eq!(others.written().as_ref(), Some(&expected));
            }
            let same = Engine::new(version, &json!({ "a": 3, "b": "old", "c": 0 }));
            let again = Fields::of(&same.press(&form, "save").await);
            let page = same.press(&again, "save").await;
            assert!(page.text.contains("“a” was changed by somebody else"), "{field}");
            assert_eq!(same.written(), None);
        }
    }
}

#[tokio::test]
async fn input_that_cannot_be_kept_is_refused() {
    let engine = Engine::new("2", &json!({ "a": "x\r", "b": "" }));
    for (button, field, typed, error) in [
        ("reveal", "value", "canary\n", "a browser would alter"),
        ("", "key", "z ", "ends with a space"),
        ("", "key", "b", "twice"),
        ("", "paste", "A=1\ncanary", "line 2"),
        ("json", "json", "{\"a\":[{\"canary\":1,\n\"canary\":2}]}", "twice: see line 2"),
        ("json", "json", "{\n\n\"a\":canary}", "line 3"),
        ("json", "json", "\"canary\"", "must be a JSON object"),
    ] {
        let page = engine.press(&engine.open(button).await.with(field, typed), "save").await;
        let (above, _) = page.text.split_once("card edit").unwrap();
        assert!(above.contains(error) && !above.contains("canary"), "{above}");
    }
    let mut form = engine.open("").await.with("value", "new");
    form.0.resize(20_000, ("more".to_owned(), String::new()));
    assert_eq!(engine.press(&form, "save").await.status, 413);
    assert_eq!(engine.written(), None);
}

#[tokio::test]
async fn user_who_may_only_write_saves_only_a_form_with_the_warning() {
    for (capability, method, warning) in
        [("update", "POST", "replaces all"), ("patch", "PATCH", "keeps the others")]
    {
        let engine = Engine::new("2", &json!({ "a": 1 }));
        let earlier = engine.open("").await.with("paste", "b=2");
        let engine = Engine(
            engine
                .0
                .with("GET kv/data/a", 403, Json::Null)
                .with_data("GET kv/metadata/a", json!({ "current_version": 7 }))
                .with_data("POST sys/capabilities-self", json!({ "kv/data/a": [capability] })),
        );
        engine.press(&earlier, "save").await;
        assert_eq!(engine.written(), None);
        let form = engine.open("").await;
        assert!(engine.press(&form, "save").await.text.contains(warning));
        engine.press(&form.with("paste", "b=2"), "save").await;
        assert_eq!(engine.0.writes_to(&format!("{method} kv/data/a")).len(), 1);
        assert_eq!(engine.written(), Some(json!({ "b": "2" })));
    }
}
