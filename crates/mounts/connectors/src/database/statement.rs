//! Splits statements, and inserts values into them. Each value is escaped for its place: within quotes, or as a bare word.

use super::Error;
pub(super) use crate::statement_text::decode;
use crate::statement_text::placeholder;
use zeroize::Zeroizing;

/// Maximum size of a database statement in bytes, after its placeholders are replaced.
const RENDERED_BYTES_MAX: usize = 1024 * 1024;

/// A statement language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    /// Backslashes are ordinary characters except in `E'…'`. Comments can be nested. Text can be quoted with `$tag$`.
    PostgreSql,
    /// Backslashes escape. Names can be quoted with backticks.
    MySql,
}

/// The values of the placeholders.
#[derive(Clone, Copy)]
pub(super) struct Values<'a> {
    pub(super) name: &'a str,
    pub(super) password: &'a str,
    /// In place of the password after `PASSWORD '`; empty for none.
    pub(super) hash: &'a str,
    pub(super) expiration: &'a str,
}

impl<'a> Values<'a> {
    /// For statements that need only a name.
    pub(super) const fn of_name(name: &'a str) -> Self {
        Self { name, password: "", hash: "", expiration: "" }
    }
}

/// Where a character stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Bare,
    Quoted { by: char, backslash: bool },
    LineComment,
    Comment { depth: u32 },
}

/// What is sent to the server at once.
#[derive(Default)]
pub(super) struct Statement {
    pub(super) text: String,
    /// Whether it runs other statements, so that an error may have skipped some.
    pub(super) is_compound: bool,
    /// Whether a placeholder stands outside quotes.
    pub(super) has_bare_placeholder: bool,
    /// The first word, in upper case.
    keyword: String,
}

/// Splits the entries of a role's list at their semicolons, and leaves out empty statements.
pub(super) fn split(entries: &[String], dialect: Dialect) -> Vec<Statement> {
    entries.iter().flat_map(|entry| split_entry(entry, dialect)).collect()
}

fn split_entry(entry: &str, dialect: Dialect) -> Vec<Statement> {
    let mut scan = Scan::new(dialect, entry.len());
    let (mut statements, mut current) = (Vec::new(), Statement::default());
    let (mut rest, mut parentheses) = (entry, 0_usize);
    while let Some(next) = rest.chars().next() {
        current.has_bare_placeholder |= scan.place == Place::Bare && rest.starts_with("{{");
        let is_code = scan.place == Place::Bare && scan.body.is_none();
        let (token, after) = rest.split_at(scan.step(rest, next));
        scan.done.push_str(token);
        match next {
            '(' if is_code => parentheses += 1,
            ')' if is_code => parentheses = parentheses.saturating_sub(1),
            'a'..='z' | 'A'..='Z' if is_code && current.keyword.is_empty() => {
                let word = rest.chars().take_while(char::is_ascii_alphabetic);
                current.keyword = word.map(|c| c.to_ascii_uppercase()).collect();
                current.is_compound = ["CALL", "DO"].contains(&current.keyword.as_str());
            }
            _ => {}
        }
        if next == ';' && is_code && parentheses == 0 {
            statements.push(std::mem::take(&mut current));
        } else {
            current.text.push_str(token);
        }
        rest = after;
    }
    statements.push(current);
    statements.retain(|statement| !statement.text.trim().is_empty());
    // Only the server can tell which semicolons belong to a block such as `BEGIN … END`.
    if statements.iter().any(|one| ["END", "UNTIL"].contains(&one.keyword.as_str())) {
        return vec![Statement {
            text: entry.to_owned(),
            is_compound: true,
            has_bare_placeholder: statements.iter().any(|one| one.has_bare_placeholder),
            keyword: String::new(),
        }];
    }
    statements
}

