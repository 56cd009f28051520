//! Evaluates a syntax tree.

use crate::budget::Budget;
use crate::builtins;
use crate::call::{self, Call, Functions};
use crate::error::{Error, Fault, Outcome};
use crate::print::Printer;
use crate::syntax::{Kind, Node, Operand, Pipeline, Template, Term};
use crate::value::Value;

/// Bytes of an argument or name, or variables searched, that count as one step.
const STEP_SIZE: usize = 32;

/// Gives the output of an action its final form, for example by escaping it.
pub type Insert<'a> = dyn Fn(Vec<u8>) -> Vec<u8> + 'a;

/// What an evaluation needs besides the template.
pub struct Settings<'a> {
    /// The functions with which the template was parsed.
    pub functions: &'a dyn Functions,
    /// What the evaluation may use.
    pub budget: &'a Budget,
    /// Go's `missingkey=error` instead of `missingkey=zero`.
    pub fails_on_missing_key: bool,
    /// Applied to the output of each action, but not to the text between actions.
    pub insert: &'a Insert<'a>,
}

impl Template {
    /// Evaluates the template with `dot` as `.`.
    ///
    /// # Errors
    /// When Go fails, when its output cannot be reproduced, or when the budget is spent.
    pub fn render(&self, dot: &Value, settings: &Settings<'_>) -> Result<Vec<u8>, Error> {
        let run = Run { template: self, settings };
        let mut out = Vec::new();
        Frame::new(&run, dot, &mut out, false).nodes(&self.main, dot)?;
        Ok(out)
    }
}

/// One evaluation.
pub(crate) struct Run<'a> {
    template: &'a Template,
    pub(crate) settings: &'a Settings<'a>,
}

impl Run<'_> {
    /// Evaluates a named template. The outer error belongs to the line of the caller.
    pub(crate) fn include(
        &self,
        name: &str,
        dot: &Value,
        out: &mut Vec<u8>,
    ) -> Result<Result<(), Error>, &'static str> {
        let budget = self.settings.budget;
        budget.spend(name.len() / STEP_SIZE)?;
        let nodes = self.template.defined.get(name).ok_or("there is no template with this name")?;
        budget.nested(|| Frame::new(self, dot, out, true).nodes(nodes, dot).map(drop))
    }
}

type Done<T> = Result<T, Error>;

/// How a list of nodes ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flow {
    Next,
    Break,
    Continue,
}

/// The evaluation of the main template, or of one call of a named template.
struct Frame<'a> {
    run: &'a Run<'a>,
    budget: &'a Budget,
    variables: Vec<(&'a str, Value)>,
    out: &'a mut Vec<u8>,
    /// Text that is written once is bounded by the size of the template, and is not charged.
    repeats: bool,
}

/// For `map_err`.
fn at<F: Into<Fault>>(line: usize, subject: &str) -> impl Fn(F) -> Error {
    move |fault| Error::new(line, subject, fault)
}

impl<'a> Frame<'a> {
    fn new(run: &'a Run<'a>, dot: &Value, out: &'a mut Vec<u8>, repeats: bool) -> Self {
        Self { run, budget: run.settings.budget, variables: vec![("$", dot.clone())], out, repeats }
    }

    fn nodes(&mut self, nodes: &'a [Node], dot: &Value) -> Done<Flow> {
        for node in nodes {
            self.budget.spend(1).map_err(at(node.line, ""))?;
            let flow = self.node(node, dot)?;
            if flow != Flow::Next {
                return Ok(flow);
            }
        }
        Ok(Flow::Next)
    }

    fn node(&mut self, node: &'a Node, dot: &Value) -> Done<Flow> {
        let failed = at::<&'static str>(node.line, "");
        match &node.kind {
            Kind::Text(text) => {
                let charge = if self.repeats { text.len() } else { 0 };
                self.budget.charge(charge).map_err(failed)?;
                self.out.extend_from_slice(text);
            }
            Kind::Action(pipeline) => {
                let value = self.pipeline(pipeline, dot)?;
                if pipeline.variables.is_empty() {
                    let mut printer = Printer::new(self.budget);
                    printer.action(&value).map_err(failed)?;
                    self.out.extend((self.run.settings.insert)(printer.finish()));
                }
            }
            Kind::Branch { sets_dot, arms, otherwise } => {
                return self.scoped(node.line, |frame| {
                    for (condition, body) in arms {
                        let value = frame.pipeline(condition, dot)?;
                        if value.is_true() {
                            return frame.nodes(body, if *sets_dot { &value } else { dot });
                        }
                    }
                    frame.nodes(otherwise, dot)
                });
            }
            Kind::Range { over, body, otherwise } => {
                return self.scoped(node.line, |frame| {
                    if frame.range(over, body, dot)? {
                        return Ok(Flow::Next);
                    }
                    // In Go, a `break` in this branch ends the empty range, not an outer one.
                    let flow = frame.nodes(otherwise, dot)?;
                    Ok(if flow == Flow::Break { Flow::Next } else { flow })
                });
            }
            Kind::Include(name, pipeline) => {
                let dot = pipeline
                    .as_ref()
                    .map(|one| self.pipeline(one, dot))
                    .transpose()?
                    .unwrap_or(Value::Missing);
                self.run.include(name, &dot, self.out).map_err(at(node.line, name))??;
            }
            Kind::Break => return Ok(Flow::Break),
            Kind::Continue => return Ok(Flow::Continue),
        }
        Ok(Flow::Next)
    }

