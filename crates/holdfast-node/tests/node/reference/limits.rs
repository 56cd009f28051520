//! `limits.md`, from the constants whose names contain `_MAX` or `_MIN`.

use super::page::{self, cell, table};
use super::source::{self, Module, doc, text};
use quote::ToTokens;
use std::collections::{BTreeMap, BTreeSet};
use syn::parse::{ParseStream, Parser};
use syn::{BinOp, Expr, Item, ItemConst, Token};

const SECOND: u128 = 1_000_000_000;
const TIMES: [(u128, &str); 6] = [
    (86_400 * SECOND, " d"),
    (3_600 * SECOND, " h"),
    (60 * SECOND, " min"),
    (SECOND, " s"),
    (1_000_000, " ms"),
    (1, " ns"),
];
const SIZES: [(u128, &str); 5] = [
    (1 << 40, " TiB"),
    (1 << 30, " GiB"),
    (1 << 20, " MiB"),
    (1 << 10, " KiB"),
    (1, " bytes"),
];

struct Constant<'a> {
    module: &'a Module,
    /// The name, after the type for an associated constant.
    name: String,
    item: ItemConst,
}

/// Finds the constants at any depth: in modules, `impl` blocks, functions and macros.
fn scan(input: ParseStream<'_>, found: &mut Vec<ItemConst>) -> syn::Result<()> {
    while !input.is_empty() {
        let may_start =
            input.peek(Token![#]) || input.peek(Token![pub]) || input.peek(Token![const]);
        if may_start && input.fork().parse::<ItemConst>().is_ok() {
            found.push(input.parse()?);
        } else if input.peek(syn::token::Brace) {
            let inner;
            syn::braced!(inner in input);
            scan(&inner, found)?;
        } else {
            input.step(|cursor| Ok(((), cursor.token_tree().unwrap().1)))?;
        }
    }
    Ok(())
}

fn constants(module: &Module) -> Vec<Constant<'_>> {
    let mut all = Vec::new();
    for item in &module.items {
        let owner = match item {
            Item::Impl(block) => format!("{}::", text(&block.self_ty).replace(' ', "")),
            _ => String::new(),
        };
        let mut found = Vec::new();
        let parser = |input: ParseStream<'_>| scan(input, &mut found);
        parser.parse2(item.to_token_stream()).unwrap();
        found.retain(|item| !source::is_for_tests(&item.attrs));
        all.extend(found.into_iter().map(|item| Constant {
            module,
            name: format!("{owner}{}", item.ident),
            item,
        }));
    }
    all
}

/// The value of a constant expression, with durations in nanoseconds.
fn evaluate(expr: &Expr, module: &Module, all: &[Constant<'_>]) -> Option<u128> {
    let of = |expr: &Expr| evaluate(expr, module, all);
    match expr {
        Expr::Lit(literal) => match &literal.lit {
            syn::Lit::Int(number) => number.base10_parse().ok(),
            _ => None,
        },
        Expr::Paren(inner) => of(&inner.expr),
        Expr::Binary(binary) => {
            let (left, right) = (of(&binary.left)?, of(&binary.right)?);
            match binary.op {
                BinOp::Add(_) => Some(left + right),
                BinOp::Sub(_) => Some(left - right),
                BinOp::Mul(_) => Some(left * right),
                BinOp::Div(_) => Some(left / right),
                BinOp::Shl(_) => Some(left << right),
                _ => None,
            }
        }
        Expr::Call(call) => {
            let unit = match text(&call.func).rsplit_once("Duration :: from_")?.1 {
                "millis" => 1_000_000,
                "secs" => SECOND,
                "mins" => 60 * SECOND,
                "hours" => 3_600 * SECOND,
                _ => return None,
            };
            Some(unit * of(call.args.first()?)?)
        }
        Expr::Path(path) => {
            // Imports are not resolved: the name must be local, or the only such `pub` constant.
            let name = &path.path.segments.last()?.ident;
            let named = all.iter().filter(|one| one.item.ident == *name);
            let mut named = named.filter(|one| !std::ptr::eq(&*one.item.expr, expr));
            let public = named.clone().filter(|one| text(&one.item.vis) == "pub");
            let public: Vec<_> = public.collect();
            let unique = public.first().copied().filter(|_| public.len() == 1);
            let found = named
                .find(|one| one.module.file == module.file)
                .or(unique)?;
            evaluate(&found.item.expr, found.module, all)
        }
        _ => None,
    }
}

/// A value in the unit that its type, its name or its description gives. An expression that
/// cannot be evaluated is shown as it is.
fn show(name: &str, kind: &str, description: &str, expr: &Expr, value: Option<u128>) -> String {
    let Some(value) = value else {
        return format!("`{}`", text(expr).replace(" ,", ","));
    };
    let name = name.to_uppercase();
    let has = |unit: &str| name.split(['_', ':']).any(|word| word == unit);
    let scales: [(bool, u128, &[_]); 7] = [
        (kind.ends_with("Duration") || has("NANOS"), 1, &TIMES),
        (has("US"), 1_000, &TIMES),
        (has("MS"), 1_000_000, &TIMES),
        (has("S") || has("SECONDS"), SECOND, &TIMES),
        (has("KIB"), 1 << 10, &SIZES),
        (has("BYTES") || description.contains("in bytes"), 1, &SIZES),
        (true, 1, &[(1, "")]),
    ];
    let (_, scale, units) = scales.into_iter().find(|(fits, ..)| *fits).unwrap();
    let value = value * scale;
    let (size, unit) = units.iter().find(|(size, _)| value % size == 0).unwrap();
    let mut digits = (value / size).to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits + unit
}

fn value(constant: &Constant<'_>, all: &[Constant<'_>]) -> String {
    let Constant { module, name, item } = constant;
    let value = evaluate(&item.expr, module, all);
    show(
        name,
        &text(&item.ty),
        &cell(&doc(&item.attrs)),
        &item.expr,
        value,
    )
}

/// The limits of the API listener, which are the defaults of a struct instead of constants.
fn listener(modules: &[Module], all: &[Constant<'_>]) -> String {
    let api = modules.iter().filter(|module| module.path[0] == "api");
    let items = || {
        api.clone()
            .flat_map(|module| module.items.iter().map(move |item| (module, item)))
    };
    let fields = items().find_map(|(_, item)| match item {
        Item::Struct(item) if item.ident == "Limits" => Some(&item.fields),
        _ => None,
    });
    let defaults = items().find_map(|(module, item)| {
        let text = text(item);
        let (_, body) = text.split_once("impl Default for Limits { fn default () -> Self {")?;
        let literal = syn::parse_str::<syn::ExprStruct>(body.strip_suffix("} }")?).ok()?;
        Some((module, literal.fields))
    });
    let (module, defaults) = defaults.unwrap();
    let rows = fields.unwrap().iter().map(|field| {
        let (name, description) = (text(&field.ident), cell(&doc(&field.attrs)));
        let default = defaults
            .iter()
            .find(|default| text(&default.member) == name);
        let expr = &default.unwrap().expr;
        let value = show(
            &name,
            &text(&field.ty),
            &description,
            expr,
            evaluate(expr, module, all),
        );
        format!("{description} | {value} | `{name}`")
    });
    format!("\n{}", table("Limit | Value | Name", rows))
}

/// One section for each source folder that has limits.
fn sections(modules: &[Module], limits: &[&Constant<'_>], all: &[Constant<'_>]) -> String {
    let mut folders: BTreeMap<&[String], Vec<String>> = BTreeMap::new();
    for limit in limits {
        let path = &limit.module.path;
        let (folder, file) = path.split_at(path.len() - usize::from(!limit.module.is_root()));
        let name = [file, std::slice::from_ref(&limit.name)]
            .concat()
            .join("::");
        let (description, value) = (cell(&doc(&limit.item.attrs)), value(limit, all));
        let row = format!("{description} | {value} | `{name}`");
        folders.entry(folder).or_default().push(row);
    }
    let mut text = "\n\n".to_owned();
    for (folder, rows) in folders {
        let root = modules.iter().find(|module| module.path == folder).unwrap();
        let about = cell(root.doc.split("\n\n").next().unwrap());
        let rows = table("Limit | Value | Constant", rows);
        text += &format!("### {}\n\n{about}\n{rows}", folder.join(" / "));
    }
    text
}

#[test]
fn limits_reference_is_current() {
    let mut crates = BTreeSet::new();
    source::linked("holdfast", &mut crates);
    let modules: Vec<Module> = crates
        .iter()
        .flat_map(|name| source::modules(name))
        .collect();
    let all: Vec<Constant<'_>> = modules.iter().flat_map(constants).collect();
    let is_limit = |one: &&Constant<'_>| one.name.contains("_MAX") || one.name.contains("_MIN");
    let limits: Vec<&Constant<'_>> = all.iter().filter(is_limit).collect();
    page::fill("limits.md", |marker| match marker {
        "listener" => listener(&modules, &all),
        "constants" => sections(&modules, &limits, &all),
        _ => {
            let is_meant =
                |one: &&Constant<'_>| marker == format!("{}::{}", one.module.path[0], one.name);
            let meant: Vec<_> = all.iter().filter(is_meant).collect();
            assert_eq!(meant.len(), 1, "constants that match {marker}");
            value(meant[0], &all)
        }
    });
    let undocumented = limits.iter().filter(|one| doc(&one.item.attrs).is_empty());
    let places: Vec<String> = undocumented
        .map(|one| format!("{}: {}", one.module.file.display(), one.name))
        .collect();
    assert!(
        places.is_empty(),
        "limits without a doc comment: {places:#?}"
    );
}
