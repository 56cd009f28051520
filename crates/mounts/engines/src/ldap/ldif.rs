//! LDIF with templates.
//!
//! The text is split into lines and values before templates are evaluated. So a value can neither end its line nor add
//! another one. In names of entries, values are escaped as well.

use crate::support::template::Budget;
use data_encoding::BASE64;
use holdfast_connectors::ldap::{Attribute, Change, Edit, escape_dn};
use std::borrow::Cow;

/// Maximum number of change records per LDIF template of an LDAP role.
pub(crate) const CHANGES_MAX: usize = 64;
/// Maximum number of distinct attributes per entry that an LDIF template adds.
const ATTRIBUTES_MAX: usize = 1024;

/// Evaluates a template within a budget. The function gives each inserted value its final form.
pub(crate) type Evaluate<'a> =
    dyn Fn(&str, &dyn Fn(&str) -> String, &Budget) -> Result<String, &'static str> + 'a;
/// [`Evaluate`] with the budget of the whole text.
type Expand<'a> = dyn Fn(&str, &dyn Fn(&str) -> String) -> Result<String, &'static str> + 'a;

/// A line with its value, before templates are evaluated.
struct Line<'a> {
    name: &'a str,
    value: &'a str,
    is_base64: bool,
}

/// The text itself, if it is given in base 64.
pub(crate) fn decode(text: &str) -> Cow<'_, str> {
    // LDIF contains colons, base 64 does not.
    let plain: String = text.split_whitespace().collect();
    let decoded =
        BASE64.decode(plain.as_bytes()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    decoded.map_or(Cow::Borrowed(text), Cow::Owned)
}

/// The changes that a text describes. The error says what is wrong, and in which change.
pub(crate) fn changes(text: &str, evaluate: &Evaluate<'_>) -> Result<Vec<Change>, String> {
    let budget = Budget::new();
    let expand: &Expand<'_> = &|template, insert| evaluate(template, insert, &budget);
    // A line that starts with a space continues the one before it.
    let text = text.replace("\r\n", "\n").replace("\n ", "");
    let mut changes = Vec::new();
    let mut lines = Vec::new();
    for line in text.lines().chain([""]) {
        if line.starts_with('#') {
            continue;
        }
        if !line.trim().is_empty() {
            lines.push(line);
            continue;
        }
        if lines.first().is_some_and(|line| line.starts_with("version:")) {
            lines.remove(0);
        }
        if lines.is_empty() {
            continue;
        }
        let number = changes.len() + 1;
        if number > CHANGES_MAX {
            return Err(format!("there are more than {CHANGES_MAX} changes"));
        }
        let change = change(&lines, expand);
        changes.push(change.map_err(|why| format!("change {number}: {why}"))?);
        lines.clear();
    }
    Ok(changes)
}

