//! Prints values as Go's `fmt` does, including its notes about mistakes, such as `%!d(string=a)`.

use crate::budget::Budget;
use crate::float;
use crate::quote::{quote, runes};
use crate::value::{Struct, Value};

/// Maximum width or precision in a `printf` format of a template.
const WIDTH_MAX: usize = 10_000;
const UNSUPPORTED: &str = "this combination of a format and a type is not supported";

type Printed = Result<(), &'static str>;

/// A verb with its flags.
#[derive(Clone, Copy, Default)]
struct Spec {
    verb: char,
    plus: bool,
    minus: bool,
    sharp: bool,
    space: bool,
    zero: bool,
    width: usize,
    precision: Option<usize>,
}

impl Spec {
    fn plain() -> Self {
        Self { verb: 'v', ..Self::default() }
    }

    const fn sign(self, is_negative: bool) -> &'static str {
        match self {
            _ if is_negative => "-",
            Self { plus: true, .. } if self.verb != 'v' => "+",
            Self { space: true, .. } => " ",
            _ => "",
        }
    }
}

/// The unread part of a format, and the arguments.
struct Format<'a> {
    rest: &'a [u8],
    arguments: &'a [Value],
    next: usize,
    is_reordered: bool,
}

impl Format<'_> {
    fn take(&mut self, byte: u8) -> bool {
        let rest = self.rest.strip_prefix(&[byte]);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn digits(&mut self) -> usize {
        let mut number = 0usize;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.rest {
            let digit = usize::from(digit - b'0');
            (number, self.rest) = (number.saturating_mul(10).saturating_add(digit), rest);
        }
        number
    }

    /// Reads `[n]`, which selects the next argument.
    fn index(&mut self) -> Printed {
        if self.take(b'[') {
            let number = self.digits();
            if !self.take(b']') || !(1..=self.arguments.len()).contains(&number) {
                return Err("the format has an invalid argument index");
            }
            (self.next, self.is_reordered) = (number - 1, true);
        }
        Ok(())
    }

    /// A width or precision, and whether it is negative.
    fn size(&mut self) -> Result<(usize, bool), &'static str> {
        self.index()?;
        let size = if self.take(b'*') {
            self.next += 1;
            let given = self.arguments.get(self.next - 1).and_then(Value::integer);
            given.ok_or("the argument for a * in the format is not an integer")?
        } else {
            i128::try_from(self.digits()).unwrap_or(i128::MAX)
        };
        let magnitude = usize::try_from(size.unsigned_abs()).ok();
        let magnitude = magnitude.filter(|magnitude| *magnitude <= WIDTH_MAX);
        Ok((magnitude.ok_or("a width or precision is above 10,000")?, size < 0))
    }

    /// What follows a `%`; `None` if the format ends before the verb.
    fn spec(&mut self) -> Result<Option<Spec>, &'static str> {
        let mut spec = Spec::default();
        while let [flag, rest @ ..] = self.rest {
            match flag {
                b'+' => spec.plus = true,
                b'-' => spec.minus = true,
                b'#' => spec.sharp = true,
                b' ' => spec.space = true,
                b'0' => spec.zero = true,
                _ => break,
            }
            self.rest = rest;
        }
        let (width, is_negative) = self.size()?;
        spec.width = width;
        spec.minus |= is_negative;
        spec.zero &= !spec.minus;
        if self.rest.len() > 1 && self.take(b'.') {
            let (precision, is_negative) = self.size()?;
            if is_negative {
                return Err("a precision is negative");
            }
            spec.precision = Some(precision);
        }
        self.index()?;
        let Some((verb, bytes)) = runes(&self.rest[..self.rest.len().min(4)]).next() else {
            return Ok(None);
        };
        spec.verb = verb.unwrap_or(char::REPLACEMENT_CHARACTER);
        self.rest = &self.rest[bytes.len()..];
        Ok(Some(spec))
    }
}

