//! Sprig's functions for strings. Lengths and positions count bytes.

use crate::template::library::{Pure, count, done, printed};
use crate::template::patterns::limit;
use crate::template::text::{self, lower, upper};
use holdfast_template::{Call, ListKind, Map, MapKind, Outcome, Value, quote};

const OUT_OF_RANGE: &str = "a position is out of range";

pub(super) const ALL: &[Pure] = &[
    ("hello", "", |_| done("Hello!")),
    ("trim", "s", |c| done(c.text(0)?.trim())),
    ("trimAll trimall", "ss", text::trim),
    ("trimPrefix", "ss", text::trim_prefix),
    ("trimSuffix", "ss", text::trim_suffix),
    ("upper", "s", |c| text::map_chars(c, upper)),
    ("lower", "s", |c| text::map_chars(c, lower)),
    ("title", "s", |c| {
        let is_word = |char: char| char.is_ascii_alphanumeric() || char == '_' || !char.is_ascii();
        starts(c, |char| char.is_whitespace() || !is_word(char), upper)
    }),
    ("untitle", "s", |c| starts(c, char::is_whitespace, lower)),
    ("swapcase", "s", |c| {
        text::map_chars(c, |one| if one.is_uppercase() { lower(one) } else { upper(one) })
    }),
    ("snakecase", "s", |c| separated(c, '_')),
    ("kebabcase", "s", |c| separated(c, '-')),
    ("camelcase", "s", pascal_case),
    ("nospace", "s", |c| done(ascii(c)?.split_whitespace().collect::<String>())),
    ("initials", "s", |c| {
        let words = ascii(c)?.split_whitespace();
        done(words.map(|word| &word[..1]).collect::<String>())
    }),
    ("shuffle", "s", |c| {
        let mut chars: Vec<char> = c.text(0)?.chars().collect();
        fastrand::shuffle(&mut chars);
        done(String::from_iter(chars))
    }),
    ("repeat", "is", |c| done(repeated(c, c.bytes(1))?)),
    ("substr", "iis", |c| {
        let text = c.bytes(2);
        let (start, end) = match count(c, 0) {
            Ok(start) => (start, limit(c, 1).min(text.len())),
            Err(_) => (0, count(c, 1)?),
        };
        done(text.get(start..end).ok_or(OUT_OF_RANGE)?)
    }),
    ("trunc", "is", |c| {
        let text = c.bytes(1);
        let kept = usize::try_from(c.int(0).unsigned_abs()).unwrap_or(usize::MAX).min(text.len());
        done(if c.int(0) < 0 { &text[text.len() - kept..] } else { &text[..kept] })
    }),
    ("abbrev", "is", |c| done(abbreviated(c.bytes(1), 0, count(c, 0).unwrap_or(0)))),
    ("abbrevboth", "iis", |c| match (count(c, 0).unwrap_or(0), count(c, 1).unwrap_or(0)) {
        (1.., ..7) => done(c.bytes(2)),
        (offset, width) => done(abbreviated(c.bytes(2), offset, width)),
    }),
    ("wrap", "is", |c| wrap(c, c.bytes(1), b"", false)),
    ("wrapWith", "iss", |c| wrap(c, c.bytes(2), c.bytes(1), true)),
    ("contains", "ss", |c| done(c.text(1)?.contains(c.text(0)?))),
    ("hasPrefix", "ss", |c| done(c.bytes(1).starts_with(c.bytes(0)))),
    ("hasSuffix", "ss", |c| done(c.bytes(1).ends_with(c.bytes(0)))),
    ("quote", "a*", |c| words(c, |word| quote(&word, '"', false).into_bytes())),
    ("squote", "a*", |c| words(c, |word| [b"'", &word[..], b"'"].concat())),
    ("cat", "a*", |c| words(c, |word| word)),
    ("indent", "is", |c| done(&indented(c)?[1..])),
    ("nindent", "is", |c| done(indented(c)?)),
    ("replace", "sss", text::replace),
    ("plural", "ssi", |c| Ok(c.value(usize::from(c.int(2) != 1)))),
    ("toString", "a", |c| done(printed(c, &c.value(0))?)),
    ("toStrings", "a", |c| Ok(Value::list(ListKind::Texts, strings(c, 0)?))),
    ("join", "sa", |c| done(strings(c, 1)?.join(c.bytes(0)))),
    ("sortAlpha", "a", |c| {
        let mut all = match c.value(0) {
            Value::Nil => vec![printed(c, &Value::Nil)?],
            _ => strings(c, 0)?,
        };
        all.sort();
        Ok(Value::list(ListKind::Texts, all))
    }),
    ("splitList", "ss", |c| {
        let parts = text::split(c.text(1)?, c.text(0)?, usize::MAX);
        Ok(Value::list(ListKind::Texts, parts))
    }),
    ("split", "ss", |c| numbered(c, c.text(1)?, usize::MAX)),
    ("splitn", "sis", |c| numbered(c, c.text(2)?, limit(c, 1))),
    ("fail", "s", |c| Err(c.text(0)?.to_owned().into())),
];

