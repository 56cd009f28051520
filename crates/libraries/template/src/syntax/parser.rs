//! A recursive descent parser for templates.

use super::{Command, Kind, Node, Operand, Pipeline, Syntax, Template, Term, literal};
use crate::builtins;
use crate::call::Functions;
use crate::error::Error;
use crate::value::Value;
use std::collections::BTreeMap;

/// Maximum nesting depth of blocks and parentheses in the text of a template.
const NESTING_MAX: usize = 64;
/// Maximum number of variables that are in scope at one place of a template.
const VARIABLES_MAX: usize = 1024;
const SPACE: [char; 4] = [' ', '\t', '\r', '\n'];
/// Has one byte, so that offsets stay the same, and no meaning in the syntax.
const SUBSTITUTE: char = '\x1a';

type Parsed<T> = Result<T, Error>;

/// What ends a list of nodes.
#[derive(PartialEq, Eq)]
enum Stop {
    Text,
    End,
    /// The rest of the action is still unread.
    Else,
}

struct Parser<'a> {
    syntax: Syntax<'a>,
    functions: &'a dyn Functions,
    source: &'a [u8],
    /// The unread end of `source`, with [`SUBSTITUTE`] for each byte that is not UTF-8.
    rest: &'a str,
    line: usize,
    depth: usize,
    is_in_range: bool,
    variables: Vec<&'a str>,
    defined: BTreeMap<String, Vec<Node>>,
}

pub(super) fn parse(
    source: &[u8],
    syntax: Syntax<'_>,
    functions: &dyn Functions,
) -> Parsed<Template> {
    let mut text = String::with_capacity(source.len());
    for chunk in source.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| SUBSTITUTE));
    }
    let mut parser = Parser {
        syntax,
        functions,
        source,
        rest: &text,
        line: 1,
        depth: 0,
        is_in_range: false,
        variables: Vec::new(),
        defined: BTreeMap::new(),
    };
    if syntax.left.is_empty() || syntax.right.is_empty() {
        return Err(parser.wrong("a delimiter is empty"));
    }
    match parser.nodes()? {
        (main, Stop::Text) => Ok(Template { main, defined: parser.defined }),
        _ => Err(parser.wrong("an `end` or `else` belongs to no `if`, `with` or `range`")),
    }
}

fn is_word(char: char) -> bool {
    char == '_' || char.is_alphanumeric()
}

fn is_blank(nodes: &[Node]) -> bool {
    let is_blank =
        |node: &Node| matches!(&node.kind, Kind::Text(text) if text.trim_ascii().is_empty());
    nodes.iter().all(is_blank)
}

impl<'a> Parser<'a> {
    fn wrong(&self, what: &'static str) -> Error {
        Error::new(self.line, "", what)
    }

