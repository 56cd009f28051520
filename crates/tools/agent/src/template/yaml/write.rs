//! Writes a document in block style.

use super::scalar::is_ambiguous;
use crate::template::json::{self, UNSUPPORTED};
use crate::template::library::done;
use holdfast_template::{Outcome, Value, shortest_float};

/// After this column, a scalar continues on the next line at its next space.
const WIDTH: usize = 80;
/// A longer key needs the notation with `?`.
const KEY_BYTES: usize = 128;

type Written<T> = Result<T, &'static str>;

pub(in crate::template) fn write(value: &Value) -> Outcome {
    value.check_depth()?;
    let mut writer = Writer::default();
    writer.node(value, 0, false)?;
    done(writer.out.trim())
}

#[derive(Default)]
struct Writer {
    out: String,
    column: usize,
}

impl Writer {
    fn push(&mut self, text: &str) {
        self.out += text;
        self.column += text.chars().count();
    }

    fn line_break(&mut self) {
        self.out.push('\n');
        self.column = 0;
    }

    /// Continues at this column of an empty line.
    fn line(&mut self, indent: usize) {
        if self.column > 0 {
            self.line_break();
        }
        self.push(&" ".repeat(indent));
    }

    /// Writes a value at the start, after `- `, or after `key:`.
    fn node(&mut self, value: &Value, indent: usize, follows_key: bool) -> Written<()> {
        let members = members(value)?;
        if let Value::List(list) = value
            && !list.items.is_empty()
        {
            // A sequence has the indentation of its key.
            let indent = if follows_key { indent - 2 } else { indent };
            for (at, item) in list.items.iter().enumerate() {
                if at > 0 || follows_key {
                    self.line(indent);
                }
                self.push("- ");
                self.node(item, indent + 2, false)?;
            }
        } else if !members.is_empty() {
            for (at, (key, member)) in members.iter().enumerate() {
                if at > 0 || follows_key {
                    self.line(indent);
                }
                self.text(key, None)?;
                self.push(":");
                self.node(member, indent + 2, true)?;
            }
        } else {
            self.push(if follows_key { " " } else { "" });
            self.scalar(value, indent.max(2))?;
        }
        Ok(())
    }

    fn scalar(&mut self, value: &Value, indent: usize) -> Written<()> {
        let text = match &json::as_number(value) {
            Value::Text(text) => {
                let text = str::from_utf8(text).map_err(|_| UNSUPPORTED)?;
                return self.text(text, Some(indent));
            }
            Value::Missing | Value::Nil | Value::NilPointer(_) => "null".to_owned(),
            Value::Bool(value) => value.to_string(),
            Value::Float(value) if value.is_nan() => ".nan".to_owned(),
            Value::Float(value) if value.is_infinite() => value.to_string().replace("inf", ".inf"),
            Value::Float(value) => shortest_float(*value),
            Value::List(_) => "[]".to_owned(),
            Value::Map(_) => "{}".to_owned(),
            value => value.integer().ok_or(UNSUPPORTED)?.to_string(),
        };
        self.push(&text);
        Ok(())
    }

    /// `indent` is that of further lines. A key has none.
    fn text(&mut self, text: &str, indent: Option<usize>) -> Written<()> {
        let has_lines = text.contains('\n');
        let is_long = has_lines || text.len() > KEY_BYTES || text.contains(['\r', '\u{85}']);
        if indent.is_none() && is_long || text.contains(['\u{2028}', '\u{2029}', '\u{feff}']) {
            return Err("a key is too long, or a string has a line break that is not supported");
        }
        let needs_escapes = text.contains(|char| !is_printable(char))
            || text.contains(" \n")
            || has_lines && text.ends_with(' ');
        match indent {
            _ if needs_escapes || is_ambiguous(text) => self.folded(text, "\"", indent),
            Some(indent) if has_lines => self.literal(text, indent),
            _ if is_plain(text) => self.folded(text, "", indent),
            _ => self.folded(text, "'", indent),
        }
        Ok(())
    }

