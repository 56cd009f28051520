//! Parses the source of the product's crates, without test code.

use quote::ToTokens;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use syn::{Attribute, Expr, ExprLit, Item, Lit};

/// One source file.
pub(crate) struct Module {
    /// The crate without `holdfast-`, then the modules.
    pub(crate) path: Vec<String>,
    pub(crate) file: PathBuf,
    pub(crate) items: Vec<Item>,
}

/// The folder of a crate.
fn folder(name: &str) -> PathBuf {
    let crates = Path::new("../..");
    let layers = std::fs::read_dir(crates).unwrap().map(|layer| layer.unwrap().path());
    let in_layers = layers.map(|layer| layer.join(name.trim_start_matches("holdfast-")));
    in_layers.chain([crates.join(name)]).find(|it| it.join("Cargo.toml").exists()).unwrap()
}

/// Adds a crate, and the crates of this repository that it links.
pub(crate) fn linked(name: &str, found: &mut BTreeSet<String>) {
    if name.starts_with("holdfast") && found.insert(name.to_owned()) {
        let manifest: toml::Table =
            std::fs::read_to_string(folder(name).join("Cargo.toml")).unwrap().parse().unwrap();
        let table = manifest.get("dependencies").and_then(toml::Value::as_table);
        for (dependency, _) in table.into_iter().flatten() {
            linked(dependency, found);
        }
    }
}

/// The modules of a crate. Parents come before their children.
pub(crate) fn modules(name: &str) -> Vec<Module> {
    let short = name.strip_prefix("holdfast-").unwrap_or("cli");
    let src = folder(name).join("src");
    let mut roots = ["lib.rs", "main.rs"].into_iter().map(|root| src.join(root));
    let root = roots.find(|file| file.exists()).unwrap();
    load(root, vec![short.to_owned()])
}

fn load(file: PathBuf, path: Vec<String>) -> Vec<Module> {
    let mut parsed = syn::parse_file(&std::fs::read_to_string(&file).unwrap()).unwrap();
    parsed.items.retain(|item| match item {
        Item::Mod(item) => !is_for_tests(&item.attrs),
        Item::Impl(item) => !is_for_tests(&item.attrs),
        Item::Fn(item) => !is_for_tests(&item.attrs),
        _ => true,
    });
    let mut found = Vec::new();
    for item in &parsed.items {
        if let Item::Mod(child) = item
            && child.content.is_none()
        {
            let name = child.ident.to_string();
            let files = [format!("{name}.rs"), format!("{name}/mod.rs")];
            let mut files = files.iter().map(|name| file.with_file_name(name));
            let child = files.find(|file| file.exists()).unwrap();
            found.extend(load(child, [&path[..], &[name]].concat()));
        }
    }
    let module = Module { path, file, items: parsed.items };
    found.insert(0, module);
    found
}

fn is_for_tests(attrs: &[Attribute]) -> bool {
    let mut conditions = attrs.iter().filter(|attr| attr.path().is_ident("cfg"));
    conditions.any(|attr| text(attr).contains("test") && !text(attr).contains("not"))
}

/// The doc comment; empty if there is none.
pub(crate) fn doc(attrs: &[Attribute]) -> String {
    let docs = attrs.iter().filter(|attr| attr.path().is_ident("doc"));
    let lines = docs.filter_map(|attr| match &attr.meta.require_name_value().ok()?.value {
        Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) => Some(line.value()),
        _ => None,
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// The tokens of a piece of syntax, separated by spaces.
pub(crate) fn text(syntax: &impl ToTokens) -> String {
    syntax.to_token_stream().to_string()
}
