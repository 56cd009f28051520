//! Output: the server's JSON unchanged, or aligned tables.
//!
//! Control characters are escaped here, so that stored text cannot send commands to the terminal or
//! add rows to a table. Only data for programs (JSON, a value, a document) is written exactly, and
//! only into a file or a pipe. Only a terminal gets shortened names. As `vault`, a table is such
//! data too, because scripts cut certificates out of it.

use crate::cli::Format;
use crate::dialect::Dialect;
use crate::document::to_yaml;
use crate::failure::Failure;
use crate::vault;
use holdfast_sanitize::printable_json;
pub use holdfast_sanitize::{one_line, printable, shell_word as quoted};
use qrcode::QrCode;
use qrcode::render::unicode::Dense1x2;
use serde_json::{Map, Value as Json};
use std::io::{ErrorKind, IsTerminal, Write};

/// Between two columns.
const GAP: &str = "    ";
/// Minimum width in characters of a shortened table column, so that addresses and IDs stay
/// complete.
const NAME_CHARS_MIN: usize = 40;

/// Output format and dialect of a command.
#[derive(Clone, Copy)]
pub struct Output {
    format: Format,
    dialect: Dialect,
}

impl Output {
    pub const fn new(json: bool, dialect: Dialect) -> Self {
        Self::of(if json { Format::Json } else { Format::Table }, dialect)
    }

    pub(crate) const fn of(format: Format, dialect: Dialect) -> Self {
        Self { format, dialect }
    }

    pub(crate) const fn dialect(self) -> Dialect {
        self.dialect
    }

    /// Whether output is JSON, or the same data as YAML.
    pub const fn is_json(self) -> bool {
        matches!(self.format, Format::Json | Format::Yaml)
    }

    pub(crate) const fn is_yaml(self) -> bool {
        matches!(self.format, Format::Yaml)
    }

    pub(crate) const fn is_raw(self) -> bool {
        matches!(self.format, Format::Raw)
    }

    /// Prints indented JSON, or YAML.
    pub fn json(self, value: &Json) -> Result<(), Failure> {
        match (self.is_yaml(), self.dialect.is_vault()) {
            (true, true) => write_data(&to_yaml(&vault::text::sorted(value)), printable),
            (true, false) => write_data(&to_yaml(value), printable),
            (false, true) => write_data(&(vault::text::json(value) + "\n"), printable_json),
            (false, false) => write_data(&format!("{value:#}\n"), printable_json),
        }
    }

    /// Prints bytes exactly, unless a terminal gets them.
    pub(crate) fn bytes(self, bytes: &[u8]) -> Result<(), Failure> {
        if std::io::stdout().is_terminal() {
            return write_out(&printable_file(&String::from_utf8_lossy(bytes)));
        }
        write_bytes(bytes)
    }

    /// Prints JSON on one line.
    pub(crate) fn json_line(self, value: &Json) -> Result<(), Failure> {
        write_data(&format!("{value}\n"), printable_json)
    }

    /// Prints the body of a response as JSON, if it has one.
    pub(crate) fn body(self, body: Option<&Json>) -> Result<(), Failure> {
        body.map_or(Ok(()), |body| self.json(body))
    }

    /// Prints text for people. It can have several lines: pass names in it through [`one_line`].
    pub fn line(self, text: &str) -> Result<(), Failure> {
        write_out(&format!("{}\n", printable(text)))
    }

    /// Prints the content of a file, such as a policy, and a line break.
    pub(crate) fn document(self, text: &str) -> Result<(), Failure> {
        write_data(&format!("{text}\n"), printable_file)
    }

    /// Prints a value. Only a terminal gets a line break after it, so that a file contains exactly the value.
    pub(crate) fn value(self, text: &str) -> Result<(), Failure> {
        let end = if std::io::stdout().is_terminal() { "\n" } else { "" };
        write_data(&format!("{text}{end}"), printable_file)
    }

