//! The interface between the engine and the functions that its caller supplies.

use crate::budget::Budget;
use crate::error::{Fault, Outcome};
use crate::execute::Run;
use crate::print::Printer;
use crate::value::{ListKind, Map, MapKind, Value};

/// The functions that a template can call besides Go's built-in ones, which they override.
///
/// A method is a function named `TYPE.METHOD` whose first argument is the receiver.
pub trait Functions {
    /// The types of the parameters, one letter each; `None` if there is no such function.
    ///
    /// The letters are `s` for `string`, `i` for `int`, `f` for `float64`, `b` for `bool`, `l` for
    /// `[]interface{}`, `t` for `[]string`, `m` for `map[string]interface{}` and `a` for any type.
    /// A final `*` makes the last parameter variadic.
    fn signature(&self, name: &str) -> Option<&'static str>;

    /// Calls a function with arguments that match its signature. The function charges the budget
    /// for what it computes.
    fn call(&self, name: &str, call: &Call<'_>) -> Outcome;

    /// Why a function without a signature cannot be used.
    fn why_unknown(&self, _name: &str) -> &'static str {
        "there is an unknown function"
    }
}

/// The arguments of a function. The value of a pipe is the last one.
pub struct Call<'a> {
    pub(crate) arguments: &'a [Value],
    pub(crate) run: &'a Run<'a>,
}

impl Call<'_> {
    /// The arguments from this position on.
    #[must_use]
    pub fn rest(&self, at: usize) -> &[Value] {
        self.arguments.get(at..).unwrap_or_default()
    }

    /// An argument; nil if there are fewer.
    #[must_use]
    pub fn value(&self, at: usize) -> Value {
        self.arguments.get(at).cloned().unwrap_or(Value::Nil)
    }

    /// An argument of the type `s`.
    #[must_use]
    pub fn bytes(&self, at: usize) -> &[u8] {
        self.arguments.get(at).and_then(Value::bytes).unwrap_or_default()
    }

    /// An argument of the type `s`, for a function that works on characters.
    ///
    /// # Errors
    /// When it is binary.
    pub fn text(&self, at: usize) -> Result<&str, &'static str> {
        str::from_utf8(self.bytes(at)).map_err(|_| "an argument is not UTF-8")
    }

    /// An argument of the type `i`.
    #[must_use]
    pub fn int(&self, at: usize) -> i64 {
        match self.arguments.get(at) {
            Some(Value::Int(value)) => *value,
            _ => 0,
        }
    }

    /// An argument of the type `m`.
    #[must_use]
    pub fn map(&self, at: usize) -> Map {
        match self.arguments.get(at) {
            Some(Value::Map(map)) => map.clone(),
            _ => Map::new(MapKind::Any, []),
        }
    }

    /// The items of an argument.
    pub fn list(&self, at: usize) -> Result<&[Value], &'static str> {
        match self.arguments.get(at) {
            Some(Value::List(list)) => Ok(&list.items),
            _ => Err("an argument is not a list"),
        }
    }

    /// The budget of the evaluation.
    #[must_use]
    pub const fn budget(&self) -> &Budget {
        self.run.settings.budget
    }

    /// An empty text to print to.
    #[must_use]
    pub const fn printer(&self) -> Printer<'_> {
        Printer::new(self.budget())
    }

    /// Evaluates a template that `define` has named.
    pub fn render(&self, name: &str, dot: &Value) -> Result<Vec<u8>, Fault> {
        let mut out = Vec::new();
        self.run.include(name, dot, &mut out)?.map_err(|error| error.to_string())?;
        Ok(out)
    }
}

/// The letter of the parameter that gets an argument.
pub(crate) fn parameter(signature: &str, at: usize, count: usize) -> Result<u8, &'static str> {
    let letters = signature.trim_end_matches('*').as_bytes();
    let fits = match signature.ends_with('*') {
        true => count + 1 >= letters.len(),
        false => count == letters.len(),
    };
    let letter = letters.get(at).or(letters.last()).copied();
    fits.then_some(letter.unwrap_or(b'a')).ok_or("a function has the wrong number of arguments")
}

/// Converts an argument to the type of its parameter, which Go does only for constants and nil.
pub(crate) fn convert(value: Value, letter: u8, is_constant: bool) -> Outcome {
    let expected = match letter {
        b's' => "string",
        b'i' => "int",
        b'f' => "float64",
        b'b' => "bool",
        b'l' => "[]interface {}",
        b't' => "[]string",
        b'm' => "map[string]interface {}",
        _ if value.is_absent() => return Ok(Value::Nil),
        _ => return Ok(value),
    };
    let nil_list = |kind| Ok(Value::list::<Value>(kind, []).nil_if_empty());
    let found = match (&value, letter) {
        _ if value.type_name() == expected => return Ok(value),
        (Value::Missing, b'l') => return nil_list(ListKind::Any),
        (Value::Missing, b't') => return nil_list(ListKind::Texts),
        (Value::Missing, b'm') => return Ok(Value::Map(Map::new(MapKind::Any, [])).nil_if_empty()),
        (Value::Int(number), b'f') if is_constant => return Ok(Value::Float(*number as f64)),
        (Value::Float(number), b'i') if is_constant => match number.to_string().parse() {
            Ok(number) => return Ok(Value::Int(number)),
            Err(_) => "float64",
        },
        (Value::Missing | Value::Nil, _) => "no value",
        _ => value.type_name(),
    };
    Err(format!("expected an argument of the type {expected}, got {found}").into())
}
