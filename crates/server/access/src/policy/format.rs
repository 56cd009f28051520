//! Formats policies: one member per line, two spaces of indentation, aligned `=`, at most one blank line. Comments stay.

use super::grammar::PolicyError;
use holdfast_hcl as syntax;

/// Formats a policy in HCL. A policy in JSON or with a here-document is returned unchanged.
///
/// # Errors
/// When the text is not valid HCL or JSON. Unknown keys are accepted.
pub fn format(text: &str) -> Result<String, PolicyError> {
    let before = syntax::read(text)?;
    let tokens = tokens(text);
    let has_here_document = tokens.iter().any(|token| token.text.starts_with("<<"));
    if has_here_document || tokens.first().is_some_and(|token| token.text == "{") {
        return Ok(text.to_owned());
    }
    let mut printer = Printer { tokens: &tokens, at: 0 };
    let formatted = printer.members(0);
    let same = syntax::read(&formatted).is_ok_and(|after| after == before);
    let comments = |text| self::tokens(text).iter().filter(|token| token.is_comment()).count();
    assert!(same && comments(text) == comments(&formatted), "formatting must not change a policy");
    Ok(formatted)
}

#[derive(Clone, Copy)]
struct Token<'a> {
    text: &'a str,
    /// Line breaks before the token.
    breaks: usize,
}

impl Token<'_> {
    fn is_comment(&self) -> bool {
        self.text.starts_with(['#', '/'])
    }
}

/// Splits a valid text.
fn tokens(text: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let mut rest = text;
    loop {
        let trimmed = rest.trim_start_matches(|c: char| c.is_ascii_whitespace() || c == '\u{feff}');
        let breaks = rest.len() - trimmed.len();
        let breaks = rest.get(..breaks).unwrap_or_default().matches('\n').count();
        let Some(first) = trimmed.chars().next() else {
            return tokens;
        };
        let line = trimmed.find('\n').unwrap_or(trimmed.len());
        let length = match first {
            '"' => string_length(trimmed),
            '#' => line,
            '/' if trimmed.starts_with("/*") => {
                trimmed.find("*/").map_or(trimmed.len(), |at| at + 2)
            }
            '/' => line,
            '{' | '}' | '[' | ']' | '=' | ':' | ',' => 1,
            _ => {
                let is_end = |c: char| c.is_ascii_whitespace() || "{}[]=:,\"#/\u{feff}".contains(c);
                trimmed.find(is_end).unwrap_or(trimmed.len())
            }
        };
        let (text, after) = trimmed.split_at(length.max(first.len_utf8()));
        let text = text.trim_end();
        // Commas are printed elsewhere, and what follows one must not join a comment that ends with its line.
        let breaks = match tokens.last() {
            Some(Token { text: ",", breaks: before }) if text.starts_with(['#', '/']) => {
                breaks.max((*before).min(1))
            }
            _ => breaks,
        };
        tokens.push(Token { text, breaks });
        rest = after;
    }
}

fn string_length(text: &str) -> usize {
    // The opening quote is skipped like an escaped one.
    let mut escaped = true;
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => return at + 1,
            _ => {}
        }
    }
    text.len()
}

struct Printer<'a> {
    tokens: &'a [Token<'a>],
    at: usize,
}

/// A line or several lines within a block.
struct Item {
    /// Text before the `=` of an attribute.
    key: Option<String>,
    text: String,
    blank_before: bool,
}