/// Replaces `{{name}}`, `{{username}}`, `{{password}}` and `{{expiration}}`, except in comments.
pub(super) fn render(
    text: &str,
    dialect: Dialect,
    values: Values<'_>,
) -> Result<Zeroizing<String>, Error> {
    let mut scan = Scan::new(dialect, text.len() + 1024);
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        if let Some((name, after)) = placeholder(rest).filter(|_| !scan.is_in_comment()) {
            scan.insert(name, after, values)?;
            rest = after;
            continue;
        }
        let length = scan.step(rest, next);
        scan.done.push_str(&rest[..length]);
        rest = &rest[length..];
    }
    Ok(scan.done)
}

struct Scan {
    dialect: Dialect,
    place: Place,
    /// The delimiter of the body, such as `$$`, that contains the current place.
    body: Option<String>,
    /// Within MySQL's `/*! … */`, which is code or a comment, depending on the server's version.
    is_conditional: bool,
    done: Zeroizing<String>,
}

impl Scan {
    fn new(dialect: Dialect, capacity: usize) -> Self {
        Self {
            dialect,
            place: Place::Bare,
            body: None,
            is_conditional: false,
            done: Zeroizing::new(String::with_capacity(capacity)),
        }
    }

    /// What looks like a comment between `$$` may be part of a text.
    const fn is_in_comment(&self) -> bool {
        self.body.is_none() && matches!(self.place, Place::LineComment | Place::Comment { .. })
    }

    /// Follows the statement by one token. Returns its length in bytes.
    fn step(&mut self, rest: &str, next: char) -> usize {
        if let Some(body) = &self.body
            && rest.starts_with(body.as_str())
        {
            let length = body.len();
            (self.body, self.place) = (None, Place::Bare);
            return length;
        }
        let one = next.len_utf8();
        match self.place {
            Place::Bare => return self.step_bare(rest, next),
            Place::Quoted { by, backslash } => {
                if backslash && next == '\\' {
                    return one + rest[one..].chars().next().map_or(0, char::len_utf8);
                }
                // A doubled quote ends the text and begins it again, which has the same result.
                if next == by {
                    self.place = Place::Bare;
                }
            }
            Place::LineComment => {
                if next == '\n' || (next == '\r' && self.dialect == Dialect::PostgreSql) {
                    self.place = Place::Bare;
                }
            }
            Place::Comment { depth } => {
                if rest.starts_with("*/") {
                    self.place = match depth {
                        1 => Place::Bare,
                        _ => Place::Comment { depth: depth - 1 },
                    };
                    return 2;
                }
                if self.dialect == Dialect::PostgreSql && rest.starts_with("/*") {
                    self.place = Place::Comment { depth: depth + 1 };
                    return 2;
                }
            }
        }
        one
    }

    fn step_bare(&mut self, rest: &str, next: char) -> usize {
        let mysql = self.dialect == Dialect::MySql;
        let word = |c: char| c.is_alphanumeric() || c == '_' || c == '$';
        let mut before = self.done.chars().rev();
        let previous = before.next();
        match next {
            '\'' | '"' => {
                let escapes = next == '\''
                    && matches!(previous, Some('e' | 'E'))
                    && !before.next().is_some_and(word);
                self.place = Place::Quoted { by: next, backslash: mysql || escapes };
            }
            '`' if mysql => {
                self.place = Place::Quoted { by: next, backslash: false };
            }
            '#' if mysql => self.place = Place::LineComment,
            '-' if rest.starts_with("--") => {
                let third = rest.chars().nth(2);
                if !mysql || third.is_none_or(char::is_whitespace) {
                    self.place = Place::LineComment;
                }
            }
            '/' if mysql && (rest.starts_with("/*!") || rest.starts_with("/*M!")) => {
                self.is_conditional = true
            }
            '*' if rest.starts_with("*/") => self.is_conditional = false,
            '/' if rest.starts_with("/*") => {
                self.place = Place::Comment { depth: 1 };
                return 2;
            }
            '$' if !mysql && self.body.is_none() && !previous.is_some_and(word) => {
                if let Some(end) = rest[1..].find('$')
                    && rest[1..=end].chars().all(|c| c.is_alphanumeric() || c == '_')
                {
                    self.body = Some(rest[..end + 2].to_owned());
                    return end + 2;
                }
            }
            _ => {}
        }
        next.len_utf8()
    }

