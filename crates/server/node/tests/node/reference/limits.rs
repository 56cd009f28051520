//! The values in `limits.md`. Each marker of the page names a constant by the end of its path, such
//! as `crl::REVOKED_MAX`, or a field's default, such as `Limits::connections`.

use super::page;
use super::source::{self, Module, text};
use std::collections::BTreeSet;
use syn::{BinOp, Expr, ImplItem, Item, Stmt};

const SECOND: u128 = 1_000_000_000;
const TIMES: [(u128, &str); 6] = [
    (86_400 * SECOND, " d"),
    (3_600 * SECOND, " h"),
    (60 * SECOND, " min"),
    (SECOND, " s"),
    (1_000_000, " ms"),
    (1, " ns"),
];
const SIZES: [(u128, &str); 5] =
    [(1 << 40, " TiB"), (1 << 30, " GiB"), (1 << 20, " MiB"), (1 << 10, " KiB"), (1, " bytes")];

struct Constant<'a> {
    module: &'a Module,
    /// The name, after the type for an associated constant or a default.
    name: String,
    expr: &'a Expr,
}

/// The constants of a module, and the fields that its `Default` implementations set.
fn constants(module: &Module) -> Vec<Constant<'_>> {
    let mut found = Vec::new();
    let mut add = |name, expr| found.push(Constant { module, name, expr });
    for item in &module.items {
        match item {
            Item::Const(item) => add(item.ident.to_string(), &*item.expr),
            Item::Fn(function) => {
                for statement in &function.block.stmts {
                    if let Stmt::Item(Item::Const(item)) = statement {
                        add(item.ident.to_string(), &*item.expr);
                    }
                }
            }
            Item::Impl(block) => {
                let owner = text(&block.self_ty);
                for (name, expr) in block.items.iter().flat_map(members) {
                    add(format!("{owner}::{name}"), expr);
                }
            }
            _ => {}
        }
    }
    found
}

fn members(item: &ImplItem) -> Vec<(String, &Expr)> {
    match item {
        ImplItem::Const(item) => vec![(item.ident.to_string(), &item.expr)],
        ImplItem::Fn(item) if item.sig.ident == "default" => match item.block.stmts.last() {
            Some(Stmt::Expr(Expr::Struct(literal), None)) => {
                literal.fields.iter().map(|field| (text(&field.member), &field.expr)).collect()
            }
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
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
            // Imports are not resolved: the name must be local, or one of the shared limits.
            let name = &path.path.segments.last()?.ident;
            let mut named =
                all.iter().filter(|one| *name == one.name && !std::ptr::eq(one.expr, expr));
            let found = named
                .clone()
                .find(|one| one.module.file == module.file)
                .or_else(|| named.find(|one| one.module.path == ["types", "limits"]))?;
            evaluate(found.expr, found.module, all)
        }
        _ => None,
    }
}

/// A value in the largest unit that divides it. The name tells what a plain number counts.
fn show(constant: &Constant<'_>, value: u128) -> String {
    let name = constant.name.to_uppercase();
    let has = |unit: &str| name.split(['_', ':']).any(|word| word == unit);
    let scales: [(bool, u128, &[_]); 6] = [
        (text(constant.expr).contains("Duration"), 1, &TIMES),
        (has("US"), 1_000, &TIMES),
        (has("MS"), 1_000_000, &TIMES),
        (has("S") || has("SECONDS"), SECOND, &TIMES),
        (has("BYTES"), 1, &SIZES),
        (true, 1, &[(1, "")]),
    ];
    let (_, scale, units) = scales.into_iter().find(|(fits, ..)| *fits).unwrap();
    let value = value * scale;
    let (size, unit) = units.iter().find(|(size, _)| value.is_multiple_of(*size)).unwrap();
    let mut digits = (value / size).to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits + unit
}

#[test]
fn limits_reference_is_current() {
    let mut crates = BTreeSet::new();
    source::linked("holdfast", &mut crates);
    let modules: Vec<Module> = crates.iter().flat_map(|name| source::modules(name)).collect();
    let all: Vec<Constant<'_>> = modules.iter().flat_map(constants).collect();
    let path = |one: &Constant<'_>| format!("::{}::{}", one.module.path.join("::"), one.name);
    let paths: Vec<_> = all.iter().map(|one| (path(one), one)).collect();
    page::fill("limits.md", |marker| {
        let end = format!("::{marker}");
        let (names, meant): (Vec<_>, Vec<_>) =
            paths.iter().filter(|(path, _)| path.ends_with(&end)).cloned().unzip();
        let [constant] = meant[..] else {
            panic!("limits.md: {marker} must name one constant, but matches {names:?}");
        };
        let Some(value) = evaluate(constant.expr, constant.module, &all) else {
            panic!("limits.md: this test cannot evaluate {marker}");
        };
        show(constant, value)
    });
}
