//! `configuration.md`, from the serde declarations of `Config`. A key is required if the page's
//! full example no longer parses without it; otherwise the parsed result shows its default.

use super::page::{self, cell, code_list, code_spans, table};
use super::source::{self, doc, text};
use holdfast_node::{Config, key_of_variable};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use syn::{Attribute, Item, ItemEnum, ItemStruct};

const PAGE: &str = "configuration.md";

/// The value of an option in `#[serde(…)]`; empty for an option without one.
fn serde(attrs: &[Attribute], option: &str) -> Option<String> {
    let mut lists = attrs
        .iter()
        .filter(|attr| attr.path().is_ident("serde"))
        .map(|attr| attr.meta.require_list().unwrap().tokens.to_string());
    lists.find_map(|list| {
        list.split(',').find_map(|entry| {
            let (name, value) = entry.split_once('=').unwrap_or((entry, ""));
            (name.trim() == option).then(|| value.trim().trim_matches('"').to_owned())
        })
    })
}

/// The name of a variant in the file.
fn word(variant: &syn::Variant) -> String {
    serde(&variant.attrs, "rename").unwrap_or_else(|| text(&variant.ident).to_lowercase())
}

/// The name of the type within `Option`, `Vec` or the parentheses of a variant.
fn inner(kind: &str) -> &str {
    kind.split(|c: char| !c.is_alphanumeric()).rfind(|word| !word.is_empty()).unwrap_or_default()
}

/// The environment variable of a key, as a code span; empty for a section.
fn variable(key: &str, kind: &str) -> String {
    if !key.contains('.') && !kind.starts_with("Vec <") {
        return String::new();
    }
    let name = format!("HOLDFAST_{}", key.replace('.', "_").to_uppercase());
    let found = key_of_variable(&name);
    assert_eq!(found.as_deref(), Some(key), "{name} must set this key");
    format!("`{name}`")
}

struct Schema {
    structs: Vec<ItemStruct>,
    enums: Vec<ItemEnum>,
    /// The full example, with the keys that it comments out.
    example: Json,
}

impl Schema {
    fn new(example: &str) -> Self {
        let mut schema = Self {
            structs: Vec::new(),
            enums: Vec::new(),
            example: toml::from_str(&example.replace("\n#", "\n")).unwrap(),
        };
        let crates =
            ["holdfast-node", "holdfast-connectors", "holdfast-contract", "holdfast-ceremonies"];
        let modules = crates.into_iter().flat_map(source::modules);
        let is_read =
            |attrs: &[Attribute]| attrs.iter().any(|one| text(one).contains("Deserialize"));
        for item in modules.flat_map(|module| module.items) {
            match item {
                Item::Struct(item) if is_read(&item.attrs) => schema.structs.push(item),
                Item::Enum(item) if is_read(&item.attrs) => schema.enums.push(item),
                _ => {}
            }
        }
        schema
    }

    fn table_type(&self, name: &str) -> Option<&ItemStruct> {
        let found = self.structs.iter().find(|item| item.ident == name);
        found.filter(|item| serde(&item.attrs, "try_from").is_none())
    }

    fn variants(&self, name: &str) -> impl Iterator<Item = &syn::Variant> {
        let found = self.enums.iter().find(|item| item.ident == name);
        found.into_iter().flat_map(|item| &item.variants)
    }

    fn type_name(&self, kind: &str) -> String {
        let mut choices: Vec<String> = self
            .variants(inner(kind))
            .map(|variant| match &variant.fields {
                syn::Fields::Unit => format!("`\"{}\"`", word(variant)),
                fields => self.type_name(&text(fields)),
            })
            .collect();
        choices.dedup();
        let name = match inner(kind) {
            "String" => "string",
            "PathBuf" => "path",
            "bool" => "boolean",
            "u64" | "usize" => "integer",
            "f64" => "number",
            "SocketAddr" => "IP address and port",
            "Network" => "network",
            name if self.table_type(name).is_some() => "table",
            name if choices.is_empty() => panic!("give the type {name} a name here"),
            _ => &choices.join(" or "),
        };
        if kind.starts_with("Vec <") { format!("array of {name}s") } else { name.to_owned() }
    }

    /// The default of a key in the table that a JSON pointer names in the example.
    fn default(&self, pointer: &str, key: &str) -> String {
        let mut example = self.example.clone();
        let section = example.pointer_mut(pointer).and_then(Json::as_object_mut);
        let removed = section.and_then(|section| section.remove(key));
        assert!(removed.is_some(), "add {pointer}/{key} to the full example");
        let Ok(config) = serde_json::from_value::<Config>(example) else {
            return "required".to_owned();
        };
        let mut parsed = json!(config);
        // These sections are not serialized while they have their defaults.
        parsed["outbound"] = json!(config.outbound);
        parsed["plugins"] = json!(config.plugins);
        parsed["holders"] = json!(config.holders);
        parsed["gameday"] = json!(config.gameday);
        parsed["limits"] = json!(config.limits);
        parsed["namespaces"] = json!(config.namespaces);
        parsed["compatibility"] = json!(config.compatibility);
        match &parsed.pointer(pointer).unwrap()[key] {
            Json::Null => "not set".to_owned(),
            Json::Object(_) => "optional".to_owned(),
            value => format!("`{value}`"),
        }
    }