    fn insert(&mut self, name: &str, after: &str, values: Values<'_>) -> Result<(), Error> {
        let error = |why| {
            let placeholder = name.chars().take(32).collect();
            Err(Error::Insert { placeholder, why })
        };
        let value = match name {
            "name" | "username" => values.name,
            "password" if !values.hash.is_empty() && self.follows_password() => values.hash,
            "password" => values.password,
            "expiration" => values.expiration,
            _ => {
                return error(
                    "the placeholders are name, password and expiration; unlike Vault, Holdfast does not send others as they are: write a literal as { {word} }",
                );
            }
        };
        // Escaping at most doubles the value.
        if self.done.len() + 2 * value.len() > RENDERED_BYTES_MAX {
            return error("the statement would be longer than 1 MiB");
        }
        if value.contains('\0') {
            return error("the value contains a zero character");
        }
        if self.is_conditional && value.contains(['*', '/']) {
            return error("the value contains * or /, which are not possible between /*! and */");
        }
        if let Some(body) = &self.body {
            // The body may contain statements within text, where this escaping would not suffice.
            let nested = value.contains(['\'', '"', '\\']);
            let beside = after.starts_with('$') || self.done.ends_with('$');
            if nested || value.contains(body.as_str()) || (beside && value.contains('$')) {
                return error("the value contains quotes, which are not possible between $$");
            }
        }
        match self.place {
            Place::Quoted { by, backslash } => {
                for c in value.chars() {
                    if c == by || (backslash && c == '\\') {
                        self.done.push(c);
                    }
                    self.done.push(c);
                }
            }
            Place::Bare if value.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') => {
                self.done.push_str(value);
            }
            Place::Bare => return error("put it in quotes"),
            Place::LineComment | Place::Comment { .. } => {
                if name == "password" || value.contains(['*', '/', '\n', '\r']) {
                    return error("it is in a comment between $$");
                }
                self.done.push_str(value);
            }
        }
        Ok(())
    }

    /// Whether the place is the beginning of the text after the keyword `PASSWORD`.
    fn follows_password(&self) -> bool {
        let plain = Place::Quoted { by: '\'', backslash: false };
        let before = self.done.strip_suffix('\'').unwrap_or_default().trim_end();
        let keyword =
            before.len().checked_sub("password".len()).and_then(|start| before.get(start..));
        self.place == plain && keyword.is_some_and(|word| word.eq_ignore_ascii_case("password"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn insert(text: &str, dialect: Dialect, value: &str) -> Option<String> {
        let values = Values {
            name: value,
            password: value,
            hash: "SCRAM-SHA-256$4096:salt$a:b",
            expiration: "2030-01-01 00:00:00+0000",
        };
        let rendered = render(text, dialect, values).ok()?;
        Some((*rendered).clone())
    }

    #[test]
    fn statements_can_be_json_or_base64() {
        let written = [r#"["a", "b"]"#, "WyJjIiwi\nZCJd", "ZTsgZg==", " ", "ROLLBACK"];
        let expected = ["a", "b", "c", "d", "e; f", "ROLLBACK"];
        assert_eq!(decode(&written.map(str::to_owned)), expected);
    }

    #[test]
    fn only_semicolons_between_statements_split() {
        use Dialect::{MySql, PostgreSql};
        for (dialect, entry, expected) in [
            (MySql, "a;; ;b;", "a|b"),
            (MySql, "a '\\';' `;` # ;\n;b", "a '\\';' `;` # ;\n|b"),
            (MySql, "IF a THEN b; end IF", "IF a THEN b; end IF"),
            (PostgreSql, "DO $x$ a; END $x$;é", "DO $x$ a; END $x$|é"),
            (PostgreSql, "a (b; c) /*;*/;'\\';d", "a (b; c) /*;*/|'\\'|d"),
        ] {
            let texts: Vec<_> =
                split_entry(entry, dialect).into_iter().map(|one| one.text).collect();
            assert_eq!(texts.join("|"), expected);
        }
    }

    #[test]
    fn repeated_values_are_limited() {
        let value = "a".repeat(1000);
        let repeated = |count| insert(&"'{{name}}' ".repeat(count), Dialect::MySql, &value);
        assert!(repeated(1000).is_some());
        assert!(repeated(1100).is_none());
    }

    #[test]
    fn values_cannot_leave_their_quotes() {
        use Dialect::{MySql, PostgreSql};
        for (dialect, text, value, expected) in [
            (PostgreSql, "'{{name}}'", r"a'b\", Some(r"'a''b\'")),
            (PostgreSql, "\"{{ username }}\"", "a\"b'", Some("\"a\"\"b'\"")),
            (PostgreSql, "E'{{name}}'", r"a\'", Some(r"E'a\\'''")),
            (PostgreSql, "LIKE'{{name}}'", r"a\", Some(r"LIKE'a\'")),
            (PostgreSql, "'it''s {{name}}'", "'", Some("'it''s '''")),
            (PostgreSql, "{{name}}", "a_1", Some("a_1")),
            (PostgreSql, "{{name}}", "a-1", None),
            (PostgreSql, "/* ' /* */ {{name}} */", "*/", Some("/* ' /* */ {{name}} */")),
            (PostgreSql, "$$ -- {{name}}\n$$", "a", Some("$$ -- a\n$$")),
            (PostgreSql, "$$ -- {{name}}\n$$", "a\nb", None),
            (MySql, "/*!8 '{{name}}' */", "a", Some("/*!8 'a' */")),
            (MySql, "/*!8 '{{name}}' */", "*/", None),
            (PostgreSql, "-- '\n'{{name}}'", "'", Some("-- '\n''''")),
            (PostgreSql, "DO $$ '{{name}}' $$ '{{name}}'", "a", Some("DO $$ 'a' $$ 'a'")),
            (PostgreSql, "DO $x$ '{{name}}' $x$", "a'", None),
            (PostgreSql, "DO $x$ '{{name}}' $x$", "$x$", None),
            (PostgreSql, "DO $$ ' $$ \"{{name}}\"", "'\"", Some("DO $$ ' $$ \"'\"\"\"")),
            (PostgreSql, "$${{name}}$$", "a$", None),
            (MySql, "'{{name}}'@'%'", r"a\'", Some(r"'a\\'''@'%'")),
            (MySql, r"'\'{{name}}'", "'", Some(r"'\''''")),
            (MySql, "`{{name}}` # {{name}}", "a`", Some("`a``` # {{name}}")),
            (MySql, "`{{name}}`", "a`\\", Some("`a``\\`")),
            (MySql, "1--'{{name}}'", "'", Some("1--''''")),
            (PostgreSql, "'{{other}}'", "a", None),
            (PostgreSql, "'{{1,2},{3}}'", "a", Some("'{{1,2},{3}}'")),
            (PostgreSql, "'{{1}}{{{name}}}'", "a", Some("'{{1}}{a}'")),
        ] {
            assert_eq!(insert(text, dialect, value).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn password_is_hashed_only_after_its_keyword() {
        let text = "CREATE ROLE \"x\" Password '{{password}}' VALID UNTIL '{{expiration}}'; SELECT '{{password}}'";
        assert_eq!(
            insert(text, Dialect::PostgreSql, "p").unwrap(),
            "CREATE ROLE \"x\" Password 'SCRAM-SHA-256$4096:salt$a:b' VALID UNTIL '2030-01-01 00:00:00+0000'; SELECT 'p'"
        );
        let body = "DO $$ ALTER ROLE x PASSWORD '{{password}}' $$";
        assert!(insert(body, Dialect::PostgreSql, "p").unwrap().contains("SCRAM"));
    }
}
