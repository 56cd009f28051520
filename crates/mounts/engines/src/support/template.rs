//! Templates for names of accounts and copies, and for LDIF: Go's language with Vault's functions.
//!
//! ```text
//! {{ printf "v-%s-%s" (.DisplayName | truncate 8) (random 20) | truncate 63 }}
//! ```
//!
//! Tenants write these templates. So no function reads the environment or a file, and every value
//! is charged to a [`Budget`] before it is allocated.

use data_encoding::{BASE64, HEXLOWER};
use holdfast_contract::{Context, Refusal};
use holdfast_template::{
    Call, Error, Functions, Limits, Outcome, Settings, Syntax, Template, Value,
};
use sha2::{Digest, Sha256};
use std::borrow::Cow;
use time::OffsetDateTime;

/// Maximum size of a username, name or LDIF template in bytes.
const TEMPLATE_BYTES_MAX: usize = 64 * 1024;
/// Maximum total size of the values that one evaluation of a template computes in bytes.
pub(crate) const COMPUTED_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of actions, operands and iterations in one evaluation of a username, name or
/// LDIF template.
const STEPS_MAX: usize = 100_000;
/// Maximum nesting depth of blocks, parentheses and template calls in a username, name or LDIF
/// template.
const DEPTH_MAX: usize = 32;
/// Maximum length of a generated username in characters.
const NAME_MAX: usize = 255;
/// Minimum number of random characters in a generated username.
const RANDOM_MIN: usize = 8;
/// What a name keeps besides letters and digits. Other characters could have a meaning in statements.
const PUNCTUATION: &str = "-_.@";
const LETTERS: &[u8; 62] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";

/// What a template can use.
pub struct Facts<'a> {
    pub display_name: &'a str,
    pub role_name: &'a str,
    pub now_ms: u64,
    /// Fills a buffer with random bytes.
    pub fill: &'a dyn Fn(&mut [u8]),
}

/// What an evaluation may still use. The templates of one LDIF text share a budget.
pub struct Budget(holdfast_template::Budget);

impl Default for Budget {
    fn default() -> Self {
        Self::new()
    }
}

impl Budget {
    pub const fn new() -> Self {
        Self(holdfast_template::Budget::new(Limits {
            bytes: COMPUTED_BYTES_MAX,
            too_large: "the template computes more than 256 KiB, including intermediate values; use fewer or shorter replacements",
            steps: STEPS_MAX,
            depth: DEPTH_MAX,
        }))
    }
}

/// What is wrong with a template.
enum Wrong {
    AtLine(Error),
    Whole(&'static str),
}

impl Wrong {
    const fn summary(&self) -> &'static str {
        match self {
            Self::AtLine(error) => error.summary(),
            Self::Whole(why) => why,
        }
    }

    fn refusal(&self) -> Refusal {
        match self {
            Self::AtLine(error) => Refusal::field("username_template", &error.to_string()),
            Self::Whole(why) => Refusal::field("username_template", why),
        }
    }
}

/// Creates a name. The error says what is wrong with the template.
pub(crate) fn render(template: &str, facts: &Facts<'_>) -> Result<String, &'static str> {
    plain_name(template, facts, PUNCTUATION).map_err(|wrong| wrong.summary())
}

/// Replaces all characters but ASCII letters, digits and `punctuation` by `_`.
pub(crate) fn plain_chars(name: &str, punctuation: &str) -> impl Iterator<Item = char> {
    let is_plain = move |c: char| c.is_ascii_alphanumeric() || punctuation.contains(c);
    name.chars().map(move |c| if is_plain(c) { c } else { '_' })
}

fn plain_name(template: &str, facts: &Facts<'_>, punctuation: &str) -> Result<String, Wrong> {
    let name = evaluate(template, facts, &[], &str::to_owned, &Budget::new())?;
    let name: String = plain_chars(&name, punctuation).collect();
    if name.is_empty() || name.len() > NAME_MAX {
        return Err(Wrong::Whole("the name must have 1 to 255 characters"));
    }
    Ok(name)
}

/// Evaluates a template. `insert` gives the output of each action its final form. `fields` are
/// further fields with their values.
pub fn expand(
    template: &str,
    facts: &Facts<'_>,
    fields: &[(&str, &str)],
    insert: &dyn Fn(&str) -> String,
    budget: &Budget,
) -> Result<String, &'static str> {
    evaluate(template, facts, fields, insert, budget).map_err(|wrong| wrong.summary())
}

