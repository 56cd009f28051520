//! The parser. Policies and configurations differ only in their numbers, as [`read_config`] describes.

/// Maximum nesting depth of an HCL policy or configuration.
const DEPTH_MAX: usize = 16;

/// A literal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Node {
    /// A string.
    Text(String),
    /// A number, not converted.
    Number(String),
    /// True or false.
    Boolean(bool),
    /// JSON `null`.
    Null,
    /// A list.
    List(Vec<Self>),
    /// Members in their order in the text. `path "a" {…}` is a member `path`, whose value is an object with one member
    /// `a`.
    Object(Vec<Member>),
}

/// A member of an object.
#[derive(Clone, Debug)]
pub struct Member {
    /// The name.
    pub key: String,
    /// The value.
    pub value: Node,
    /// The line of the key, from 1. Comparisons ignore it.
    pub line: usize,
}

impl PartialEq for Member {
    fn eq(&self, other: &Self) -> bool {
        (&self.key, &self.value) == (&other.key, &other.value)
    }
}

impl Eq for Member {}

/// The position and kind of a syntax error. Does not contain the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// The line, from 1.
    pub line: usize,
    /// The column, from 1.
    pub column: usize,
    /// What is wrong.
    pub what: &'static str,
}

impl std::fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "line {}, column {}: {}", self.line, self.column, self.what)
    }
}

impl std::error::Error for SyntaxError {}

/// Parses a policy and returns its members.
pub fn read(text: &str) -> Result<Vec<Member>, SyntaxError> {
    parse(text, false)
}

/// Parses a configuration and returns its members. Unlike a policy, it can have more notations of
/// numbers (`0640`, `0x10`, `1e3`).
pub fn read_config(text: &str) -> Result<Vec<Member>, SyntaxError> {
    parse(text, true)
}

fn parse(text: &str, is_config: bool) -> Result<Vec<Member>, SyntaxError> {
    let mut reader = Reader { is_config, text, at: 0, depth: 0, line: 1, line_known_at: 0 };
    reader.skip()?;
    if reader.take('{') {
        let members = reader.members(true)?;
        reader.skip()?;
        return if reader.peek().is_none() {
            Ok(members)
        } else {
            Err(reader.wrong("expected the end of the text"))
        };
    }
    reader.members(false)
}

struct Reader<'a> {
    is_config: bool,
    text: &'a str,
    at: usize,
    depth: usize,
    /// The line at `line_known_at`.
    line: usize,
    line_known_at: usize,
}

