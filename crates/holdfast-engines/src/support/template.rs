//! Templates for names of accounts: the part of Go's template language that Vault documents for them.
//!
//! ```text
//! {{ printf "v-%s-%s" (.DisplayName | truncate 8) (random 20) | truncate 63 }}
//! ```
//!
//! Every value is charged to a [`Budget`] before it is allocated, and is read by at most one function.
//! So memory and time are linear in the size of the template plus the budget.

use data_encoding::{BASE64, HEXLOWER};
use holdfast_contract::{Context, Refusal};
use sha2::{Digest, Sha256};
use std::cell::Cell;
use time::OffsetDateTime;

/// Maximum size of a username, name or LDIF template in bytes.
const TEMPLATE_BYTES_MAX: usize = 64 * 1024;
/// Maximum total size of the values that one evaluation of a template computes in bytes.
pub(crate) const COMPUTED_BYTES_MAX: usize = 256 * 1024;
/// Maximum nesting depth of parentheses in a template.
const DEPTH_MAX: u32 = 8;
/// Maximum length of a generated username in characters.
const NAME_MAX: usize = 255;
/// Minimum number of random characters in a generated username.
const RANDOM_MIN: usize = 8;
const LETTERS: &[u8; 62] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";

/// What a template can use.
pub(crate) struct Facts<'a> {
    pub(crate) display_name: &'a str,
    pub(crate) role_name: &'a str,
    pub(crate) now_ms: u64,
    /// Fills a buffer with random bytes.
    pub(crate) fill: &'a dyn Fn(&mut [u8]),
}

/// The bytes that an evaluation may still compute. The templates of one LDIF text share a budget.
pub(crate) struct Budget(Cell<usize>);

impl Budget {
    pub(crate) const fn new() -> Self {
        Self(Cell::new(COMPUTED_BYTES_MAX))
    }

    fn charge(&self, bytes: usize) -> Result<(), &'static str> {
        let left = self.0.get().checked_sub(bytes);
        self.0.set(left.ok_or(
            "the template computes more than 256 KiB, including intermediate values; use fewer or shorter replacements",
        )?);
        Ok(())
    }

    /// Computes a value of at most `bytes` bytes, if the budget allows it.
    fn compute(
        &self,
        bytes: usize,
        value: impl FnOnce() -> String,
    ) -> Result<String, &'static str> {
        self.charge(bytes)?;
        let value = value();
        debug_assert!(value.len() <= bytes, "a value is larger than its charge");
        Ok(value)
    }
}

/// Creates a name. The error says what is wrong with the template.
pub(crate) fn render(template: &str, facts: &Facts<'_>) -> Result<String, &'static str> {
    let name = expand(template, facts, &[], &str::to_owned, &Budget::new())?;
    // Other characters could have a meaning in statements.
    let plain = |c: char| {
        if c.is_ascii_alphanumeric() || "-_.@".contains(c) {
            c
        } else {
            '_'
        }
    };
    let name: String = name.chars().map(plain).collect();
    if name.is_empty() || name.len() > NAME_MAX {
        return Err("the name must have 1 to 255 characters");
    }
    Ok(name)
}

/// Replaces what is between `{{` and `}}` by its value, in the form that `insert` gives it. `fields` are further fields with
/// their values.
pub(crate) fn expand(
    template: &str,
    facts: &Facts<'_>,
    fields: &[(&str, &str)],
    insert: &dyn Fn(&str) -> String,
    budget: &Budget,
) -> Result<String, &'static str> {
    if template.len() > TEMPLATE_BYTES_MAX {
        return Err("the template is longer than 64 KiB");
    }
    let mut text = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("{{") {
        let (code, after) = after.split_once("}}").ok_or("there is no }} for a {{")?;
        let mut tokens = tokens(code)?;
        tokens.reverse();
        let mut evaluation = Evaluation {
            tokens,
            facts,
            fields,
            budget,
        };
        text.push_str(before);
        text.push_str(&insert(&evaluation.pipeline(0)?));
        if !evaluation.tokens.is_empty() {
            return Err("there is a ) without a (");
        }
        rest = after;
    }
    text.push_str(rest);
    Ok(text)
}

