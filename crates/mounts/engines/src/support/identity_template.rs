//! Identity templates in the settings of engines.

use holdfast_contract::Identity;
use holdfast_contract::identity_template::{Substitution, Template};

/// Inserts the caller's values. `None` for an invalid template, a missing value, a `forbidden` character, or over 64 KiB.
pub(crate) fn fill(
    text: &str,
    identity: Option<&Identity>,
    forbidden: &'static [char],
) -> Option<String> {
    let values = Substitution::for_setting(identity);
    match Template::parse(text).ok()? {
        Some(template) => template.fill(&values, forbidden).collect(),
        None => Some(text.to_owned()),
    }
}

/// Whether a text is a single template whose value no login can set.
pub(crate) fn is_administered_value(text: &str) -> bool {
    matches!(Template::parse(text), Ok(Some(template)) if template.is_administered_value())
}