impl Reader<'_> {
    fn rest(&self) -> &str {
        self.text.get(self.at..).unwrap_or_default()
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn next(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.at += c.len_utf8();
        Some(c)
    }

    fn take(&mut self, wanted: char) -> bool {
        let found = self.peek() == Some(wanted);
        if found {
            self.at += wanted.len_utf8();
        }
        found
    }

    /// The current line. Counts only what was read since the last call, so that large texts take linear time.
    fn line(&mut self) -> usize {
        let since = self.text.get(self.line_known_at..self.at);
        self.line += since.unwrap_or_default().matches('\n').count();
        self.line_known_at = self.at;
        self.line
    }

    fn wrong(&self, what: &'static str) -> SyntaxError {
        let before = self.text.get(..self.at).unwrap_or_default();
        let line_start = before.rfind('\n').map_or(0, |at| at + 1);
        SyntaxError {
            line: before.matches('\n').count() + 1,
            column: before.get(line_start..).unwrap_or_default().chars().count() + 1,
            what,
        }
    }

    /// Skips white space and comments.
    fn skip(&mut self) -> Result<(), SyntaxError> {
        loop {
            let rest = self.rest();
            if rest.starts_with('#') || rest.starts_with("//") {
                self.at += rest.find('\n').unwrap_or(rest.len());
            } else if rest.starts_with("/*") {
                let Some(end) = rest.find("*/") else {
                    return Err(self.wrong("comment is not closed"));
                };
                self.at += end + 2;
            } else if rest.starts_with(|c: char| c.is_ascii_whitespace() || c == '\u{feff}') {
                self.next();
            } else {
                return Ok(());
            }
        }
    }

    fn deeper<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, SyntaxError>,
    ) -> Result<T, SyntaxError> {
        if self.depth == DEPTH_MAX {
            return Err(self.wrong("nested too deeply"));
        }
        self.depth += 1;
        let read = read(self);
        self.depth -= 1;
        read
    }

    /// Reads members up to and including the closing brace, or up to the end of the text.
    fn members(&mut self, braced: bool) -> Result<Vec<Member>, SyntaxError> {
        let mut members = Vec::new();
        loop {
            self.skip()?;
            match self.peek() {
                Some('}') if braced => {
                    self.next();
                    return Ok(members);
                }
                None if braced => return Err(self.wrong("expected \"}\"")),
                None => return Ok(members),
                Some(_) => members.push(self.member()?),
            }
            self.skip()?;
            self.take(',');
        }
    }

    fn member(&mut self) -> Result<Member, SyntaxError> {
        let line = self.line();
        let key = self.key()?;
        let value = self.deeper(Self::after_key)?;
        Ok(Member { key, value, line })
    }

    /// Reads what follows a key: `= value`, `: value`, a block, or a label and a block.
    fn after_key(&mut self) -> Result<Node, SyntaxError> {
        self.skip()?;
        match self.peek() {
            Some('=' | ':') => {
                self.next();
                self.skip()?;
                self.value()
            }
            Some('{') => self.value(),
            Some(first) if first == '"' || self.is_at_bare_label() => {
                Ok(Node::Object(vec![self.member()?]))
            }
            _ => Err(self.wrong("expected \"=\", \":\" or \"{\"")),
        }
    }

    /// Whether a word and a block follow, as in `rule charset {`.
    fn is_at_bare_label(&mut self) -> bool {
        let start = self.at;
        let is_label = !self.word().is_empty() && self.rest().trim_start().starts_with('{');
        self.at = start;
        is_label
    }

    fn key(&mut self) -> Result<String, SyntaxError> {
        if self.peek() == Some('"') {
            return self.string();
        }
        let word = self.word();
        if word.is_empty() { Err(self.wrong("expected a name")) } else { Ok(word) }
    }

    fn word(&mut self) -> String {
        let rest = self.rest();
        let is_word_char =
            |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.' | '+');
        let end = rest.find(|c| !is_word_char(c)).unwrap_or(rest.len());
        let word = rest.get(..end).unwrap_or_default().to_owned();
        self.at += end;
        word
    }

    fn value(&mut self) -> Result<Node, SyntaxError> {
        match self.peek() {
            Some('"') => self.string().map(Node::Text),
            Some('[') => self.deeper(Self::list),
            Some('{') => {
                self.next();
                self.deeper(|reader| reader.members(true)).map(Node::Object)
            }
            Some('<') => self.here_document().map(Node::Text),
            _ => self.bare(),
        }
    }

    fn bare(&mut self) -> Result<Node, SyntaxError> {
        let start = self.at;
        let word = self.word();
        match word.as_str() {
            "true" => Ok(Node::Boolean(true)),
            "false" => Ok(Node::Boolean(false)),
            "null" => Ok(Node::Null),
            number if is_number(number) || self.is_config && is_config_number(number) => {
                Ok(Node::Number(word))
            }
            _ => {
                self.at = start;
                Err(self.wrong("expected a string, a number, true, false, a list or an object"))
            }
        }
    }

    /// Reads `<<MARKER` up to the line that consists of the marker, which can be indented. With
    /// `<<-MARKER`, all lines lose that indentation. Otherwise it ends the text, as in Vault.
    fn here_document(&mut self) -> Result<String, SyntaxError> {
        let not_closed = self.wrong("here-document is not closed");
        let invalid = self.wrong("expected \"<<\" and a marker");
        let text = self.rest().strip_prefix("<<").ok_or(invalid)?;
        let (text, can_indent) = match text.strip_prefix('-') {
            Some(text) => (text, true),
            None => (text, false),
        };
        let (marker, text) = text.split_once('\n').ok_or(not_closed)?;
        let marker = marker.trim_end();
        if marker.is_empty() || marker.contains(|c: char| !c.is_ascii_alphanumeric() && c != '_') {
            return Err(invalid);
        }
        let mut length = 0;
        for line in text.split_inclusive('\n') {
            let plain = line.trim_end_matches(['\n', '\r']);
            let before = plain.strip_suffix(marker);
            let before = before.filter(|before| before.trim().is_empty());
            if let Some(indentation) = before {
                let content = text.get(..length).unwrap_or_default();
                let content = match can_indent {
                    true => without_indentation(content, indentation),
                    false => format!("{content}{indentation}"),
                };
                self.at = self.text.len() - text.len() + length + plain.len();
                return Ok(content);
            }
            length += line.len();
        }
        Err(not_closed)
    }

    fn list(&mut self) -> Result<Node, SyntaxError> {
        self.next();
        let mut items = Vec::new();
        loop {
            self.skip()?;
            if self.take(']') {
                return Ok(Node::List(items));
            }
            items.push(self.value()?);
            self.skip()?;
            if !self.take(',') && self.peek() != Some(']') {
                return Err(self.wrong("expected \",\" or \"]\""));
            }
        }
    }

    fn string(&mut self) -> Result<String, SyntaxError> {
        self.next();
        let mut out = String::new();
        loop {
            match self.peek() {
                Some('"') => {
                    self.next();
                    return Ok(out);
                }
                Some('\\') => {
                    self.next();
                    out.push(self.escape()?);
                }
                Some(c) if !c.is_control() || c == '\t' => {
                    self.next();
                    out.push(c);
                }
                _ => return Err(self.wrong("string is not closed on its line")),
            }
        }
    }

    fn escape(&mut self) -> Result<char, SyntaxError> {
        let c = match self.next() {
            Some(c @ ('"' | '\\' | '/')) => c,
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some('b') => '\u{8}',
            Some('f') => '\u{c}',
            Some('x') => return self.unicode(2),
            Some('u') => return self.unicode(4),
            Some('U') => return self.unicode(8),
            _ => return Err(self.wrong("unknown escape sequence")),
        };
        Ok(c)
    }

    fn unicode(&mut self, digits: usize) -> Result<char, SyntaxError> {
        let mut code = self.hex(digits)?;
        if (0xd800..0xdc00).contains(&code) && self.rest().starts_with("\\u") {
            self.at += 2;
            let low = self.hex(4)?;
            if !(0xdc00..0xe000).contains(&low) {
                return Err(self.wrong("escape sequence is not a character"));
            }
            code = 0x1_0000 + ((code - 0xd800) << 10) + (low - 0xdc00);
        }
        char::from_u32(code).ok_or_else(|| self.wrong("escape sequence is not a character"))
    }

    fn hex(&mut self, digits: usize) -> Result<u32, SyntaxError> {
        let mut code: u32 = 0;
        for _ in 0..digits {
            let digit = self
                .next()
                .and_then(|c| c.to_digit(16))
                .ok_or_else(|| self.wrong("escape sequence has too few digits"))?;
            code = code << 4 | digit;
        }
        Ok(code)
    }
}