/// For functions that Sprig gets wrong for other characters.
fn ascii<'a>(call: &'a Call<'_>) -> Result<&'a str, &'static str> {
    call.text(0).ok().filter(|text| text.is_ascii()).ok_or("only ASCII characters are supported")
}

/// Maps the first character of each word.
fn starts(call: &Call<'_>, is_separator: impl Fn(char) -> bool, map: fn(char) -> char) -> Outcome {
    let mut before = ' ';
    text::map_chars(call, |char| match is_separator(std::mem::replace(&mut before, char)) {
        true => map(char),
        false => char,
    })
}

/// Lower case words with a separator between them: `HTTPServer` has two.
fn separated(call: &Call<'_>, separator: char) -> Outcome {
    let text = call.bytes(0);
    let mut out = String::new();
    for (at, byte) in text.iter().enumerate() {
        let before = text[..at].last().copied().unwrap_or(b' ');
        let starts_word = text.get(at + 1).is_some_and(u8::is_ascii_lowercase);
        match byte {
            b'_' | b'-' | b' ' => out.push(separator),
            b'A'..=b'Z' | b'a'..=b'z' => {
                let follows_word =
                    before.is_ascii_lowercase() || before.is_ascii_uppercase() && starts_word;
                out.extend((byte.is_ascii_uppercase() && follows_word).then_some(separator));
                out.push(byte.to_ascii_lowercase().into());
            }
            _ => return Err("only ASCII letters, spaces, - and _ are supported".into()),
        }
    }
    done(out)
}

fn pascal_case(call: &Call<'_>) -> Outcome {
    let mut out = String::new();
    for word in ascii(call)?.split_terminator(['_', '-', ' ']) {
        let is_plain = word.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9'));
        if word.is_empty() || !is_plain || call.text(0)?.ends_with(['_', '-', ' ']) {
            return Err("only lower case words with one space, - or _ between are supported".into());
        }
        out += &word[..1].to_ascii_uppercase();
        out += &word[1..];
    }
    done(out)
}

/// A text as often as the first argument says.
fn repeated(call: &Call<'_>, text: &[u8]) -> Result<Vec<u8>, &'static str> {
    let count = count(call, 0)?;
    call.budget().charge(count.saturating_mul(text.len()))?;
    Ok(text.repeat(count))
}

/// Each line after a line break and the indentation.
fn indented(call: &Call<'_>) -> Result<Vec<u8>, &'static str> {
    let mut out = Vec::new();
    for line in call.bytes(1).split(|byte| *byte == b'\n') {
        out.extend([b"\n", &repeated(call, b" ")?[..], line].concat());
    }
    Ok(out)
}

fn abbreviated(text: &[u8], offset: usize, width: usize) -> Vec<u8> {
    if width < 4 || text.len() <= width {
        return text.to_vec();
    }
    let kept = width - 3;
    match offset.min(text.len() - kept) {
        ..=4 => [&text[..kept], b"..."].concat(),
        offset => [b"...", &abbreviated(&text[offset..], 0, kept)[..]].concat(),
    }
}

fn wrap(call: &Call<'_>, mut rest: &[u8], line_break: &[u8], splits_words: bool) -> Outcome {
    let width = count(call, 0).unwrap_or(0).max(1);
    let is_space = |byte: &u8| *byte == b' ';
    let mut out = call.printer();
    while rest.len() > width {
        let (end, next) = match rest[..=width].iter().rposition(is_space) {
            _ if rest[0] == b' ' => {
                rest = &rest[1..];
                continue;
            }
            Some(space) => (space, space + 1),
            None if splits_words => (width, width),
            None => match rest.iter().position(is_space) {
                Some(space) => (space, space + 1),
                None => break,
            },
        };
        out.write(&rest[..end])?;
        out.write(if line_break.is_empty() { b"\n" } else { line_break })?;
        rest = &rest[next..];
    }
    out.write(rest)?;
    done(out.finish())
}

fn all_printed(call: &Call<'_>, values: &[Value]) -> Result<Vec<Vec<u8>>, &'static str> {
    values.iter().filter(|value| !value.is_absent()).map(|value| printed(call, value)).collect()
}

/// The arguments with spaces between them.
fn words(call: &Call<'_>, form: fn(Vec<u8>) -> Vec<u8>) -> Outcome {
    let words = all_printed(call, call.rest(0))?.into_iter().map(form);
    done(words.collect::<Vec<_>>().join(&b' '))
}

/// The items of a list, or a single value.
fn strings(call: &Call<'_>, at: usize) -> Result<Vec<Vec<u8>>, &'static str> {
    all_printed(call, call.list(at).unwrap_or(&[call.value(at)]))
}

/// The parts of a text with the keys `_0`, `_1` and so on.
fn numbered(call: &Call<'_>, text: &str, count: usize) -> Outcome {
    let map = Map::new(MapKind::Texts, []);
    for (at, part) in text::split(text, call.text(0)?, count).into_iter().enumerate() {
        map.set(format!("_{at}").as_bytes(), part.into());
    }
    done(map)
}