/// Replaces fixed placeholders such as `{{role_name}}`. Other text is copied, and inserted values are not
/// searched for placeholders. `None` if the result would be longer than `bytes_max`.
pub(crate) fn substitute(
    template: &str,
    values: &[(&str, &str)],
    bytes_max: usize,
) -> Option<String> {
    let mut text = String::new();
    let mut rest = template;
    while let Some(next) = rest.chars().next() {
        let known = values.iter().find(|(name, _)| rest.starts_with(name));
        let literal = &rest[..next.len_utf8()];
        let (read, piece) = known.copied().unwrap_or((literal, literal));
        if text.len() + piece.len() > bytes_max {
            return None;
        }
        text.push_str(piece);
        rest = &rest[read.len()..];
    }
    Some(text)
}

/// A name for a new account of the caller.
pub(crate) fn new_name(ctx: &Context<'_>, template: &str, role: &str) -> Result<String, Refusal> {
    let facts = Facts {
        display_name: ctx.caller.map_or("", |caller| &caller.display_name),
        role_name: role,
        now_ms: ctx.stamp_ms(),
        fill: &|bytes| ctx.txn.fill_random(bytes),
    };
    render(template, &facts).map_err(|why| Refusal::field("username_template", why))
}

/// Refuses templates whose names are not unique. Otherwise a new account could replace an existing one, which would be
/// removed with the lease.
pub(crate) fn check(template: &str) -> Result<(), Refusal> {
    let long = "x".repeat(64);
    let with = |random: u8, text: &str| {
        let facts = Facts {
            display_name: text,
            role_name: text,
            now_ms: 0,
            fill: &|bytes| bytes.fill(random),
        };
        render(template, &facts).map_err(|why| Refusal::field("username_template", why))
    };
    // A long name must not displace the random part.
    for text in ["x", &long] {
        let (one, other) = (with(0, text)?, with(0x11, text)?);
        let differing = one.bytes().zip(other.bytes()).filter(|(a, b)| a != b);
        if differing.count() < RANDOM_MIN {
            let text = format!("must give names with at least {RANDOM_MIN} random characters");
            return Err(Refusal::field("username_template", &text));
        }
    }
    Ok(())
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    /// The name of a function.
    Word(String),
    /// A field such as `.RoleName`, without the dot.
    Field(String),
    /// A text or a number.
    Value(String),
    Pipe,
    Open,
    Close,
}

fn tokens(code: &str) -> Result<Vec<Token>, &'static str> {
    let mut found = Vec::new();
    let mut rest = code.trim();
    while let Some(first) = rest.chars().next() {
        let (token, length) = match first {
            '|' => (Token::Pipe, 1),
            '(' => (Token::Open, 1),
            ')' => (Token::Close, 1),
            '"' | '`' => {
                let end = rest[1..].find(first).ok_or("a text has no end")?;
                let text = &rest[1..=end];
                if text.contains('\\') {
                    return Err("texts cannot contain backslashes");
                }
                (Token::Value(text.to_owned()), end + 2)
            }
            _ => {
                let end = rest.find(|c: char| c.is_whitespace() || "|()\"`".contains(c));
                let word = &rest[..end.unwrap_or(rest.len())];
                let token = match word.strip_prefix('.') {
                    Some(field) => Token::Field(field.to_owned()),
                    None if word.bytes().all(|byte| byte.is_ascii_digit()) => {
                        Token::Value(word.to_owned())
                    }
                    None => Token::Word(word.to_owned()),
                };
                (token, word.len())
            }
        };
        found.push(token);
        rest = rest[length..].trim_start();
    }
    Ok(found)
}

struct Evaluation<'a> {
    /// The tokens that are left, last one first.
    tokens: Vec<Token>,
    facts: &'a Facts<'a>,
    fields: &'a [(&'a str, &'a str)],
    budget: &'a Budget,
}