/// Removes the indentation from all lines. As in HCL, nothing is removed if a line has less.
fn without_indentation(text: &str, indentation: &str) -> String {
    let mut lines = text.split_inclusive('\n');
    let stripped: Option<String> = lines
        .try_fold(String::new(), |stripped, line| Some(stripped + line.strip_prefix(indentation)?));
    stripped.unwrap_or_else(|| text.to_owned())
}

/// Whether a word is an octal or hexadecimal number, or has an exponent.
fn is_config_number(text: &str) -> bool {
    let is_hex =
        |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    let has_exponent =
        |(mantissa, exponent): (&str, &str)| is_number(mantissa) && exponent.parse::<i16>().is_ok();
    is_octal(text)
        || text.strip_prefix("0x").is_some_and(is_hex)
        || text.split_once(['e', 'E']).is_some_and(has_exponent)
}

/// Whether a word is an octal number, such as a file mode.
fn is_octal(text: &str) -> bool {
    text.starts_with('0')
        && text.len() <= 8
        && text.bytes().all(|byte| (b'0'..b'8').contains(&byte))
}

/// Whether a word is a decimal number in JSON notation, without an exponent.
fn is_number(text: &str) -> bool {
    let digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
    let padded = whole.len() > 1 && whole.starts_with('0');
    text.len() <= 32 && digits(whole) && digits(fraction) && !padded
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Node {
        Node::Text(text.to_owned())
    }

    fn object<const N: usize>(members: [(&str, Node); N]) -> Node {
        Node::Object(
            members
                .into_iter()
                .map(|(key, value)| Member { key: key.to_owned(), value, line: 0 })
                .collect(),
        )
    }

    #[test]
    fn hcl_and_json_parse_to_the_same_members() {
        let hcl = r#"
            # a comment
            path "a/*" { capabilities = ["read", "list",] /* both */ }
            // another
            "path" "b" { "policy" = "write" comment = "x\u00e9" }
            n = -1.5, t = true
        "#;
        let json = r#"{"path": {"a/*": {"capabilities": ["read", "list"]}},
            "path": {"b": {"policy": "write", "comment": "x\u00e9"}}, "n": -1.5, "t": true}"#;
        let read_hcl = read(hcl).unwrap();
        assert_eq!(read_hcl, read(json).unwrap());
        assert_eq!(read_hcl.len(), 4);
        let lines: Vec<usize> = read_hcl.iter().map(|member| member.line).collect();
        assert_eq!(lines, [3, 5, 6, 6]);
        let list = Node::List(vec![text("read"), text("list")]);
        assert_eq!(read_hcl[0].value, object([("a/*", object([("capabilities", list)]))]));
        assert_eq!(
            read_hcl[1].value,
            object([("b", object([("policy", text("write")), ("comment", text("xé"))]))])
        );
    }

    #[test]
    fn notations_of_hcl_1_are_accepted() {
        for (text, json) in [
            ("rule charset { a = 1 }", r#"{"rule":{"charset":{"a":1}}}"#),
            (r#"a = "${b}%{c}\x41""#, r#"{"a":"${b}%{c}A"}"#),
            ("a = <<E\nb\nE\n", r#"{"a":"b\n"}"#),
        ] {
            assert_eq!(read(text).unwrap(), read(json).unwrap(), "{text}");
        }
    }

    #[test]
    fn errors_give_position_but_no_text() {
        for (text, line, column, what) in [
            ("path \"a\" {\n  capabilities = [\"canary\"\n}", 3, 1, "expected \",\" or \"]\""),
            ("path \"canary", 1, 13, "string is not closed on its line"),
            ("a = canary", 1, 5, "expected a string, a number, true, false, a list or an object"),
            ("a = <<EOF\n", 1, 5, "here-document is not closed"),
            ("a = \"\\ud800\"", 1, 12, "escape sequence is not a character"),
            ("{\"a\": 1} b", 1, 10, "expected the end of the text"),
            ("a { b = 1", 1, 10, "expected \"}\""),
            ("/* x", 1, 1, "comment is not closed"),
            ("= 1", 1, 1, "expected a name"),
            ("a 1", 1, 3, "expected \"=\", \":\" or \"{\""),
        ] {
            assert_eq!(read(text), Err(SyntaxError { line, column, what }), "{text}");
        }
    }

    #[test]
    fn config_has_here_documents_and_octal_numbers() {
        let config = "a = <<EOF\n  x ${y}\n EOF.\n EOF\nb = <<-EOT\n    one\n      two\n    EOT\nmode = 0640\nc = \"${d}\"";
        let members = read_config(config).unwrap();
        let values: Vec<&Node> = members.iter().map(|member| &member.value).collect();
        assert_eq!(
            values,
            [
                &text("  x ${y}\n EOF.\n "),
                &text("one\n  two\n"),
                &Node::Number("0640".to_owned()),
                &text("${d}"),
            ]
        );
        assert_eq!(members[3].line, 10);
        for bad in ["a = <<EOF\nx", "a = <<\nx\n", "a = <b", "a = 08"] {
            assert!(read_config(bad).is_err(), "{bad}");
        }
        assert_eq!(read_config("a = <<-E\n b\nc\n  E").unwrap()[0].value, text(" b\nc\n"));
    }

    #[test]
    fn config_keeps_the_notation_of_numbers() {
        for number in ["1e3", "1.50E+00", "0x1F"] {
            let text = format!("a = {number}");
            assert_eq!(read_config(&text).unwrap()[0].value, Node::Number(number.to_owned()));
            assert!(read(&text).is_err());
        }
        assert!(read_config("a = 1e").is_err() && read_config("a = 0x").is_err());
    }

    #[test]
    fn deep_nesting_is_rejected() {
        for open in ["a = [", "a {", "a \"b\" \"c\" ", "a = {b = "] {
            let text = open.to_owned() + &open.trim_start_matches("a = ").repeat(100_000);
            let refused = read(&text).unwrap_err().what;
            assert!(
                ["nested too deeply", "expected a name", "expected \"=\", \":\" or \"{\""]
                    .contains(&refused),
                "{refused}"
            );
        }
        let labels = "a ".to_owned() + &"\"b\" ".repeat(100_000);
        assert_eq!(read(&labels).unwrap_err().what, "nested too deeply");
        let lists = "a = ".to_owned() + &"[".repeat(100_000);
        assert_eq!(read(&lists).unwrap_err().what, "nested too deeply");
    }

    #[test]
    fn only_plain_decimal_numbers_are_accepted() {
        for good in ["0", "-1", "12.50", "100"] {
            assert!(is_number(good), "{good}");
        }
        for bad in ["", "-", "01", "1.", ".5", "1e5", "+1", "1.2.3", "0x1", "1-2"] {
            assert!(!is_number(bad), "{bad}");
        }
    }
}