    /// Prints a confirmation; nothing with `--json`.
    pub(crate) fn done(self, text: &str) -> Result<(), Failure> {
        if self.is_json() { Ok(()) } else { self.line(text) }
    }

    /// Like [`Self::done`]. As `vault`, prints Vault's confirmation, which appears in every format.
    pub(crate) fn success(self, text: &str, of_vault: &str) -> Result<(), Failure> {
        if self.dialect.is_vault() {
            return self.line(&format!("Success! {of_vault}"));
        }
        self.done(text)
    }

    /// Like [`Self::success`], for writes and deletes of data, which Vault confirms only in tables.
    pub(crate) fn changed(self, text: &str, of_vault: &str) -> Result<(), Failure> {
        if self.is_json() {
            return Ok(());
        }
        self.success(text, of_vault)
    }

    /// Prints rows below headings.
    pub(crate) fn table(self, headings: &[&str], rows: &[Vec<String>]) -> Result<(), Failure> {
        if self.dialect.is_vault() {
            let titles = headings.iter().map(|title| (*title).to_owned()).collect();
            let rows = [&[titles, underlines(headings)], rows].concat();
            return self.document(&vault::text::columns(&rows));
        }
        write_out(&table(headings, rows, holdfast_os::terminal_width()))
    }

    /// Prints rows of which nothing may be shortened: a table, or one block for each row if the
    /// terminal is too narrow for that.
    pub(crate) fn records(self, headings: &[&str], rows: &[Vec<String>]) -> Result<(), Failure> {
        write_out(&records(headings, rows, holdfast_os::terminal_width()))
    }

    /// Prints an object's fields in two columns.
    pub(crate) fn pairs(self, fields: &Map<String, Json>) -> Result<(), Failure> {
        self.table(&["Key", "Value"], &pair_rows(fields))
    }

    /// Prints a section heading.
    pub(crate) fn heading(self, text: &str) -> Result<(), Failure> {
        write_out(&format!("== {} ==\n", one_line(text)))
    }
}

/// Prints a warning or an error to standard error.
pub fn print_stderr(text: &str) {
    // If standard error is closed, the message cannot be reported anywhere else.
    drop(writeln!(std::io::stderr(), "{}", printable(text)));
}

/// A QR code for a terminal. Empty if the text is too long for one.
pub(crate) fn qr_code(text: &str) -> String {
    // Apps expect dark modules on a light ground; terminals are dark.
    let (dark, light) = (Dense1x2::Light, Dense1x2::Dark);
    let draw = |code: QrCode| code.render().dark_color(dark).light_color(light).build();
    QrCode::new(text).map(draw).unwrap_or_default()
}

/// Formats a value for a table: strings without quotes, everything else as JSON.
pub(crate) fn plain_text(value: &Json) -> String {
    match value {
        Json::String(text) => text.clone(),
        Json::Null => "n/a".to_owned(),
        Json::Array(items) if items.iter().all(Json::is_string) => {
            format!("[{}]", items.iter().filter_map(Json::as_str).collect::<Vec<_>>().join(", "))
        }
        other => other.to_string(),
    }
}

/// Writes data exactly, unless a terminal gets it.
fn write_data(text: &str, escape: fn(&str) -> String) -> Result<(), Failure> {
    if std::io::stdout().is_terminal() { write_out(&escape(text)) } else { write_out(text) }
}

fn printable_file(text: &str) -> String {
    printable(&text.replace("\r\n", "\n"))
}

/// Further lines of a value, such as a certificate, stay in its column.
fn pair_rows(fields: &Map<String, Json>) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for (key, value) in fields {
        let mut key = key.clone();
        for line in plain_text(value).split('\n') {
            rows.push(vec![std::mem::take(&mut key), line.to_owned()]);
        }
    }
    rows
}