    /// Runs a block, whose variables end with it.
    fn scoped(&mut self, line: usize, block: impl FnOnce(&mut Self) -> Done<Flow>) -> Done<Flow> {
        let (budget, known) = (self.budget, self.variables.len());
        let flow = budget.nested(|| block(self)).map_err(at(line, ""))?;
        self.variables.truncate(known);
        flow
    }

    /// Returns whether there was an iteration.
    fn range(&mut self, over: &'a Pipeline, body: &'a [Node], dot: &Value) -> Done<bool> {
        let value = self.pipeline(over, dot)?;
        let items = items(value, over.variables.len()).map_err(at(over.line, "range"))?;
        let (known, repeated) = (self.variables.len(), self.repeats);
        self.repeats = true;
        let mut has_run = false;
        for (key, item) in items {
            has_run = true;
            self.budget.spend(1).map_err(at(over.line, "range"))?;
            for (name, value) in over.variables.iter().rev().zip([&item, &key]) {
                *self.variable(name, over.line)? = value.clone();
            }
            let flow = self.nodes(body, &item)?;
            self.variables.truncate(known);
            if flow == Flow::Break {
                break;
            }
        }
        self.repeats = repeated;
        Ok(has_run)
    }

    fn variable(&mut self, name: &str, line: usize) -> Done<&mut Value> {
        let steps = self.variables.len() * (1 + name.len() / STEP_SIZE) / STEP_SIZE;
        self.budget.spend(steps).map_err(at(line, name))?;
        let found =
            self.variables.iter_mut().rfind(|(known, _)| *known == name).map(|(_, value)| value);
        found.ok_or_else(|| Error::new(line, name, "there is an unknown variable"))
    }

    fn pipeline(&mut self, pipeline: &'a Pipeline, dot: &Value) -> Done<Value> {
        let mut piped = None;
        for command in &pipeline.commands {
            if matches!(command.head.term, Term::Constant(Value::Missing)) {
                return Err(Error::new(command.head.line, "nil", "is not a command"));
            }
            let value = self.operand(&command.head, &command.arguments, piped, dot)?;
            piped = Some(value).map(|value| match value {
                Value::Nil => Value::Missing,
                value => value,
            });
        }
        let value = piped.unwrap_or(Value::Missing);
        for name in &pipeline.variables {
            if pipeline.assigns {
                *self.variable(name, pipeline.line)? = value.clone();
            } else {
                self.variables.push((name, value.clone()));
            }
        }
        Ok(value)
    }

    /// Evaluates an operand. The arguments belong to its last field, or to its function.
    fn operand(
        &mut self,
        operand: &'a Operand,
        arguments: &'a [Operand],
        piped: Option<Value>,
        dot: &Value,
    ) -> Done<Value> {
        let Operand { line, term, fields } = operand;
        let (line, budget) = (*line, self.budget);
        budget.spend(1 + fields.len()).map_err(at(line, ""))?;
        let mut given = Some(Given { line, receiver: None, arguments, piped });
        let mut value = match term {
            Term::Dot => dot.clone(),
            Term::Constant(value) => value.clone(),
            Term::Variable(name) => self.variable(name, line)?.clone(),
            Term::Pipeline(inner) => {
                budget.nested(|| self.pipeline(inner, dot)).map_err(at(line, ""))??
            }
            Term::Function(name) => {
                let own = given.take_if(|_| fields.is_empty());
                self.call(name, own.unwrap_or(Given::none(line)), dot)?
            }
        };
        for (index, name) in fields.iter().enumerate() {
            let method = format!("{}.{name}", value.type_name());
            budget.spend(name.len() / STEP_SIZE).map_err(at(line, ""))?;
            value = if self.run.settings.functions.signature(&method).is_some() {
                let mut own =
                    given.take_if(|_| index + 1 == fields.len()).unwrap_or(Given::none(line));
                own.receiver = Some(value);
                self.call(&method, own, dot)?
            } else {
                let field = field(&value, name, self.run.settings.fails_on_missing_key);
                field.map_err(|fault| Error::new(line, &format!(".{name}"), fault))?
            };
        }
        if given.is_some_and(|given| !given.arguments.is_empty() || given.piped.is_some()) {
            return Err(Error::new(line, "", "only a function can have arguments"));
        }
        Ok(value)
    }

