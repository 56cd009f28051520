//! Short forms of [`Field::new`], [`Field::inert`] and [`Field::refused`].

use crate::field::{Field, FieldKind};

/// A field whose value may appear in audit records. The functions below are short forms of it.
pub const fn public(name: &'static str, kind: FieldKind, help: &'static str) -> Field {
    Field::new(name, kind, help).public()
}

pub const fn text(name: &'static str, help: &'static str) -> Field {
    public(name, FieldKind::Text, help)
}

pub const fn flag(name: &'static str, help: &'static str) -> Field {
    public(name, FieldKind::Boolean, help)
}

pub const fn number(name: &'static str, help: &'static str) -> Field {
    public(name, FieldKind::Integer, help)
}

pub const fn duration(name: &'static str, help: &'static str) -> Field {
    public(name, FieldKind::Duration, help)
}

pub const fn list(name: &'static str, help: &'static str) -> Field {
    public(name, FieldKind::TextList, help)
}

pub const fn map(name: &'static str, help: &'static str) -> Field {
    public(name, FieldKind::TextMap, help)
}

/// A string that audit records show only as a keyed hash.
pub const fn secret(name: &'static str, help: &'static str) -> Field {
    Field::new(name, FieldKind::Text, help)
}

/// Like [`secret`], for a list of database statements.
pub const fn statements(name: &'static str, help: &'static str) -> Field {
    Field::new(name, FieldKind::StatementList, help)
}

/// Name of a role, issuer or key.
pub const fn in_path(name: &'static str, help: &'static str) -> Field {
    text(name, help).in_path()
}

/// Go's zero value of a type, as JSON. It is Vault's default of most fields.
const fn zero(kind: FieldKind) -> &'static str {
    match kind {
        FieldKind::Text | FieldKind::Name => "\"\"",
        FieldKind::Integer | FieldKind::Duration => "0",
        FieldKind::Boolean => "false",
        FieldKind::TextList
        | FieldKind::StatementList
        | FieldKind::NameList
        | FieldKind::IntegerList => "[]",
        FieldKind::TextMap | FieldKind::Object => "{}",
        FieldKind::Any => "null",
    }
}

/// [`Field::inert`] with the zero value as default.
pub const fn inert(name: &'static str, kind: FieldKind, why: &'static str) -> Field {
    Field::inert(name, kind, zero(kind), why)
}

/// [`Field::refused`] with the zero value as default.
pub const fn refused(name: &'static str, kind: FieldKind, why: &'static str) -> Field {
    Field::refused(name, kind, zero(kind), why)
}