fn records(headings: &[&str], rows: &[Vec<String>], terminal: Option<usize>) -> String {
    let whole = table(headings, rows, None);
    let is_too_narrow = |width: &usize| whole.lines().any(|line| columns(line) > *width);
    let Some(width) = terminal.filter(is_too_narrow) else {
        return whole;
    };
    let indent = headings.iter().map(|heading| heading.len()).max().unwrap_or(0) + GAP.len();
    let block = |row: &Vec<String>| {
        let mut block = String::new();
        for (heading, cell) in headings.iter().zip(row) {
            let mut line = format!("{heading:indent$}");
            // If the terminal wrapped it, a value could begin a line of its own.
            for c in one_line(cell).chars() {
                if columns(&line) + 2 > width && line.len() > indent {
                    block.push_str(&line);
                    block.push('\n');
                    line = " ".repeat(indent);
                }
                line.push(c);
            }
            block.push_str(line.trim_end());
            block.push('\n');
        }
        block
    };
    rows.iter().map(block).collect::<Vec<_>>().join("\n")
}

/// The most columns that a terminal can need for a text.
fn columns(text: &str) -> usize {
    text.chars().map(|c| if c.is_ascii() { 1 } else { 2 }).sum()
}

fn write_out(text: &str) -> Result<(), Failure> {
    write_bytes(text.as_bytes())
}

fn write_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = holdfast_agent::OutputFile::messages();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| {
        // `| head` closes the pipe early, which needs no message.
        let text = if error.kind() == ErrorKind::BrokenPipe {
            String::new()
        } else {
            format!("cannot write to standard output: {error}")
        };
        Failure::local(text)
    })
}

/// Makes the widest columns narrower until the table fits into a line. The last one stays: it often has text, which the
/// terminal continues on the next line, so it counts with a third of the line at most.
fn fit(widths: &mut [usize], headings: &[&str], terminal: usize) {
    let Some((last, names)) = widths.split_last_mut() else {
        return;
    };
    let others = names.len() * GAP.len() + (*last).min(terminal / 3);
    let room = terminal.saturating_sub(others);
    while names.iter().sum::<usize>() > room {
        let widest = names
            .iter_mut()
            .zip(headings)
            .filter(|(width, heading)| **width > heading.len().max(NAME_CHARS_MIN));
        match widest.max_by_key(|(width, _)| **width) {
            Some((width, _)) => *width -= 1,
            None => return,
        }
    }
}

/// The beginning and the end of a text that is too long.
fn shortened(text: &str, width: usize) -> String {
    let length = text.chars().count();
    if length <= width {
        return text.to_owned();
    }
    let end = width.saturating_sub(1) / 2;
    let begin = width.saturating_sub(1) - end;
    let (begin, end) = (text.chars().take(begin), text.chars().skip(length - end));
    begin.chain(['…']).chain(end).collect()
}

fn table(headings: &[&str], rows: &[Vec<String>], terminal: Option<usize>) -> String {
    let mut cells: Vec<Vec<String>> =
        rows.iter().map(|row| row.iter().map(|cell| one_line(cell)).collect()).collect();
    let width = |column: usize| {
        let of_rows =
            cells.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
        of_rows.unwrap_or(0).max(headings.get(column).map_or(0, |heading| heading.len()))
    };
    let mut widths: Vec<usize> = (0..headings.len()).map(width).collect();
    if let Some(terminal) = terminal {
        fit(&mut widths, headings, terminal);
        for (cell, width) in cells.iter_mut().flat_map(|row| row.iter_mut().zip(&widths)) {
            *cell = shortened(cell, *width);
        }
    }
    let mut out = String::new();
    let mut add = |row: Vec<&str>| {
        let padded: Vec<String> = row
            .iter()
            .zip(&widths)
            .map(|(cell, width)| {
                // Rust's own padding panics for widths above 65,535.
                let missing = width.saturating_sub(cell.chars().count());
                format!("{cell}{}", " ".repeat(missing))
            })
            .collect();
        out.push_str(padded.join(GAP).trim_end());
        out.push('\n');
    };
    add(headings.to_vec());
    add(underlines(headings).iter().map(String::as_str).collect());
    for row in &cells {
        add(row.iter().map(String::as_str).collect());
    }
    out
}