    fn folded(&mut self, text: &str, quote: &str, indent: Option<usize>) {
        self.push(quote);
        for (at, char) in text.char_indices() {
            let (before, after) = (&text[..at], &text[at + char.len_utf8()..]);
            let is_inner = !before.is_empty() && !after.is_empty() && !before.ends_with(' ');
            let folds = char == ' ' && is_inner && self.column > WIDTH;
            match (indent, char) {
                (Some(indent), _) if folds && (quote == "\"" || !after.starts_with(' ')) => {
                    self.line(indent);
                    self.push(if after.starts_with(' ') { "\\" } else { "" });
                }
                (_, '\'') if quote == "'" => self.push("''"),
                _ if quote == "\"" => self.push(&escaped(char)),
                _ => self.push(char.encode_utf8(&mut [0; 4])),
            }
        }
        self.push(quote);
    }

    fn literal(&mut self, text: &str, indent: usize) {
        self.push(if text.starts_with([' ', '\n']) { "|2" } else { "|" });
        let lines = text.strip_suffix('\n');
        self.push(match lines {
            None => "-",
            Some(lines) if lines.is_empty() || lines.ends_with('\n') => "+",
            Some(_) => "",
        });
        for line in text.split('\n') {
            self.line_break();
            if !line.is_empty() {
                self.line(indent);
                self.push(line);
            }
        }
    }
}

/// The members of a map or struct in the order in which they are written.
fn members(value: &Value) -> Written<Vec<(String, Value)>> {
    let mut members: Vec<(String, Value)> = Vec::new();
    for (key, member) in json::members(value).unwrap_or_default() {
        let key = str::from_utf8(&key).map_err(|_| UNSUPPORTED)?;
        if matches!(value, Value::Struct(_)) {
            members.push((key.to_lowercase(), member));
        } else {
            // The order is not total, so `sort_by` could panic.
            let at = members.partition_point(|(other, _)| is_before(other, key));
            members.insert(at, (key.to_owned(), member));
        }
    }
    Ok(members)
}

/// Letters follow other characters, and digits compare as numbers.
fn is_before(one: &str, other: &str) -> bool {
    let mut pairs = one.char_indices().zip(other.chars());
    let Some(((at, a), b)) = pairs.find(|((_, a), b)| a != b) else {
        return one.len() < other.len();
    };
    let is_digit = |char: &char| char.is_ascii_digit();
    let mut common = one[..at].chars().rev().take_while(is_digit);
    let start = i64::from((a == '0' || b == '0') && common.any(|digit| digit != '0'));
    let number = |text: &str| {
        let digits = text[at..].chars().map_while(|char| char.to_digit(10));
        digits.fold((start, 0), |(number, count): (i64, usize), digit| {
            (number.wrapping_mul(10).wrapping_add(digit.into()), count + 1)
        })
    };
    match (a.is_alphabetic(), b.is_alphabetic()) {
        (true, true) => a < b,
        (false, false) => (number(one), a) < (number(other), b),
        (_, is_letter) => is_letter,
    }
}

const fn is_printable(char: char) -> bool {
    matches!(char, '\n' | ' '..='~' | '\u{a0}'..='\u{fffd}')
}

fn escaped(char: char) -> String {
    let code = u32::from(char);
    match "\0\x07\x08\t\n\x0b\x0c\r\x1b\"\\\u{85}".find(char) {
        Some(at) => format!("\\{}", char::from(b"0abtnvfre\"\\N"[at])),
        None if is_printable(char) => char.to_string(),
        None if code <= 0xff => format!("\\x{code:02X}"),
        None if code <= 0xffff => format!("\\u{code:04X}"),
        None => format!("\\U{code:08X}"),
    }
}

/// Whether a line needs no quotes.
fn is_plain(text: &str) -> bool {
    let is_indicator = text.strip_prefix(['-', '?']);
    let starts_badly = text.starts_with(|first: char| "#,[]{}&*!|>'\"%@` ".contains(first))
        || is_indicator.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
        || text.starts_with("---")
        || text.starts_with("...");
    !starts_badly && !text.ends_with([' ', ':']) && !text.contains(": ") && !text.contains(" #")
}