impl<'a> Printer<'a> {
    fn peek(&self) -> Option<Token<'a>> {
        self.tokens.get(self.at).copied()
    }

    fn next(&mut self) -> Option<Token<'a>> {
        let token = self.peek()?;
        self.at += 1;
        Some(token)
    }

    fn is_next(&self, text: &str) -> bool {
        self.peek().is_some_and(|token| token.text == text)
    }

    /// Prints members up to a closing brace or the end of the text.
    fn members(&mut self, depth: usize) -> String {
        let mut items = Vec::new();
        while let Some(token) = self.peek().filter(|token| token.text != "}") {
            let blank_before = token.breaks > 1 && !items.is_empty();
            if token.text == "," {
                self.at += 1;
            } else if token.is_comment() {
                self.at += 1;
                self.comment(token, blank_before, &mut items);
            } else {
                self.member(depth, blank_before, &mut items);
            }
        }
        print(&items, depth)
    }

    fn comment(&self, token: Token<'_>, blank_before: bool, items: &mut Vec<Item>) {
        let text = token.text.to_owned();
        match items.last_mut() {
            // A comment behind a member.
            Some(last) if token.breaks == 0 && !last.text.starts_with(['#', '/']) => {
                last.text.push(' ');
                last.text.push_str(&text);
            }
            _ => items.push(Item { key: None, text, blank_before }),
        }
    }

    fn member(&mut self, depth: usize, blank_before: bool, items: &mut Vec<Item>) {
        let mut key: Vec<&str> = Vec::new();
        let mut comments = Vec::new();
        while let Some(token) = self.next() {
            match token.text {
                "=" | ":" => {
                    let text = self.value(depth, &mut comments);
                    add_comments(comments, blank_before, items);
                    items.push(Item { key: Some(key.join(" ")), text, blank_before });
                    return;
                }
                "{" => {
                    let text = format!("{} {}", key.join(" "), self.block(depth));
                    add_comments(comments, blank_before, items);
                    items.push(Item { key: None, text, blank_before });
                    return;
                }
                _ if token.is_comment() => comments.push(token.text),
                text => key.push(text),
            }
        }
    }

    /// Prints a block whose opening brace was read.
    fn block(&mut self, depth: usize) -> String {
        let inner = self.members(depth + 1);
        self.at += 1;
        if inner.is_empty() { "{}".to_owned() } else { format!("{{\n{inner}{}}}", indent(depth)) }
    }

    fn value(&mut self, depth: usize, comments: &mut Vec<&'a str>) -> String {
        while let Some(token) = self.next() {
            match token.text {
                "{" => return self.block(depth),
                "[" => return self.list(depth),
                _ if token.is_comment() => comments.push(token.text),
                text => return text.to_owned(),
            }
        }
        String::new()
    }

    /// Prints a list whose opening bracket was read: on one line, if it was on one line and has no comments.
    fn list(&mut self, depth: usize) -> String {
        let mut lines: Vec<String> = Vec::new();
        let mut is_long = false;
        while !self.is_next("]") {
            let Some(token) = self.peek() else { break };
            is_long |= token.breaks > 0 || token.is_comment();
            if token.is_comment() {
                self.at += 1;
                match lines.last_mut() {
                    Some(last) if token.breaks == 0 && !last.starts_with(['#', '/']) => {
                        last.push(' ');
                        last.push_str(token.text);
                    }
                    _ => lines.push(token.text.to_owned()),
                }
            } else if token.text == "," {
                self.at += 1;
            } else {
                let mut comments = Vec::new();
                let value = self.value(depth + 1, &mut comments);
                lines.push(format!("{value},"));
            }
        }
        self.at += 1;
        if is_long {
            let inner = indent(depth + 1);
            let lines = lines.iter().map(|line| format!("{inner}{line}\n"));
            return format!("[\n{}{}]", lines.collect::<String>(), indent(depth));
        }
        format!("[{}]", lines.join(" ").trim_end_matches(','))
    }
}

fn add_comments(comments: Vec<&str>, blank_before: bool, items: &mut Vec<Item>) {
    items.extend(comments.into_iter().map(|text| Item {
        key: None,
        text: text.to_owned(),
        blank_before,
    }));
}

fn indent(depth: usize) -> String {
    "  ".repeat(depth)
}

/// Prints items, and aligns the `=` of attributes on adjacent lines.
fn print(items: &[Item], depth: usize) -> String {
    let mut out = String::new();
    let width = |item: &Item| item.key.as_ref().map(|key| key.chars().count());
    let mut aligned = 0;
    for (at, item) in items.iter().enumerate() {
        if item.blank_before {
            out.push('\n');
        }
        out.push_str(&indent(depth));
        if let Some(key) = &item.key {
            let follows = at > 0 && !item.blank_before && is_short_attribute(&items[at - 1]);
            if !is_short_attribute(item) {
                aligned = 0;
            } else if !follows {
                let group = items.get(at..).unwrap_or_default().iter().enumerate().take_while(
                    |(i, item)| is_short_attribute(item) && (*i == 0 || !item.blank_before),
                );
                aligned = group.filter_map(|(_, item)| width(item)).max().unwrap_or(0);
            }
            out.push_str(&format!("{key:aligned$} = "));
        }
        out.push_str(&item.text);
        out.push('\n');
    }
    out
}

fn is_short_attribute(item: &Item) -> bool {
    item.key.is_some() && !item.text.contains('\n')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comment_after_a_leading_comma_stays_a_comment_of_its_own() {
        assert_eq!(format("a = 1 # x\n, /* y */").unwrap(), "a = 1 # x\n/* y */\n");
        assert!(format("a = [1 # x\n, /* y */ 2]").is_ok());
    }

    #[test]
    fn policies_are_formatted() {
        let text = r#"# team policy


path   "secret/*" {capabilities=["read","list"] comment:"x" } // all
path "secret/a" { # one
      policy = "write",

      allowed_parameters = { "a" = [] # any
        "bcd" = ["x",
          "y" /* why */ ] }
  min_wrapping_ttl = 1 max_wrapping_ttl = "90s" }
path "b" {}
"#;
        let expected = r#"# team policy

path "secret/*" {
  capabilities = ["read", "list"]
  comment      = "x"
} // all
path "secret/a" {
  # one
  policy = "write"

  allowed_parameters = {
    "a" = [] # any
    "bcd" = [
      "x",
      "y", /* why */
    ]
  }
  min_wrapping_ttl = 1
  max_wrapping_ttl = "90s"
}
path "b" {}
"#;
        let formatted = format(text).unwrap();
        assert_eq!(formatted, expected);
        assert_eq!(format(&formatted).unwrap(), expected);
    }

    #[test]
    fn json_and_invalid_texts_are_not_changed() {
        let json = r#"{"path":{"a":{"policy":"read"}}}"#;
        assert_eq!(format(json).unwrap(), json);
        assert!(format("path \"a\" {").is_err());
        assert_eq!(format("").unwrap(), "");
    }
}