fn underlines(headings: &[&str]) -> Vec<String> {
    headings.iter().map(|heading| "-".repeat(heading.len())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_aligns_columns() {
        let rows =
            vec![vec!["a".to_owned(), "1".to_owned()], vec!["longer".to_owned(), "22".to_owned()]];
        assert_eq!(
            table(&["Key", "Value"], &rows, Some(80)),
            "Key       Value\n---       -----\na         1\nlonger    22\n"
        );
    }

    #[test]
    fn table_accepts_long_values() {
        let long = "x".repeat(70_000);
        let rows = [vec!["a".to_owned(), long.clone()], vec!["b".to_owned(), "1".to_owned()]];
        assert!(table(&["Key", "Value"], &rows, Some(80)).contains(&long));
    }

    #[test]
    fn only_terminals_get_shortened_names() {
        let name = format!("secret/{}/password", "x".repeat(100));
        let rows = [vec![name.clone(), "kv".to_owned(), "2026-01-01".to_owned()]];
        let headings = ["Path", "Type", "Changed"];
        assert!(table(&headings, &rows, None).contains(&name));
        let text = table(&headings, &rows, Some(80));
        let line = text.lines().last().unwrap();
        assert_eq!(line.chars().count(), 80, "{line}");
        assert!(line.starts_with("secret/xx") && line.contains("x…x"), "{line}");
        assert!(line.contains("/password    kv"), "{line}");
        // Too narrow for all columns.
        let text = table(&headings, &rows, Some(10));
        let line = text.lines().last().unwrap();
        let name = line.split(' ').next().unwrap();
        assert_eq!(name.chars().count(), NAME_CHARS_MIN, "{line}");
    }

    #[test]
    fn table_escapes_control_characters() {
        let row = vec!["\u{1b}[2Jx\u{9b}y\n".to_owned()];
        let text = table(&["Key"], &[row], None);
        assert!(
            !text.contains('\u{1b}') && !text.contains('\u{9b}') && text.contains("\\u{1b}[2Jx"),
            "{text}"
        );
    }

    #[test]
    fn text_cannot_add_a_row() {
        let row = vec!["a\nforged\t\u{202e}".to_owned()];
        assert_eq!(table(&["Key"], &[row], None), "Key\n---\na\\nforged\\t\\u{202e}\n");
        let fields = serde_json::json!({ "a": "1\nb    2" });
        let rows = pair_rows(fields.as_object().unwrap());
        assert!(table(&["Key", "Value"], &rows, None).ends_with("\na      1\n       b    2\n"));
    }

    #[test]
    fn records_are_wrapped_and_never_shortened() {
        let rows = [vec!["ann".to_owned(), "0123456789abcdef".to_owned()]];
        let headings = ["Who", "Reason"];
        assert_eq!(records(&headings, &rows, Some(80)), table(&headings, &rows, None));
        assert_eq!(
            records(&headings, &rows, Some(20)),
            "Who       ann\nReason    012345678\n          9abcdef\n"
        );
    }

    #[test]
    fn names_cannot_start_commands() {
        assert_eq!(quoted("secret/app-1"), "secret/app-1");
        assert_eq!(quoted("a b;$(id)=-"), "'a b;$(id)=-'");
        assert_eq!(quoted("a';id"), r"'a'\'';id'");
    }

    #[test]
    fn plain_text_omits_quotes() {
        assert_eq!(plain_text(&serde_json::json!("a")), "a");
        assert_eq!(plain_text(&serde_json::json!(["a", "b"])), "[a, b]");
        assert_eq!(plain_text(&serde_json::json!({"a": [1]})), r#"{"a":[1]}"#);
        assert_eq!(plain_text(&Json::Null), "n/a");
    }
}