fn evaluate(
    template: &str,
    facts: &Facts<'_>,
    fields: &[(&str, &str)],
    insert: &dyn Fn(&str) -> String,
    budget: &Budget,
) -> Result<String, Wrong> {
    if template.len() > TEMPLATE_BYTES_MAX {
        return Err(Wrong::Whole("the template is longer than 64 KiB"));
    }
    let syntax = Syntax { is_lenient: true, ..Syntax::default() };
    let template = Template::parse(template, syntax, facts).map_err(Wrong::AtLine)?;
    let usual = [("DisplayName", facts.display_name), ("RoleName", facts.role_name)];
    let fields = fields.iter().chain(&usual);
    let dot = Value::structure("fields", fields.map(|&(name, text)| (name, text.into())));
    let settings = Settings {
        functions: facts,
        budget: &budget.0,
        fails_on_missing_key: true,
        insert: &|bytes| match str::from_utf8(&bytes) {
            Ok(text) => insert(text).into_bytes(),
            // Never valid, so that parts of a character cannot be joined after escaping.
            Err(_) => vec![0xff],
        },
    };
    let bytes = template.render(&dot, &settings).map_err(Wrong::AtLine)?;
    String::from_utf8(bytes).map_err(|_| Wrong::Whole("the result is not UTF-8"))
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
    new_name_with(ctx, template, role, PUNCTUATION)
}

/// The same for a system that accepts this punctuation.
pub(crate) fn new_name_with(
    ctx: &Context<'_>,
    template: &str,
    role: &str,
    punctuation: &str,
) -> Result<String, Refusal> {
    let facts = Facts {
        display_name: ctx.caller.map_or("", |caller| &caller.display_name),
        role_name: role,
        now_ms: ctx.txn.date(ctx.stamp_ms()).unix_ms(),
        fill: &|bytes| ctx.txn.fill_random(bytes),
    };
    plain_name(template, &facts, punctuation).map_err(|wrong| wrong.refusal())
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
        plain_name(template, &facts, PUNCTUATION).map_err(|wrong| wrong.refusal())
    };
    // A long name must not displace the random part.
    for text in ["x", &long] {
        let (one, other) = (with(0, text)?, with(0x11, text)?);
        let differing = one.bytes().zip(other.bytes()).filter(|(a, b)| a != b);
        if differing.count() < RANDOM_MIN {
            let text = format!(
                "must give names with at least {RANDOM_MIN} random characters; unlike Vault, Holdfast requires them so that no existing account is replaced: add {{{{random {RANDOM_MIN}}}}}"
            );
            return Err(Refusal::field("username_template", &text));
        }
    }
    Ok(())
}

