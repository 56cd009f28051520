//! Short forms of [`Field::new`].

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