    fn call(&mut self, name: &str, given: Given<'a>, dot: &Value) -> Done<Value> {
        let functions = self.run.settings.functions;
        let supplied = functions.signature(name);
        let signature = supplied.or_else(|| builtins::signature(name)).unwrap_or_default();
        let mut values = Vec::from_iter(given.receiver);
        let count = values.len() + given.arguments.len() + usize::from(given.piped.is_some());
        let failed = at::<Fault>(given.line, name);
        let letter = |index| call::parameter(signature, index, count).map_err(at(given.line, name));
        letter(0)?;
        for argument in given.arguments {
            let value = self.operand(argument, &[], None, dot)?;
            // These two evaluate only the arguments that they need.
            if name == if value.is_true() { "or" } else { "and" } {
                return Ok(value);
            }
            let is_constant = matches!(argument.term, Term::Constant(_));
            values.push(call::convert(value, letter(values.len())?, is_constant).map_err(&failed)?);
        }
        if let Some(value) = given.piped {
            values.push(call::convert(value, letter(values.len())?, false).map_err(&failed)?);
        }
        let bytes: usize = values.iter().filter_map(Value::bytes).map(<[u8]>::len).sum();
        self.budget.spend(bytes / STEP_SIZE).map_err(at(given.line, name))?;
        let call = Call { arguments: &values, run: self.run };
        match supplied {
            Some(_) => functions.call(name, &call).map_err(failed),
            None => builtins::call(name, &call).map_err(failed),
        }
    }
}

/// The arguments of a call, before they are evaluated.
struct Given<'a> {
    line: usize,
    receiver: Option<Value>,
    arguments: &'a [Operand],
    piped: Option<Value>,
}

impl Given<'_> {
    const fn none(line: usize) -> Self {
        Self { line, receiver: None, arguments: &[], piped: None }
    }
}

fn field(value: &Value, name: &str, is_strict: bool) -> Outcome {
    let found = match value {
        Value::Missing => (!is_strict).then_some(Value::Missing),
        Value::Map(map) => map.get(name.as_bytes()).or((!is_strict).then(|| map.zero())),
        Value::Struct(value) => {
            let found = value.fields.iter().find(|(known, _)| known == name);
            Some(found.ok_or("there is an unknown field")?.1.clone())
        }
        Value::Nil | Value::NilPointer(_) => {
            return Err("the field before it is null or does not exist".into());
        }
        _ => return Err("the value before it has no fields".into()),
    };
    Ok(found.ok_or("the key is missing, and error_on_missing_key is set")?)
}

type Items = Box<dyn Iterator<Item = (Value, Value)>>;

/// The keys and items over which `range` iterates.
fn items(value: Value, variables: usize) -> Result<Items, &'static str> {
    let indexes = (0..).map(Value::Int);
    let counts = |numbers: Box<dyn Iterator<Item = Value>>| -> Result<Items, &'static str> {
        if variables > 1 {
            return Err("a range over a number can have only one variable");
        }
        Ok(Box::new(numbers.map(|number| (Value::Missing, number))))
    };
    match value {
        Value::Missing => Ok(Box::new(std::iter::empty())),
        Value::Int(end) => counts(Box::new((0..end).map(Value::Int))),
        Value::Int64(end) => counts(Box::new((0..end).map(Value::Int64))),
        Value::Uint(end) => counts(Box::new((0..end).map(Value::Uint))),
        Value::List(list) => {
            let items = (0..list.items.len()).map(move |at| list.items[at].clone());
            Ok(Box::new(indexes.zip(items)))
        }
        Value::Map(map) => {
            let entries = map.entries().into_iter();
            Ok(Box::new(entries.map(|(key, item)| (Value::Text(key), item))))
        }
        Value::Channel(numbers) => {
            let numbers = std::iter::from_fn(move || numbers.borrow_mut().next());
            Ok(Box::new(indexes.zip(numbers.map(Value::Int64))))
        }
        _ => Err("the value is not a list, a map or an integer"),
    }
}