impl Evaluation<'_> {
    /// Commands separated by `|`. Each gets the result of the one before it as its last argument.
    fn pipeline(&mut self, depth: u32) -> Result<String, &'static str> {
        if depth > DEPTH_MAX {
            return Err("there are too many nested parentheses");
        }
        let mut result = None;
        loop {
            let function = match self.tokens.last() {
                Some(Token::Word(_)) => self.tokens.pop(),
                _ => None,
            };
            let mut values = Vec::new();
            while let Some(value) = self.operand(depth)? {
                values.push(value);
            }
            values.extend(result);
            let value = match function {
                Some(Token::Word(name)) => self.call(&name, &values)?,
                _ if values.len() == 1 => values.remove(0),
                _ => return Err("a command must be a function with its arguments, or one value"),
            };
            if self.tokens.last() != Some(&Token::Pipe) {
                return Ok(value);
            }
            self.tokens.pop();
            result = Some(value);
        }
    }

    fn operand(&mut self, depth: u32) -> Result<Option<String>, &'static str> {
        match self.tokens.pop() {
            Some(Token::Value(value)) => Ok(Some(value)),
            Some(Token::Field(name)) => self.field(&name).map(Some),
            // Functions without arguments can be arguments.
            Some(Token::Word(name)) => self.call(&name, &[]).map(Some),
            Some(Token::Open) => {
                let value = self.pipeline(depth + 1)?;
                if self.tokens.pop() != Some(Token::Close) {
                    return Err("there is a ( without a )");
                }
                Ok(Some(value))
            }
            Some(end) => {
                self.tokens.push(end);
                Ok(None)
            }
            None => Ok(None),
        }
    }

    fn field(&self, name: &str) -> Result<String, &'static str> {
        let known = self.fields.iter().find(|(known, _)| *known == name);
        let value = match (name, known) {
            (_, Some((_, value))) => *value,
            ("DisplayName", None) => self.facts.display_name,
            ("RoleName", None) => self.facts.role_name,
            _ if self.fields.is_empty() => return Err("the fields are .DisplayName and .RoleName"),
            _ => return Err("there is an unknown field"),
        };
        self.budget.compute(value.len(), || value.to_owned())
    }

    fn call(&self, name: &str, values: &[String]) -> Result<String, &'static str> {
        let values: Vec<&str> = values.iter().map(String::as_str).collect();
        let (budget, now_ms) = (self.budget, self.facts.now_ms);
        match (name, values.as_slice()) {
            ("printf", [form, values @ ..]) => {
                // `%q` adds two quotes, which take the place of the verb.
                budget.charge(form.len() + values.iter().map(|one| one.len()).sum::<usize>())?;
                printf(form, values)
            }
            ("uppercase", [text]) => {
                let bytes = text.chars().flat_map(char::to_uppercase);
                budget.compute(bytes.map(char::len_utf8).sum(), || text.to_uppercase())
            }
            ("lowercase", [text]) => {
                let bytes = text.chars().flat_map(char::to_lowercase);
                budget.compute(bytes.map(char::len_utf8).sum(), || text.to_lowercase())
            }
            ("replace", [from, to, text]) => {
                let count = text.matches(from).count();
                let kept = text.len() - count * from.len();
                let bytes = count.saturating_mul(to.len()).saturating_add(kept);
                budget.compute(bytes, || text.replace(from, to))
            }
            ("truncate", [length, text]) => {
                let end = text.char_indices().nth(number(length)?);
                let kept = &text[..end.map_or(text.len(), |(at, _)| at)];
                budget.compute(kept.len(), || kept.to_owned())
            }
            ("truncate_sha256", [length, text]) => {
                let length = number(length)?;
                budget.charge(text.len().min(4 * length))?;
                truncate_sha256(length, text)
            }
            ("sha256", [text]) => {
                budget.compute(64, || HEXLOWER.encode(&Sha256::digest(text.as_bytes())))
            }
            ("base64", [text]) => budget.compute(BASE64.encode_len(text.len()), || {
                BASE64.encode(text.as_bytes())
            }),
            ("utf16le", [text]) => {
                budget.charge(2 * text.len())?;
                utf16le(text)
            }
            ("random", [length]) => {
                let length = number(length)?;
                budget.compute(length, || self.random(length))
            }
            ("unix_time", []) => budget.compute(20, || (now_ms / 1000).to_string()),
            ("unix_time_millis", []) => budget.compute(20, || now_ms.to_string()),
            ("timestamp", [form]) => budget.compute(form.len(), || timestamp(form, now_ms / 1000)),
            ("uuid", []) => budget.compute(36, || self.uuid()),
            _ => Err("there is an unknown function, or the wrong number of arguments"),
        }
    }

    fn random(&self, length: usize) -> String {
        let mut text = String::new();
        while text.len() < length {
            let mut bytes = [0; 32];
            (self.facts.fill)(&mut bytes);
            // Larger bytes are discarded, so that all characters are equally likely.
            let usable = bytes.iter().filter(|byte| **byte < 248);
            let letters =
                usable.map(|byte| char::from(LETTERS[usize::from(*byte) % LETTERS.len()]));
            text.extend(letters.take(length - text.len()));
        }
        text
    }

    fn uuid(&self) -> String {
        let mut bytes = [0; 16];
        (self.facts.fill)(&mut bytes);
        holdfast_types::uuid_v4(bytes)
    }
}