/// Unlike Vault's, these functions accept a number for a string, and digits for a number.
impl Functions for Facts<'_> {
    fn signature(&self, name: &str) -> Option<&'static str> {
        Some(match name {
            "unix_time" | "unix_time_millis" | "uuid" => "",
            "uppercase" | "lowercase" | "sha256" | "base64" | "utf16le" => "a",
            "random" | "timestamp" => "a",
            "truncate" | "truncate_sha256" => "aa",
            "replace" => "aaa",
            "printf" => "aa*",
            _ => return None,
        })
    }

    fn call(&self, name: &str, call: &Call<'_>) -> Outcome {
        let texts: Option<Vec<_>> = call.rest(0).iter().map(text).collect();
        let texts: Vec<&str> = texts.iter().flatten().map(|text| &**text).collect();
        if name == "printf" {
            return printf(call, &texts);
        }
        let compute = |bytes: usize, value: &dyn Fn() -> Result<String, &'static str>| {
            call.budget().charge(bytes)?;
            let value = value()?;
            debug_assert!(value.len() <= bytes, "a value is larger than its charge");
            Ok(value.into())
        };
        match (name, texts.as_slice()) {
            ("uppercase", [text]) => {
                let bytes = text.chars().flat_map(char::to_uppercase);
                compute(bytes.map(char::len_utf8).sum(), &|| Ok(text.to_uppercase()))
            }
            ("lowercase", [text]) => {
                let bytes = text.chars().flat_map(char::to_lowercase);
                compute(bytes.map(char::len_utf8).sum(), &|| Ok(text.to_lowercase()))
            }
            ("replace", [from, to, text]) => {
                let count = text.matches(from).count();
                let kept = text.len() - count * from.len();
                let bytes = count.saturating_mul(to.len()).saturating_add(kept);
                compute(bytes, &|| Ok(text.replace(from, to)))
            }
            ("truncate", [length, text]) => {
                let end = text.char_indices().nth(number(length)?);
                let kept = &text[..end.map_or(text.len(), |(at, _)| at)];
                compute(kept.len(), &|| Ok(kept.to_owned()))
            }
            ("truncate_sha256", [length, text]) => {
                let length = number(length)?;
                compute(text.len().min(length.saturating_mul(4)), &|| truncate_sha256(length, text))
            }
            ("sha256", [text]) => compute(64, &|| Ok(HEXLOWER.encode(&Sha256::digest(text)))),
            ("base64", [text]) => {
                compute(BASE64.encode_len(text.len()), &|| Ok(BASE64.encode(text.as_bytes())))
            }
            ("utf16le", [text]) => compute(2 * text.len(), &|| utf16le(text)),
            ("random", [length]) => {
                let length = number(length)?;
                compute(length, &|| Ok(self.random(length)))
            }
            ("timestamp", [layout]) => {
                compute(2 * layout.len(), &|| Ok(time_of(layout, self.now_ms)))
            }
            ("unix_time", []) => compute(20, &|| Ok((self.now_ms / 1000).to_string())),
            ("unix_time_millis", []) => compute(20, &|| Ok(self.now_ms.to_string())),
            ("uuid", []) => compute(36, &|| Ok(self.uuid())),
            _ => Err("the arguments must be UTF-8 strings or integers".into()),
        }
    }
}

impl Facts<'_> {
    fn random(&self, length: usize) -> String {
        let mut text = String::new();
        while text.len() < length {
            let mut bytes = [0; 32];
            (self.fill)(&mut bytes);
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
        (self.fill)(&mut bytes);
        holdfast_types::uuid_v4(bytes)
    }
}

fn text(value: &Value) -> Option<Cow<'_, str>> {
    match value.bytes() {
        Some(bytes) => str::from_utf8(bytes).ok().map(Cow::Borrowed),
        None => value.integer().map(|number| number.to_string().into()),
    }
}

fn number(text: &str) -> Result<usize, &'static str> {
    text.parse().map_err(|_| "a length must be a number")
}

/// Go's `printf`, except that a format that does not match its values is an error.
///
/// In a format of only `%s`, `%d`, `%v` and `%q`, each of them accepts strings and integers, and
/// `%q` escapes nothing: Active Directory expects a password between quotes as it is.
fn printf(call: &Call<'_>, texts: &[&str]) -> Outcome {
    let plain = texts.first().and_then(|format| {
        let mut plain = String::new();
        let mut chars = format.chars();
        while let Some(next) = chars.next() {
            match (next == '%').then(|| chars.next()) {
                None => plain.push(next),
                Some(Some('%')) => plain.push_str("%%"),
                Some(Some('s' | 'd' | 'v')) => plain.push_str("%v"),
                Some(Some('q')) => plain.push_str("\"%v\""),
                Some(_) => return None,
            }
        }
        Some(plain)
    });
    let mut printer = call.printer();
    let format = plain.as_ref().map(String::as_bytes);
    printer.printf(format.unwrap_or(call.bytes(0)), call.rest(1))?;
    if printer.has_mistakes() {
        return Err("the values of printf do not match its format".into());
    }
    Ok(printer.finish().into())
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
    let kept = length
        .checked_sub(8)
        .filter(|kept| *kept > 0)
        .ok_or("the length for truncate_sha256 must be more than 8")?;
    if text.chars().count() <= length {
        return Ok(text.to_owned());
    }
    let start: String = text.chars().take(kept).collect();
    let hash = HEXLOWER.encode(&Sha256::digest(&text.as_bytes()[start.len()..]));
    Ok(start + &hash[..8])
}

