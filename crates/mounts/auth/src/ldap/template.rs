//! Search filters with placeholders such as `{{.Username}}`.

use holdfast_connectors::ldap::{FILTER_BYTES_MAX, is_shallow_filter, without_double_parentheses};

/// Replaces the placeholders. `None` if the template has others, or the filter is too long or nested too deeply.
pub(super) fn render(template: &str, values: &[(&str, &str)]) -> Option<String> {
    let mut rendered = String::new();
    let mut rest = template;
    // Inserted values are not searched for placeholders.
    while let Some((before, after)) = rest.split_once("{{") {
        let (name, after) = after.split_once("}}")?;
        let name = name.trim().strip_prefix('.')?;
        let (_, value) = values.iter().find(|(known, _)| *known == name)?;
        if rendered.len() + before.len() + value.len() > FILTER_BYTES_MAX {
            return None;
        }
        rendered.push_str(before);
        rendered.push_str(value);
        rest = after;
    }
    rendered.push_str(rest);
    is_shallow_filter(&rendered).then(|| without_double_parentheses(&rendered))
}

#[cfg(test)]
mod tests {
    use super::render;

    #[test]
    fn only_known_placeholders_are_replaced() {
        let values = [("Username", "{{.UserDN}}"), ("UserDN", "cn=a")];
        let rendered = render("(|(uid={{.Username}})(member={{ .UserDN }}))", &values);
        assert_eq!(rendered.as_deref(), Some("(|(uid={{.UserDN}})(member=cn=a))"));
        assert_eq!(render("(uid={{.Password}})", &values), None);
        assert_eq!(render("(uid={{.Username)", &values), None);
    }

    #[test]
    fn long_or_deep_filters_are_refused() {
        let long = "a".repeat(60_000);
        let values = [("UserAttr", long.as_str()), ("Username", "(!(!")];
        assert!(render("({{.UserAttr}}=a)", &values).is_some());
        assert_eq!(render(&"{{.UserAttr}}".repeat(5), &values), None);
        assert_eq!(render(&"(!".repeat(100), &values), None);
        assert_eq!(render(&"{{.Username}}".repeat(50), &values), None);
    }
}