    fn unread_bytes(&self) -> &'a [u8] {
        &self.source[self.source.len() - self.rest.len()..]
    }

    fn advance(&mut self, length: usize) -> &'a str {
        let (read, rest) = self.rest.split_at(length);
        self.line += read.bytes().filter(|byte| *byte == b'\n').count();
        self.rest = rest;
        read
    }

    fn take(&mut self, text: &str) -> bool {
        let is_next = self.rest.starts_with(text);
        if is_next {
            self.advance(text.len());
        }
        is_next
    }

    /// The length of the right delimiter with its trim marker, if it is next.
    fn closing(&self) -> Option<usize> {
        let marked = self.rest.strip_prefix(SPACE).and_then(|rest| rest.strip_prefix('-'));
        let right = self.syntax.right;
        match marked {
            Some(rest) if rest.starts_with(right) => Some(right.len() + 2),
            _ => self.rest.starts_with(right).then_some(right.len()),
        }
    }

    /// Skips space within an action, and returns whether there was any.
    fn skip_space(&mut self) -> bool {
        let before = self.rest.len();
        let is_lenient = self.syntax.is_lenient;
        let is_space = |next: &char| SPACE.contains(next) || is_lenient && next.is_whitespace();
        while self.closing().is_none()
            && let Some(space) = self.rest.chars().next().filter(is_space)
        {
            self.advance(space.len_utf8());
        }
        self.rest.len() < before
    }

    fn close(&mut self) -> Parsed<()> {
        self.skip_space();
        let length =
            self.closing().ok_or_else(|| self.wrong("an action does not end where it should"))?;
        self.advance(length);
        if length > self.syntax.right.len() {
            self.advance(self.rest.len() - self.rest.trim_start_matches(SPACE).len());
        }
        Ok(())
    }

    /// The word that starts after `skipped` bytes, with these bytes.
    fn peek_word(&self, skipped: usize) -> &'a str {
        let rest = &self.rest[skipped..];
        &self.rest[..skipped + rest.find(|next| !is_word(next)).unwrap_or(rest.len())]
    }

    fn take_word(&mut self, word: &str) -> bool {
        self.peek_word(0) == word && self.take(word)
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.depth == NESTING_MAX {
            return Err(self.wrong("blocks or parentheses are nested more than 64 levels deep"));
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    fn nodes(&mut self) -> Parsed<(Vec<Node>, Stop)> {
        let mut nodes = Vec::new();
        loop {
            let (line, bytes) = (self.line, self.unread_bytes());
            let mut text =
                self.advance(self.rest.find(self.syntax.left).unwrap_or(self.rest.len()));
            let has_action = self.take(self.syntax.left);
            let marked = self.rest.strip_prefix('-');
            if marked.is_some_and(|rest| rest.starts_with(SPACE)) {
                text = text.trim_end_matches(SPACE);
                self.advance(2);
            }
            if !text.is_empty() {
                let kind = Kind::Text(bytes[..text.len()].into());
                nodes.push(Node { line, kind });
            }
            if !has_action {
                return Ok((nodes, Stop::Text));
            }
            if self.take("/*") {
                self.comment()?;
                continue;
            }
            self.skip_space();
            let line = self.line;
            if self.take_word("end") {
                return self.close().map(|()| (nodes, Stop::End));
            } else if self.take_word("else") {
                return Ok((nodes, Stop::Else));
            } else if self.depth == 0 && self.take_word("define") {
                let name = self.name()?;
                self.close()?;
                self.define(name, line)?;
            } else {
                let kind = self.action(line)?;
                nodes.push(Node { line, kind });
            }
        }
    }

    fn comment(&mut self) -> Parsed<()> {
        let end = self.rest.find("*/").ok_or_else(|| self.wrong("a comment is not closed"))?;
        self.advance(end + 2);
        if self.closing().is_none() {
            return Err(self.wrong("the delimiter must directly follow a comment"));
        }
        self.close()
    }

    fn action(&mut self, line: usize) -> Parsed<Kind> {
        let word = self.peek_word(0);
        let keywords = ["if", "with", "range", "template", "block", "break", "continue"];
        if keywords.contains(&word) {
            self.advance(word.len());
        }
        match word {
            "if" | "with" => self.branch(word, line),
            "range" => self.range(line),
            "template" | "block" => {
                let name = self.name()?;
                self.skip_space();
                let has_dot = word == "block" || self.closing().is_none();
                let dot = has_dot.then(|| self.pipeline(1)).transpose()?;
                self.close()?;
                if word == "block" {
                    self.define(name.clone(), line)?;
                }
                Ok(Kind::Include(name, dot))
            }
            "break" if self.is_in_range => self.close().map(|()| Kind::Break),
            "continue" if self.is_in_range => self.close().map(|()| Kind::Continue),
            "break" | "continue" => Err(self.wrong("`break` or `continue` is outside of `range`")),
            _ => self.head(1).map(Kind::Action),
        }
    }

    /// A pipeline up to the end of its action.
    fn head(&mut self, variables_max: usize) -> Parsed<Pipeline> {
        let pipeline = self.pipeline(variables_max)?;
        self.close().map(|()| pipeline)
    }

    /// The nodes of the block that starts in this line, and whether an `else` ends them.
    fn body(&mut self, line: usize) -> Parsed<(Vec<Node>, bool)> {
        match self.nested(Self::nodes)? {
            (_, Stop::Text) => Err(Error::new(line, "", "an `end` is missing")),
            (nodes, end) => Ok((nodes, end == Stop::Else)),
        }
    }

    fn last_body(&mut self, line: usize) -> Parsed<Vec<Node>> {
        match self.body(line)? {
            (nodes, false) => Ok(nodes),
            (_, true) => Err(self.wrong("expected `end`, found `else`")),
        }
    }

    fn branch(&mut self, keyword: &str, line: usize) -> Parsed<Kind> {
        let known = self.variables.len();
        let mut arms = Vec::new();
        let otherwise = loop {
            let condition = self.head(1)?;
            let (body, has_else) = self.body(line)?;
            arms.push((condition, body));
            if !has_else {
                break Vec::new();
            }
            self.skip_space();
            if !self.take_word(keyword) {
                self.close()?;
                break self.last_body(line)?;
            }
        };
        self.variables.truncate(known);
        Ok(Kind::Branch { sets_dot: keyword == "with", arms, otherwise })
    }

    fn range(&mut self, line: usize) -> Parsed<Kind> {
        let known = self.variables.len();
        let over = self.head(2)?;
        let was_in_range = std::mem::replace(&mut self.is_in_range, true);
        let (body, has_else) = self.body(line)?;
        self.is_in_range = was_in_range;
        let mut otherwise = Vec::new();
        if has_else {
            self.close()?;
            otherwise = self.last_body(line)?;
        }
        self.variables.truncate(known);
        Ok(Kind::Range { over, body, otherwise })
    }

    fn name(&mut self) -> Parsed<String> {
        self.skip_space();
        if !self.rest.starts_with(['"', '`']) {
            return Err(self.wrong("expected the name of a template in quotes"));
        }
        let name = self.literal()?;
        Ok(String::from_utf8_lossy(name.bytes().unwrap_or_default()).into_owned())
    }

    fn define(&mut self, name: String, line: usize) -> Parsed<()> {
        let variables = std::mem::take(&mut self.variables);
        let was_in_range = std::mem::take(&mut self.is_in_range);
        let body = self.last_body(line)?;
        (self.variables, self.is_in_range) = (variables, was_in_range);
        if self.defined.get(&name).is_none_or(|known| is_blank(known)) {
            self.defined.insert(name, body);
        } else if !is_blank(&body) {
            return Err(Error::new(line, &name, "a template is defined twice"));
        }
        Ok(())
    }

    /// The variables before `:=` or `=`, and whether it is `=`.
    fn declaration(&mut self, variables_max: usize) -> (Vec<&'a str>, bool) {
        let start = (self.rest, self.line);
        let mut variables = Vec::new();
        while self.rest.starts_with('$') && variables.len() < variables_max {
            variables.push(self.advance(self.peek_word(1).len()));
            let has_space = self.skip_space();
            if self.take(":=") {
                return (variables, false);
            } else if has_space && self.take("=") {
                return (variables, true);
            } else if !self.take(",") {
                break;
            }
            self.skip_space();
        }
        (self.rest, self.line) = start;
        (Vec::new(), false)
    }

    fn pipeline(&mut self, variables_max: usize) -> Parsed<Pipeline> {
        self.skip_space();
        let line = self.line;
        let (variables, assigns) = self.declaration(variables_max);
        if !assigns {
            self.variables.extend(&variables);
        }
        if self.variables.len() > VARIABLES_MAX {
            return Err(self.wrong("there are more than 1,024 variables"));
        }
        let mut commands = Vec::new();
        loop {
            self.skip_space();
            if !commands.is_empty() && self.is_at_end() {
                break;
            }
            let command = self.command()?;
            let is_value = matches!(command.head.term, Term::Constant(_) | Term::Dot);
            if is_value && command.head.fields.is_empty() && !commands.is_empty() {
                return Err(self.wrong("a `|` must be followed by a function"));
            }
            commands.push(command);
            if !self.take("|") {
                break;
            }
        }
        Ok(Pipeline {
            line,
            variables: variables.into_iter().map(str::to_owned).collect(),
            assigns,
            commands,
        })
    }

    fn is_at_end(&self) -> bool {
        self.closing().is_some() || self.rest.starts_with(')')
    }

    fn command(&mut self) -> Parsed<Command> {
        let head = self.operand()?;
        let mut arguments = Vec::new();
        loop {
            let has_space = self.skip_space();
            if self.is_at_end() || self.rest.starts_with('|') {
                return Ok(Command { head, arguments });
            }
            if !has_space && !self.syntax.is_lenient && !self.rest.is_empty() {
                return Err(self.wrong(
                    "unexpected character after an operand; for a key with `-`, use `index`",
                ));
            }
            arguments.push(self.operand()?);
        }
    }

    fn is_at_field(&self) -> bool {
        let name = self.rest.strip_prefix('.');
        name.is_some_and(|name| name.starts_with(|next| is_word(next) && !next.is_ascii_digit()))
    }

    fn operand(&mut self) -> Parsed<Operand> {
        let line = self.line;
        let term = self.term()?;
        let mut fields = Vec::new();
        while !matches!(term, Term::Constant(_)) && self.is_at_field() {
            fields.push(self.advance(self.peek_word(1).len())[1..].to_owned());
        }
        Ok(Operand { line, term, fields })
    }

    fn term(&mut self) -> Parsed<Term> {
        let mut chars = self.rest.chars();
        let Some(first) = chars.next() else {
            return Err(self.wrong(match self.syntax.right {
                "}}" => "there is no }} for a {{",
                _ => "an action has no right delimiter",
            }));
        };
        match first {
            _ if self.is_at_end() => Err(self.wrong("a value is missing")),
            '.' if self.is_at_field() => Ok(Term::Dot),
            '.' if !chars.as_str().starts_with(|next: char| next.is_ascii_digit()) => {
                self.advance(1);
                if self.is_at_field() {
                    return Err(self.wrong("there are two dots in a row"));
                }
                Ok(Term::Dot)
            }
            '"' | '`' | '\'' | '+' | '-' | '.' | '0'..='9' => self.literal().map(Term::Constant),
            '$' => {
                let name = self.advance(self.peek_word(1).len());
                if name != "$" && !self.variables.contains(&name) {
                    return Err(Error::new(self.line, name, "there is an unknown variable"));
                }
                Ok(Term::Variable(name.to_owned()))
            }
            '(' => {
                self.advance(1);
                let pipeline = self.nested(|parser| parser.pipeline(1))?;
                if !self.take(")") {
                    return Err(self.wrong("there is a ( without a )"));
                }
                Ok(Term::Pipeline(pipeline))
            }
            _ => match self.advance(self.peek_word(0).len()) {
                "" => Err(self.wrong("there is an unexpected character in an action")),
                "nil" => Ok(Term::Constant(Value::Missing)),
                word @ ("true" | "false") => Ok(Term::Constant(Value::Bool(word == "true"))),
                name => match builtins::signature(name).or(self.functions.signature(name)) {
                    Some(_) => Ok(Term::Function(name.to_owned())),
                    None => Err(Error::new(self.line, name, self.functions.why_unknown(name))),
                },
            },
        }
    }

    fn literal(&mut self) -> Parsed<Value> {
        let read = match self.rest.starts_with(['"', '`', '\'']) {
            true => literal::quoted(self.rest, self.syntax.is_lenient),
            false => literal::number(self.rest, self.syntax.is_lenient),
        };
        let (value, length) = read.map_err(|what| self.wrong(what))?;
        if str::from_utf8(&self.unread_bytes()[..length]).is_err() {
            return Err(
                self.wrong(r"a string is not UTF-8; write other bytes as escapes such as \xe9")
            );
        }
        self.advance(length);
        Ok(value)
    }
}