/// A text whose growth is charged to a budget.
///
/// Its methods fail when the budget is spent, or when Go's output cannot be reproduced, as for the
/// address of a pointer.
pub struct Printer<'a> {
    out: Vec<u8>,
    budget: &'a Budget,
    has_mistakes: bool,
}

impl<'a> Printer<'a> {
    pub(crate) const fn new(budget: &'a Budget) -> Self {
        Self { out: Vec::new(), budget, has_mistakes: false }
    }

    /// The text.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        self.out
    }

    /// Whether a format did not match its arguments.
    #[must_use]
    pub const fn has_mistakes(&self) -> bool {
        self.has_mistakes
    }

    /// Appends bytes.
    pub fn write(&mut self, bytes: impl AsRef<[u8]>) -> Printed {
        self.budget.charge(bytes.as_ref().len())?;
        self.out.extend_from_slice(bytes.as_ref());
        Ok(())
    }

    /// Prints the result of an action.
    pub(crate) fn action(&mut self, value: &Value) -> Printed {
        value.check_depth()?;
        match value {
            Value::Missing | Value::Nil => self.write("<no value>"),
            Value::Struct(value) => self.structure(value, Spec::plain()),
            _ => self.argument(value, Spec::plain()),
        }
    }

    /// `fmt.Sprint`, which puts a space between two operands unless one is a string.
    pub fn print(&mut self, values: &[Value]) -> Printed {
        let mut follows_text = true;
        for value in values {
            let is_text = value.bytes().is_some();
            if !is_text && !follows_text {
                self.write(" ")?;
            }
            self.argument(value, Spec::plain())?;
            follows_text = is_text;
        }
        Ok(())
    }

    pub(crate) fn print_line(&mut self, values: &[Value]) -> Printed {
        for (at, value) in values.iter().enumerate() {
            self.write(if at > 0 { " " } else { "" })?;
            self.argument(value, Spec::plain())?;
        }
        self.write("\n")
    }

    /// `fmt.Sprintf`.
    pub fn printf(&mut self, format: &[u8], arguments: &[Value]) -> Printed {
        let mut format = Format { rest: format, arguments, next: 0, is_reordered: false };
        while let Some(at) = format.rest.iter().position(|byte| *byte == b'%') {
            self.write(&format.rest[..at])?;
            format.rest = &format.rest[at + 1..];
            match (format.spec()?, arguments.get(format.next)) {
                (None, _) => self.mistake("(NOVERB)")?,
                (Some(Spec { verb: '%', .. }), _) => self.write("%")?,
                (Some(spec), None) => self.mistake(&format!("{}(MISSING)", spec.verb))?,
                (Some(spec), Some(value)) => {
                    format.next += 1;
                    self.argument(value, spec)?;
                }
            }
        }
        self.write(format.rest)?;
        if format.is_reordered || format.next >= arguments.len() {
            return Ok(());
        }
        self.mistake("(EXTRA ")?;
        for (at, value) in arguments[format.next..].iter().enumerate() {
            self.write(if at > 0 { ", " } else { "" })?;
            self.typed(value, Spec::plain())?;
        }
        self.write(")")
    }

    fn mistake(&mut self, note: &str) -> Printed {
        self.has_mistakes = true;
        self.write(format!("%!{note}"))
    }

    fn typed(&mut self, value: &Value, spec: Spec) -> Printed {
        self.write(value.type_name())?;
        if value.is_absent() {
            return Ok(());
        }
        self.write("=")?;
        self.argument(value, Spec { verb: 'v', ..spec })
    }

    fn wrong_verb(&mut self, value: &Value, spec: Spec) -> Printed {
        if spec.plus || spec.sharp {
            return Err(UNSUPPORTED);
        }
        self.mistake(&format!("{}(", spec.verb))?;
        self.typed(value, spec)?;
        self.write(")")
    }

    fn argument(&mut self, value: &Value, spec: Spec) -> Printed {
        value.check_depth()?;
        match (value, spec.verb) {
            (_, 'T') => self.pad(value.type_name().as_bytes(), spec),
            (Value::Missing | Value::Nil, 'v') => self.pad(b"<nil>", spec),
            (Value::Missing | Value::Nil, _) => self.wrong_verb(value, spec),
            (_, 'p' | 'w') => Err(UNSUPPORTED),
            (Value::Struct(inner), _) if inner.name.starts_with('*') => {
                self.write("&")?;
                self.structure(inner, spec)
            }
            _ => self.value(value, spec),
        }
    }

    fn value(&mut self, value: &Value, spec: Spec) -> Printed {
        match value {
            Value::Bool(flag) if "tv".contains(spec.verb) => {
                self.pad(flag.to_string().as_bytes(), spec)
            }
            Value::Text(text) | Value::Number(text) if "svqxX".contains(spec.verb) => {
                self.text(text, spec)
            }
            Value::Int(_) | Value::Int64(_) | Value::Uint(_) | Value::Byte(_)
                if "dvboOxXcqU".contains(spec.verb) =>
            {
                self.integer(value.integer().unwrap_or_default(), spec)
            }
            _ if spec.sharp => Err(UNSUPPORTED),
            Value::Missing | Value::Nil => self.write("<nil>"),
            Value::NilPointer(_) if spec.verb == 'v' => self.pad(b"<nil>", spec),
            Value::Float(number) if "veEfFgGbxX".contains(spec.verb) => self.float(*number, spec),
            Value::List(list) => {
                self.write("[")?;
                for (at, item) in list.items.iter().enumerate() {
                    self.write(if at > 0 { " " } else { "" })?;
                    self.value(item, spec)?;
                }
                self.write("]")
            }
            Value::Map(map) => {
                self.write("map[")?;
                for (at, (key, item)) in map.entries().into_iter().enumerate() {
                    self.write(if at > 0 { " " } else { "" })?;
                    self.value(&Value::Text(key), spec)?;
                    self.write(":")?;
                    self.value(&item, spec)?;
                }
                self.write("]")
            }
            Value::Struct(inner) if !inner.name.starts_with('*') => self.structure(inner, spec),
            Value::Struct(_) | Value::NilPointer(_) | Value::Opaque(_) | Value::Channel(_) => {
                Err("the value cannot be printed as a whole; print its fields")
            }
            _ => self.wrong_verb(value, spec),
        }
    }

    fn structure(&mut self, value: &Struct, spec: Spec) -> Printed {
        if spec.sharp {
            return Err(UNSUPPORTED);
        }
        self.write("{")?;
        for (at, (name, field)) in value.fields.iter().enumerate() {
            self.write(if at > 0 { " " } else { "" })?;
            if spec.plus && spec.verb == 'v' {
                self.write(format!("{name}:"))?;
            }
            self.value(field, spec)?;
        }
        self.write("}")
    }

    fn pad(&mut self, bytes: &[u8], spec: Spec) -> Printed {
        let missing = spec.width - runes(bytes).take(spec.width).count();
        let padding = if spec.zero { "0" } else { " " }.repeat(missing);
        self.write(if spec.minus { "" } else { &padding })?;
        self.write(bytes)?;
        self.write(if spec.minus { &padding } else { "" })
    }

    fn text(&mut self, bytes: &[u8], spec: Spec) -> Printed {
        if "xX".contains(spec.verb) {
            let mut hex = String::new();
            for (at, byte) in bytes.iter().take(spec.precision.unwrap_or(usize::MAX)).enumerate() {
                let space = if spec.space && at > 0 { " " } else { "" };
                let has_prefix = spec.sharp && (spec.space || at == 0);
                let prefix = if has_prefix { "0x" } else { "" };
                hex += &format!("{space}{prefix}{byte:02x}");
            }
            return self.pad(in_case_of(spec.verb, hex).as_bytes(), spec);
        }
        let kept = |count| runes(bytes).take(count).map(|(_, bytes)| bytes.len()).sum();
        let bytes = &bytes[..spec.precision.map_or(bytes.len(), kept)];
        let is_raw = |rune: Option<char>| {
            rune.is_some_and(|one| one == '\t' || one >= ' ' && !"`\x7f\u{feff}".contains(one))
        };
        match spec.verb {
            'q' if spec.sharp && runes(bytes).all(|(rune, _)| is_raw(rune)) => {
                self.pad(&[b"`", bytes, b"`"].concat(), spec)
            }
            'q' => self.pad(quote(bytes, '"', spec.plus).as_bytes(), spec),
            'v' if spec.sharp => self.pad(quote(bytes, '"', false).as_bytes(), spec),
            _ => self.pad(bytes, spec),
        }
    }

    fn integer(&mut self, number: i128, spec: Spec) -> Printed {
        let char = u32::try_from(number).ok().and_then(char::from_u32);
        let char = char.unwrap_or(char::REPLACEMENT_CHARACTER).to_string();
        let magnitude = number.unsigned_abs();
        let (mut digits, prefix) = match spec.verb {
            'c' => return self.pad(char.as_bytes(), spec),
            'q' => return self.pad(quote(char.as_bytes(), '\'', spec.plus).as_bytes(), spec),
            'U' | 'O' | 'v' if spec.sharp => return Err(UNSUPPORTED),
            'U' if number < 0 || spec.zero || spec.precision.is_some() => return Err(UNSUPPORTED),
            'U' => return self.pad(format!("U+{number:04X}").as_bytes(), spec),
            'b' => (format!("{magnitude:b}"), "0b"),
            'o' => (format!("{magnitude:o}"), "0"),
            'O' => (format!("{magnitude:o}"), "0o"),
            'x' | 'X' => (format!("{magnitude:x}"), "0x"),
            _ => (magnitude.to_string(), ""),
        };
        let sign = spec.sign(number < 0);
        let filled = if spec.zero { spec.width.saturating_sub(sign.len()) } else { 0 };
        let count = spec.precision.unwrap_or(filled);
        digits.insert_str(0, &"0".repeat(count.saturating_sub(digits.len())));
        let has_prefix = spec.sharp && !(prefix == "0" && digits.starts_with('0'));
        let prefix = if has_prefix || spec.verb == 'O' { prefix } else { "" };
        let text = match (spec.precision, number) {
            (Some(0), 0) => String::new(),
            _ => in_case_of(spec.verb, format!("{sign}{prefix}{digits}")),
        };
        self.pad(text.as_bytes(), Spec { zero: false, ..spec })
    }

    fn float(&mut self, number: f64, spec: Spec) -> Printed {
        let mut sign = spec.sign(number.is_sign_negative() && !number.is_nan());
        let (magnitude, precision) = (number.abs(), spec.precision.unwrap_or(6));
        let digits = match spec.verb {
            _ if number.is_nan() => "NaN".to_owned(),
            _ if number.is_infinite() => {
                sign = if sign.is_empty() { "+" } else { sign };
                "Inf".to_owned()
            }
            'f' | 'F' => format!("{magnitude:.precision$}"),
            'e' | 'E' => in_case_of(spec.verb, float::scientific(magnitude, precision)),
            'g' | 'G' | 'v' => in_case_of(spec.verb, float::general(magnitude, spec.precision)),
            _ => return Err(UNSUPPORTED),
        };
        let filled = if spec.zero && number.is_finite() { spec.width } else { 0 };
        let zeros = "0".repeat(filled.saturating_sub(sign.len() + digits.len()));
        let text = format!("{sign}{zeros}{digits}");
        self.pad(text.as_bytes(), Spec { zero: false, ..spec })
    }
}

fn in_case_of(verb: char, mut text: String) -> String {
    if "XEG".contains(verb) {
        text.make_ascii_uppercase();
    }
    text
}