    /// The table of a struct's keys, followed by the sections of the structs within it.
    fn describe(&self, item: &ItemStruct, path: &str, pointer: &str) -> String {
        let (mut rows, mut below) = (Vec::new(), String::new());
        // One variable sets a whole array of tables.
        let is_in_array = pointer.split('/').any(|part| part.parse::<usize>().is_ok());
        for field in item.fields.iter().filter(|field| serde(&field.attrs, "skip").is_none()) {
            let key = serde(&field.attrs, "rename").unwrap_or_else(|| text(&field.ident));
            let (kind, about) = (text(&field.ty), cell(&doc(&field.attrs)));
            assert!(!about.is_empty(), "{path}{key} has no doc comment");
            let keys = code_list([key.clone()].into_iter().chain(serde(&field.attrs, "alias")));
            let (name, default) = (self.type_name(&kind), self.default(pointer, &key));
            let mut row = format!("{keys} | {name} | {default} | {about}");
            if !is_in_array {
                row = format!("{row} | {}", variable(&format!("{path}{key}"), &kind));
            }
            rows.push(row);
            below += &self.sections(&kind, &format!("{path}{key}"), &format!("{pointer}/{key}"));
        }
        let last = if is_in_array { "" } else { " | Variable" };
        table(&format!("Key | Type | Default | Description{last}"), rows) + &below
    }

    /// The sections for the value of a key: one for a struct, and one for each struct in an enum.
    fn sections(&self, kind: &str, path: &str, pointer: &str) -> String {
        let section = |name: &str, heading: String, pointer: &str| {
            let item = self.table_type(inner(name))?;
            let keys = self.describe(item, &format!("{path}."), pointer);
            Some(format!("### {heading}\n\n{}\n{keys}", cell(&doc(&item.attrs))))
        };
        let Some(entries) = self.example.pointer(pointer).and_then(Json::as_array) else {
            let variants = self.variants(inner(kind)).map(|variant| text(&variant.fields));
            let names = variants.chain([kind.to_owned()]);
            return names
                .filter_map(|name| section(&name, format!("`[{path}]`"), pointer))
                .collect();
        };
        let tagged = self.variants(inner(kind)).filter_map(|variant| {
            let word = word(variant);
            let at = entries
                .iter()
                .position(|entry| entry["type"] == word)
                .unwrap_or_else(|| panic!("add {path} {word} to the full example"));
            let heading = format!("`[[{path}]]` with `type = \"{word}\"`");
            section(&text(&variant.fields), heading, &format!("{pointer}/{at}"))
        });
        tagged.chain(section(kind, format!("`[[{path}]]`"), &format!("{pointer}/0"))).collect()
    }
}

/// The TOML block in a section of the page, which must be a valid configuration.
fn example(heading: &str) -> String {
    let written = page::read(PAGE);
    let (_, block) = page::section(&written, heading).split_once("```toml").unwrap();
    let (example, _) = block.split_once("```").unwrap();
    Config::parse(example).unwrap().check().unwrap();
    example.to_owned()
}

#[test]
fn configuration_reference_is_current() {
    check_agent_keys(page::section(&page::read(PAGE), "Agent configuration"));
    example("Minimal example");
    let schema = Schema::new(&example("Full example"));
    let keys = schema.describe(schema.table_type("Config").unwrap(), "", "");
    page::fill(PAGE, |_| format!("\n{keys}"));
}

/// The agent's parser has no declarations. Its keys, and the words that they accept, are the string
/// literals in its source that look like identifiers.
fn check_agent_keys(agent: &str) {
    let modules = source::modules("holdfast-agent").into_iter();
    let parser = modules.filter(|module| {
        module.path.get(1).is_some_and(|name| name == "config")
            && !module.file.ends_with("block.rs")
    });
    let code: String = parser.flat_map(|module| module.items).map(|item| text(&item)).collect();
    let is_word = |word: &&str| {
        word.len() > 1 && word.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
    };
    let known: BTreeSet<&str> = code.split('"').filter(is_word).collect();
    let words =
        |text| code_spans(text).flat_map(|span| span.split(['.', '"', ' '])).filter(is_word);
    let written: BTreeSet<&str> = words(agent).collect();
    let missing: Vec<_> = known.difference(&written).collect();
    assert!(missing.is_empty(), "describe {missing:?} in {PAGE}");
    let keys = agent.lines().filter_map(|row| row.split('|').nth(1)).flat_map(words);
    let unknown: Vec<&str> = keys.filter(|key| !known.contains(key)).collect();
    assert!(unknown.is_empty(), "the agent has no keys {unknown:?}");
}
