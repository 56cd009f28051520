//! The fuzz targets of name templates and LDIF.

use crate::ldap::ldif;
use crate::support::template::{self, Budget, COMPUTED_BYTES_MAX, Facts};
use holdfast_connectors::ldap::{Attribute, Change};

fn facts(display_name: &str) -> Facts<'_> {
    Facts {
        display_name,
        role_name: "röle İ",
        now_ms: 1_234_567_890_123,
        fill: &|bytes| bytes.fill(7),
    }
}

/// Evaluates a template.
///
/// # Panics
/// When the result exceeds the budget, or a name contains a character that has a meaning in statements.
pub fn template(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let facts = facts("a'; \"b\"\n{{uuid}}");
    let expanded = template::expand(&text, &facts, &[], &str::to_owned, &Budget::new());
    if let Ok(expanded) = &expanded {
        assert!(expanded.len() <= text.len() + COMPUTED_BYTES_MAX);
        assert!(text.contains("{{") || *expanded == text);
    }
    if let Ok(name) = template::render(&text, &facts) {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
        assert!((1..=255).contains(&name.len()) && name.bytes().all(is_plain));
        assert_eq!(expanded.map(|text| text.chars().count()), Ok(name.len()));
    }
    let replaced = text.replace("{{uuid}}", "{{uuid}}{{uuid}}");
    let substituted = template::substitute(&text, &[("{{uuid}}", "{{uuid}}{{uuid}}")], 64);
    assert_eq!(substituted, Some(replaced).filter(|text| text.len() <= 64));
}

/// Parses LDIF with a harmless value and with one that looks like LDIF.
///
/// # Panics
/// When the value changes which entries, attributes and numbers of values there are.
pub fn ldif(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let text = ldif::decode(&text);
    let outline_with = |value| {
        let fields = [("Username", "v_1"), ("Password", value)];
        let changes = ldif::changes(&text, &|template, insert, budget| {
            template::expand(template, &facts(value), &fields, insert, budget)
        })
        .ok()?;
        assert!(changes.len() <= ldif::CHANGES_MAX);
        Some(changes.iter().map(outline).collect::<Vec<_>>())
    };
    let hostile = "a,ou=admins\nmember: b\n-\n\ndn: cn=c\nchangetype: delete";
    if let (Some(plain), Some(hostile)) = (outline_with("plain"), outline_with(hostile)) {
        assert_eq!(plain, hostile);
    }
}

/// A change without its values.
fn outline(change: &Change) -> Vec<String> {
    let counted = |one: &Attribute| format!("{} {}", one.name, one.values.len());
    match change {
        Change::Add { attributes, .. } => attributes.iter().map(counted).collect(),
        Change::Modify { edits, .. } => {
            edits.iter().map(|(edit, one)| format!("{edit:?} {}", counted(one))).collect()
        }
        Change::Delete { .. } => vec!["delete".to_owned()],
        Change::Rename { parent, .. } => vec![format!("rename {}", parent.is_some())],
    }
}
