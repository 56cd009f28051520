//! Regular expressions in Go's syntax.

use super::library::{Pure, done};
use holdfast_template::{Call, ListKind, Outcome, Value};
use regex::{NoExpand, Regex};

pub(super) const ALL: &[Pure] = &[
    ("regexMatch", "ss", is_match),
    ("regexReplaceAll", "sss", |c| done(&*regex(c)?.replace_all(c.text(2)?, c.text(1)?))),
];

pub(super) const SPRIG: &[Pure] = &[
    ("regexMatch mustRegexMatch", "ss", is_match),
    ("regexFind mustRegexFind", "ss", |c| {
        done(regex(c)?.find(c.text(1)?).map_or("", |one| one.as_str()))
    }),
    ("regexFindAll mustRegexFindAll", "ssi", |c| {
        let regex = regex(c)?;
        let all = regex.find_iter(c.text(1)?).take(limit(c, 2));
        Ok(Value::list(ListKind::Texts, all.map(|one| one.as_str())).nil_if_empty())
    }),
    ("regexReplaceAll mustRegexReplaceAll", "sss", |c| {
        done(&*regex(c)?.replace_all(c.text(1)?, c.text(2)?))
    }),
    ("regexReplaceAllLiteral mustRegexReplaceAllLiteral", "sss", |c| {
        done(&*regex(c)?.replace_all(c.text(1)?, NoExpand(c.text(2)?)))
    }),
    ("regexSplit mustRegexSplit", "ssi", split),
    ("regexQuoteMeta", "s", |c| {
        let mut out = Vec::new();
        for byte in c.bytes(0) {
            out.extend(br"\.+*?()|[]{}^$".contains(byte).then_some(b'\\'));
            out.push(*byte);
        }
        done(out)
    }),
];

/// A negative limit stands for none.
pub(super) fn limit(call: &Call<'_>, at: usize) -> usize {
    usize::try_from(call.int(at)).unwrap_or(usize::MAX)
}

fn is_match(call: &Call<'_>) -> Outcome {
    done(regex(call)?.is_match(call.text(1)?))
}

/// An empty match at either end gives no empty part.
fn split(call: &Call<'_>) -> Outcome {
    let (regex, text, limit) = (regex(call)?, call.text(1)?, limit(call, 2));
    let (mut parts, mut start, mut end) = (Vec::new(), 0, 0);
    for found in regex.find_iter(text).take(limit) {
        if parts.len() + 1 >= limit {
            break;
        }
        end = found.start();
        if found.end() != 0 {
            parts.push(&text[start..end]);
        }
        start = found.end();
    }
    if limit > 0 && (end != text.len() || text.is_empty() && !call.bytes(0).is_empty()) {
        parts.push(&text[start..]);
    }
    let parts = Value::list(ListKind::Texts, parts);
    Ok(if limit == 0 { parts.nil_if_empty() } else { parts })
}

fn regex(call: &Call<'_>) -> Result<Regex, &'static str> {
    let regex = translate(call.text(0)?).and_then(|pattern| Regex::new(&pattern).ok());
    regex.ok_or("the regular expression is not valid")
}

/// In Go, `\d`, `\w`, `\s` and `\b` know only ASCII, classes have no set operations, and a brace
/// that starts no repetition is a literal.
fn translate(pattern: &str) -> Option<String> {
    let (mut out, mut is_in_class) = (String::new(), false);
    let mut chars = pattern.chars();
    while let Some(next) = chars.next() {
        let rest = chars.as_str();
        let mut copied = 0;
        match next {
            '\\' => match chars.next()? {
                'd' => out.push_str("[0-9]"),
                'D' => out.push_str("[^0-9]"),
                'w' => out.push_str("[0-9A-Za-z_]"),
                'W' => out.push_str("[^0-9A-Za-z_]"),
                's' => out.push_str(r"[\t\n\f\r ]"),
                'S' => out.push_str(r"[^\t\n\f\r ]"),
                boundary @ ('b' | 'B') if !is_in_class => out += &format!(r"(?-u:\{boundary})"),
                'Q' => {
                    let rest = chars.as_str();
                    let (literal, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
                    out += &regex::escape(literal);
                    chars = rest.chars();
                }
                'u' | 'U' => return None,
                literal @ ('<' | '>') => out.push(literal),
                escaped => {
                    out.extend(['\\', escaped]);
                    if "pPx".contains(escaped) && chars.as_str().starts_with('{') {
                        copied = chars.as_str().find('}')? + 1;
                    }
                }
            },
            '[' if !is_in_class => {
                is_in_class = true;
                out.push('[');
                let start = ["^]", "^", "]"].into_iter().find(|one| rest.starts_with(one));
                copied = start.map_or(0, str::len);
            }
            '[' if rest.starts_with(':') && rest.contains(":]") => {
                out.push('[');
                copied = rest.find(":]")? + 2;
            }
            '[' | '&' | '~' if is_in_class => out.extend(['\\', next]),
            '-' if is_in_class && rest.starts_with('-') => return None,
            '{' if !is_repetition(rest) => out.push_str(r"\{"),
            _ => {
                is_in_class &= next != ']';
                out.push(next);
            }
        }
        let (literal, rest) = chars.as_str().split_at(copied);
        out.push_str(literal);
        chars = rest.chars();
    }
    Some(out)
}

fn is_repetition(after_brace: &str) -> bool {
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    after_brace.split_once('}').is_some_and(|(bounds, _)| {
        let (min, max) = bounds.split_once(',').unwrap_or((bounds, ""));
        !min.is_empty() && is_digits(min) && is_digits(max)
    })
}