fn number(text: &str) -> Result<usize, &'static str> {
    let number = text.parse().ok().filter(|number| *number <= NAME_MAX);
    number.ok_or("lengths must be numbers up to 255")
}

fn printf(form: &str, values: &[&str]) -> Result<String, &'static str> {
    let mut text = String::new();
    let mut values = values.iter();
    let mut form = form.chars();
    while let Some(c) = form.next() {
        match (c, form.as_str().chars().next()) {
            ('%', Some('%')) => text.push('%'),
            ('%', Some('s' | 'd' | 'v')) => {
                text.push_str(values.next().ok_or("printf has too few values")?);
            }
            // Without escapes: Active Directory expects passwords between quotes as they are.
            ('%', Some('q')) => {
                let value = values.next().ok_or("printf has too few values")?;
                text.extend(["\"", value, "\""]);
            }
            ('%', _) => return Err("printf supports %s, %d, %v and %q"),
            _ => {
                text.push(c);
                continue;
            }
        }
        form.next();
    }
    if values.next().is_some() {
        return Err("printf has too many values");
    }
    Ok(text)
}

/// The bytes of a text in UTF-16. Those of other characters than ASCII would not be a text.
fn utf16le(text: &str) -> Result<String, &'static str> {
    if !text.is_ascii() {
        return Err("utf16le supports only ASCII characters");
    }
    Ok(text.chars().flat_map(|c| [c, '\0']).collect())
}

/// Replaces the end of a long text by 8 characters of its hash.
fn truncate_sha256(length: usize, text: &str) -> Result<String, &'static str> {
    let kept = length.checked_sub(8).filter(|kept| *kept > 0);
    let kept = kept.ok_or("the length for truncate_sha256 must be more than 8")?;
    if text.chars().count() <= length {
        return Ok(text.to_owned());
    }
    let start: String = text.chars().take(kept).collect();
    let hash = HEXLOWER.encode(&Sha256::digest(&text.as_bytes()[start.len()..]));
    Ok(start + &hash[..8])
}