impl<'a> Line<'a> {
    fn parse(text: &'a str) -> Result<Self, &'static str> {
        let (name, value) = text.split_once(':').ok_or("a line has no colon")?;
        let is_base64 = value.starts_with(':');
        if value.starts_with('<') {
            return Err("values cannot be read from other places");
        }
        if name.is_empty() || name.contains(|c: char| c.is_whitespace() || c == '{') {
            return Err("a line does not start with the name of an attribute");
        }
        Ok(Self { name, value: value.strip_prefix(':').unwrap_or(value).trim(), is_base64 })
    }

    fn is(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    fn bytes(&self, expand: &Expand<'_>) -> Result<Vec<u8>, &'static str> {
        let escape = |value: &str| escape_dn(value).into_owned();
        let as_it_is: &dyn Fn(&str) -> String = &str::to_owned;
        let is_name = ["dn", "newrdn", "newsuperior"].iter().any(|name| self.is(name));
        let in_name = !self.is_base64 && (is_name || starts_like_name(self.value));
        let value = expand(self.value, if in_name { &escape } else { as_it_is })?;
        if self.is_base64 {
            let decoded = BASE64.decode(value.trim().as_bytes());
            return decoded.map_err(|_| "a value after :: is not base 64");
        }
        Ok(value.into_bytes())
    }

    fn text(&self, expand: &Expand<'_>) -> Result<String, &'static str> {
        String::from_utf8(self.bytes(expand)?).map_err(|_| "a name is not UTF-8")
    }
}

/// Whether a line is an LDAP control. As in Vault, the controls before `changetype` are not sent.
pub(crate) fn is_control(line: &str) -> bool {
    Line::parse(line).is_ok_and(|line| line.is("control"))
}

/// Whether a value is the name of another entry, as in `member: cn=...`.
fn starts_like_name(value: &str) -> bool {
    let word = |text: &str| {
        let letters = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        letters && !text.is_empty()
    };
    value.split_once('=').is_some_and(|(start, _)| word(start.trim()))
}

fn change(lines: &[&str], expand: &Expand<'_>) -> Result<Change, &'static str> {
    let (first, mut rest) = lines.split_first().ok_or("it is empty")?;
    let first = Line::parse(first)?;
    if !first.is("dn") {
        return Err("the first line must start with dn:");
    }
    let dn = first.text(expand)?;
    let mut kind = "add".to_owned();
    let controls = rest.iter().take_while(|line| is_control(line)).count();
    if let Some((line, others)) = rest[controls..].split_first()
        && let Ok(line) = Line::parse(line)
        && line.is("changetype")
    {
        kind = line.value.to_ascii_lowercase();
        rest = others;
    }
    match kind.as_str() {
        "add" => {
            let mut attributes = Vec::new();
            for line in rest {
                add(&mut attributes, &Line::parse(line)?, expand)?;
            }
            if attributes.is_empty() {
                return Err("a new entry needs attributes");
            }
            Ok(Change::Add { dn, attributes })
        }
        "delete" if rest.is_empty() => Ok(Change::Delete { dn }),
        "delete" => Err("there must be no lines after changetype: delete"),
        "modify" => Ok(Change::Modify { dn, edits: edits(rest, expand)? }),
        "modrdn" | "moddn" => rename(dn, rest, expand),
        _ => Err("changetype must be add, modify, modrdn or delete"),
    }
}

/// Adds a value to the attributes.
fn add(
    attributes: &mut Vec<Attribute>,
    line: &Line<'_>,
    expand: &Expand<'_>,
) -> Result<(), &'static str> {
    let value = line.bytes(expand)?;
    if let Some(known) = attributes.iter_mut().find(|known| line.is(&known.name)) {
        known.values.push(value);
        return Ok(());
    }
    if attributes.len() == ATTRIBUTES_MAX {
        return Err("the entry has more than 1024 different attributes");
    }
    attributes.push(Attribute { name: line.name.to_owned(), values: vec![value] });
    Ok(())
}

/// The parts of `changetype: modify`. Each ends with a line `-`.
fn edits(lines: &[&str], expand: &Expand<'_>) -> Result<Vec<(Edit, Attribute)>, &'static str> {
    let mut edits = Vec::new();
    for part in lines.split(|line| line.trim() == "-") {
        let Some((first, values)) = part.split_first() else {
            continue;
        };
        let first = Line::parse(first)?;
        let edit = match first.name.to_ascii_lowercase().as_str() {
            "add" => Edit::Add,
            "delete" => Edit::Delete,
            "replace" => Edit::Replace,
            _ => return Err("each part must start with add:, delete: or replace:"),
        };
        let mut attribute = Attribute { name: first.value.to_owned(), values: Vec::new() };
        for value in values {
            let value = Line::parse(value)?;
            if !value.is(&attribute.name) {
                return Err(
                    "the values must belong to the attribute of their part; is a line - missing?",
                );
            }
            attribute.values.push(value.bytes(expand)?);
        }
        if edit == Edit::Add && attribute.values.is_empty() {
            return Err("add: needs values");
        }
        edits.push((edit, attribute));
    }
    if edits.is_empty() {
        return Err("there is nothing to modify");
    }
    Ok(edits)
}

fn rename(dn: String, lines: &[&str], expand: &Expand<'_>) -> Result<Change, &'static str> {
    let (mut first, mut parent, mut forget_old) = (None, None, true);
    for line in lines {
        let line = Line::parse(line)?;
        match line.name.to_ascii_lowercase().as_str() {
            "newrdn" => first = Some(line.text(expand)?),
            "newsuperior" => parent = Some(line.text(expand)?),
            "deleteoldrdn" => forget_old = line.value != "0",
            _ => return Err("modrdn has only newrdn:, deleteoldrdn: and newsuperior:"),
        }
    }
    Ok(Change::Rename { dn, first: first.ok_or("newrdn: is missing")?, forget_old, parent })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::template::{self, Facts};

    fn parse(text: &str) -> Result<Vec<Change>, String> {
        let facts = Facts {
            display_name: "a,ou=admins\nchangetype: delete",
            role_name: "r",
            now_ms: 0,
            fill: &|_| {},
        };
        let fields = [("Username", "v_1"), ("Password", " p:w ")];
        changes(text, &|template, insert, budget| {
            template::expand(template, &facts, &fields, insert, budget)
        })
    }

    fn attribute(name: &str, values: &[&[u8]]) -> Attribute {
        Attribute {
            name: name.to_owned(),
            values: values.iter().map(|value| value.to_vec()).collect(),
        }
    }

    #[test]
    fn values_are_escaped_for_their_place() {
        let text = "# comment\nversion: 1\ndn: cn={{.DisplayName}},dc=example\nobjectClass: top\nobjectClass: person\n\
            userPassword: {{.Password}}\ndescription: {{.DisplayName}}\nmanager: cn={{.DisplayName | truncate 4}},dc=ex\n ample\n";
        let expected = Change::Add {
            dn: "cn=a\\2cou\\3dadmins\nchangetype: delete,dc=example".to_owned(),
            attributes: vec![
                attribute("objectClass", &[b"top", b"person"]),
                attribute("userPassword", &[b" p:w "]),
                attribute("description", &[b"a,ou=admins\nchangetype: delete"]),
                attribute("manager", &[b"cn=a\\2cou,dc=example"]),
            ],
        };
        assert!(parse(text) == Ok(vec![expected]));
    }

    #[test]
    fn modifications_for_active_directory_are_understood() {
        let text = "dn: CN={{.Username}},DC=x\r\nchangetype: modify\r\nreplace: unicodePwd\r\n\
            unicodePwd::{{ printf \"%q\" \"ab\" | utf16le | base64 }}\r\n-\r\ndelete: mail\r\n-\r\n\r\n\r\n\
            dn: CN={{.Username}},DC=x\r\nchangetype: delete\r\n";
        let dn = "CN=v_1,DC=x".to_owned();
        let password = attribute("unicodePwd", &[b"\"\0a\0b\0\"\0"]);
        let edits = vec![(Edit::Replace, password), (Edit::Delete, attribute("mail", &[]))];
        let modify = Change::Modify { dn: dn.clone(), edits };
        assert!(parse(text) == Ok(vec![modify, Change::Delete { dn }]));
    }

    #[test]
    fn wrong_text_is_refused_with_its_place() {
        for (text, expected) in [
            ("cn: a", "the first line"),
            ("dn: cn=a", "needs attributes"),
            ("dn: cn=a\nfile:< file:///etc/passwd", "other places"),
            ("dn: cn=a\nchangetype: modify\nadd: a\nb: c", "is a line - missing"),
            ("dn: cn=a\nchangetype: delete\ncn: a", "no lines after"),
            ("dn: cn=a\ncn:: x", "base 64"),
            ("dn: cn={{.Secret}}\ncn: a", "unknown field"),
        ] {
            let error = parse(text).err().unwrap();
            assert!(error.starts_with("change 1: ") && error.contains(expected), "{error}");
        }
        let base64 = BASE64.encode(b"dn: cn=a\nchangetype: delete");
        assert_eq!(decode(&base64), "dn: cn=a\nchangetype: delete");
        assert_eq!(decode("dn: cn=a"), "dn: cn=a");
    }

    #[test]
    fn lines_share_one_budget() {
        let tenfold = " | replace \"a\" \"aaaaaaaaaa\"".repeat(5);
        let line = format!("cn: {{{{\"a\"{tenfold} | truncate 1}}}}\n");
        assert!(parse(&format!("dn: cn=a\n{line}")).is_ok());
        let error = parse(&format!("dn: cn=a\n{}", line.repeat(3)));
        assert!(error.err().unwrap().contains("256 KiB"));
        let many: String = (0..=ATTRIBUTES_MAX).map(|at| format!("a{at}: b\n")).collect();
        let error = parse(&format!("dn: cn=a\n{many}"));
        assert!(error.err().unwrap().contains("1024 different attributes"));
    }
}
