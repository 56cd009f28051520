//! The syntax tree of a template.

mod literal;
mod parser;

use crate::call::Functions;
use crate::error::Error;
use crate::value::{Text, Value};
use std::collections::BTreeMap;

/// How a template is written.
#[derive(Clone, Copy)]
pub struct Syntax<'a> {
    /// What starts an action.
    pub left: &'a str,
    /// What ends an action.
    pub right: &'a str,
    /// Also accepts what templates on the server can contain, unlike Go's: operands without a space
    /// between them, line breaks in strings, and digits with a leading zero, which are a string.
    pub is_lenient: bool,
}

impl Default for Syntax<'_> {
    fn default() -> Self {
        Self { left: "{{", right: "}}", is_lenient: false }
    }
}

/// A parsed template.
pub struct Template {
    pub(crate) main: Vec<Node>,
    pub(crate) defined: BTreeMap<String, Vec<Node>>,
}

impl Template {
    /// Parses a text, in time and memory proportional to its length. Bytes that are not UTF-8 can
    /// occur outside actions and in comments.
    ///
    /// # Errors
    /// When the syntax is wrong, or a function or variable is unknown.
    pub fn parse(
        text: impl AsRef<[u8]>,
        syntax: Syntax<'_>,
        functions: &dyn Functions,
    ) -> Result<Self, Error> {
        parser::parse(text.as_ref(), syntax, functions)
    }
}

pub(crate) struct Node {
    pub(crate) line: usize,
    pub(crate) kind: Kind,
}

pub(crate) enum Kind {
    Text(Text),
    Action(Pipeline),
    /// `if` or `with`, with one arm more for each `else if` or `else with`.
    Branch {
        sets_dot: bool,
        arms: Vec<(Pipeline, Vec<Node>)>,
        otherwise: Vec<Node>,
    },
    Range {
        over: Pipeline,
        body: Vec<Node>,
        otherwise: Vec<Node>,
    },
    Include(String, Option<Pipeline>),
    Break,
    Continue,
}

pub(crate) struct Pipeline {
    pub(crate) line: usize,
    pub(crate) variables: Vec<String>,
    /// `=` instead of `:=`.
    pub(crate) assigns: bool,
    pub(crate) commands: Vec<Command>,
}

pub(crate) struct Command {
    pub(crate) head: Operand,
    pub(crate) arguments: Vec<Operand>,
}

pub(crate) struct Operand {
    pub(crate) line: usize,
    pub(crate) term: Term,
    pub(crate) fields: Vec<String>,
}

pub(crate) enum Term {
    Dot,
    /// `nil` is [`Value::Missing`].
    Constant(Value),
    Variable(String),
    Function(String),
    Pipeline(Pipeline),
}