/// Formats a time in UTC in the way of Go, where parts of an example time stand for the parts of the time.
pub(crate) fn timestamp(layout: &str, seconds: u64) -> String {
    time_of(layout, seconds.saturating_mul(1000))
}

fn time_of(layout: &str, ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000);
    holdfast_template::format_time(time.unwrap_or(OffsetDateTime::UNIX_EPOCH), layout)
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
                (0..).zip(bytes).for_each(|(letter, byte)| *byte = letter);
            },
        };
        render(template, &facts)
    }

    #[test]
    fn documented_templates_give_documented_names() {
        let usual = "{{printf \"v_%s_%s_%s_%s\" (.DisplayName | truncate 8) (.RoleName | truncate 8) (random 20) (unix_time) | truncate 45}}";
        let hashed = "{{ \"abcdefghijklmnopqrstuvwxyz\" | truncate_sha256 20 }}";
        for (template, expected) in [
            ("{{.DisplayName}}_{{.RoleName}}", "token-with-display-name_my_custom_database_role"),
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
    fn go_syntax_gives_gos_result() {
        for (template, expected) in [
            (r#"{{ if eq .RoleName "app" }}a{{ else }}b{{ end }}_{{ random 3 }}"#, "b_abc"),
            ("{{ $r := .RoleName | truncate 2 }}{{ $r }}{{ $r | len }}", "my2"),
            ("{{- slice .RoleName 3 9 -}}\n_{{- /* note */ -}} x", "custom_x"),
            (r#"{{ printf "%.5s-%03d\x41" .DisplayName 7 }}"#, "token-007A"),
            (r#"{{ with or "" .RoleName }}{{ truncate 300 . | len }}{{ end }}"#, "23"),
            (r#"{{ timestamp "Jan06.000" }}"#, "Feb09.123"),
        ] {
            assert_eq!(name(template).as_deref(), Ok(expected), "{template}");
        }
    }

    #[test]
    fn stored_templates_that_go_reads_differently_keep_their_result() {
        for (template, expected) in [
            (r#"{{printf "%d-%s" unix_time 5}}"#, "1234567890-5"),
            (r#"{{007}}{{random 010}}{{random "2"}}"#, "007abcdefghijab"),
            (r#"{{printf"%s%s"(random 1)"b"|replace 1 2}}"#, "ab"),
            (r#"{{printf "%q" `a"b` | len}}"#, "5"),
            (r#"{{"äöü" | truncate 2}}"#, "__"),
        ] {
            assert_eq!(name(template).as_deref(), Ok(expected), "{template}");
        }
    }

    #[test]
    fn loops_and_recursion_are_bounded() {
        let long = r#"{{$a := printf "%9999s" ""}}"#;
        for (template, expected) in [
            ("{{range 9000000000}}{{end}}".to_owned(), "too many steps"),
            ("{{range 9000}}0123456789012345678901234567890{{end}}".to_owned(), "256 KiB"),
            (format!("{long}{{{{range 999}}}}{{{{$a}}}}{{{{end}}}}"), "256 KiB"),
            (format!("{long}{{{{range 999}}}}{{{{eq $a $a}}}}{{{{end}}}}"), "too many steps"),
            (r#"{{$a := "a"}}{{range 99}}{{$a = print $a $a}}{{end}}"#.to_owned(), "256 KiB"),
            (r#"{{define "a"}}{{template "a"}}{{end}}{{template "a"}}"#.to_owned(), "too deeply"),
            ("{{if 1}}".repeat(8000), "64 levels"),
            ("{{$a := 1}}".repeat(2000), "1,024 variables"),
            ("{{random 9000000000}}".to_owned(), "256 KiB"),
        ] {
            let error = name(&template).unwrap_err();
            assert!(error.contains(expected), "{error}: {template:.60}");
        }
    }

    #[test]
    fn names_without_random_part_are_refused() {
        for (template, expected) in [
            ("{{.RoleName}}-{{random 8}}", true),
            ("{{uuid}}", true),
            ("{{.RoleName}}", false),
            ("{{.RoleName}}-{{unix_time}}-{{random 7}}", false),
            ("{{printf \"%s-%s\" .RoleName (random 20) | truncate 64}}", false),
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