/// Formats a time in UTC in the way of Go, where parts of an example time stand for the parts of the time.
pub(crate) fn timestamp(form: &str, seconds: u64) -> String {
    let seconds = i64::try_from(seconds).unwrap_or_default();
    let time = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let mut text = String::new();
    let mut rest = form;
    while let Some(next) = rest.chars().next() {
        let parts = [
            ("2006", i64::from(time.year())),
            ("01", i64::from(u8::from(time.month()))),
            ("02", i64::from(time.day())),
            ("15", i64::from(time.hour())),
            ("04", i64::from(time.minute())),
            ("05", i64::from(time.second())),
        ];
        let known = parts.iter().find(|(part, _)| rest.starts_with(part));
        let length = if let Some((part, value)) = known {
            text.push_str(&format!("{value:02}"));
            part.len()
        } else {
            text.push(next);
            next.len_utf8()
        };
        rest = &rest[length..];
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(template: &str) -> Result<String, &'static str> {
        let facts = Facts {
            display_name: "token-with-display-name",
            role_name: "my_custom_database_role",
            now_ms: 1_234_567_890_123,
            fill: &|bytes| {
                let letters = (0..).zip(bytes);
                letters.for_each(|(letter, byte)| *byte = letter);
            },
        };
        render(template, &facts)
    }

    #[test]
    fn documented_templates_give_documented_names() {
        let usual = "{{printf \"v_%s_%s_%s_%s\" (.DisplayName | truncate 8) (.RoleName | truncate 8) (random 20) (unix_time) | truncate 45}}";
        let hashed = "{{ \"abcdefghijklmnopqrstuvwxyz\" | truncate_sha256 20 }}";
        for (template, expected) in [
            (
                "{{.DisplayName}}_{{.RoleName}}",
                "token-with-display-name_my_custom_database_role",
            ),
            (usual, "v_token-wi_my_custo_abcdefghijklmnopqrst_1234"),
            (hashed, "abcdefghijkl872808ff"),
            (
                "FOO_{{.DisplayName | replace \"-\" \"_\" | uppercase}}_{{timestamp \"2006_01_02T15_04_05Z\"}}",
                "FOO_TOKEN_WITH_DISPLAY_NAME_2009_02_13T23_31_30Z",
            ),
            ("{{uuid}}", "00010203-0405-4607-8809-0a0b0c0d0e0f"),
            ("a'; DROP {{`\"`}}", "a___DROP__"),
        ] {
            assert_eq!(name(template).as_deref(), Ok(expected), "{template}");
        }
    }

    #[test]
    fn names_without_random_part_are_refused() {
        for (template, expected) in [
            ("{{.RoleName}}-{{random 8}}", true),
            ("{{uuid}}", true),
            ("{{.RoleName}}", false),
            ("{{.RoleName}}-{{unix_time}}-{{random 7}}", false),
            (
                "{{printf \"%s-%s\" .RoleName (random 20) | truncate 64}}",
                false,
            ),
        ] {
            assert_eq!(check(template).is_ok(), expected, "{template}");
        }
    }

    #[test]
    fn wrong_templates_are_refused() {
        for template in [
            "",
            "{{.DisplayName",
            "{{.Password}}",
            "{{random}}",
            "{{random 256}}",
            "{{(random 2}}",
            "{{random 2)}}",
            "{{printf \"%s\"}}",
            "{{env \"HOME\"}}",
            "{{}}",
            &format!("{{{{{}random 1{}}}}}", "(".repeat(50), ")".repeat(50)),
        ] {
            assert!(name(template).is_err(), "{template}");
        }
    }

    #[test]
    fn every_function_is_charged_to_the_budget() {
        let tenfold = " | replace \"a\" \"aaaaaaaaaa\"";
        let large = format!("\"a\"{}", tenfold.repeat(4));
        assert!(name(&format!("{{{{{large} | truncate 8}}}}")).is_ok());
        for code in [
            format!("\"a\"{}", tenfold.repeat(30)),
            format!("\"a\"{}", " | replace \"\" \"bbbbbbbbbb\"".repeat(30)),
            format!("\"a\"{}", " | base64".repeat(200)),
            format!("\"a\"{}", " | utf16le".repeat(64)),
            format!("{large}{}", " | uppercase".repeat(30)),
            format!("{large}{}", " | lowercase".repeat(30)),
            format!("{large}{}", " | timestamp".repeat(30)),
            format!("{large}{}", " | printf \"%s\"".repeat(30)),
            format!("printf \"\"{}", " (random 255)".repeat(2000)),
            format!("printf \"\"{}", " uuid".repeat(10_000)),
            format!("{large} | truncate 1}}}}{{{{").repeat(30) + "1",
        ] {
            let error = name(&format!("{{{{{code} | truncate 8}}}}")).unwrap_err();
            assert!(error.contains("256 KiB"), "{error}: {code:.60}");
        }
        let error = name(&"a".repeat(TEMPLATE_BYTES_MAX + 1)).unwrap_err();
        assert!(error.contains("64 KiB"), "{error}");
    }

    #[test]
    fn substituted_values_are_limited_and_not_searched() {
        let values = [("{{a}}", "{{b}}"), ("{{b}}", "ü")];
        let fill = |bytes_max| substitute("{{a}}-{{b}}-{{c}}", &values, bytes_max);
        assert_eq!(fill(14).as_deref(), Some("{{b}}-ü-{{c}}"));
        assert_eq!(fill(13), None);
    }
}
