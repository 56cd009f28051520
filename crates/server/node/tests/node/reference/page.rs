//! Reads, compares and rewrites the pages, and formats Markdown for them.

use std::path::{Path, PathBuf};

const START: &str = "<!-- generated: ";
const END: &str = "<!-- end -->";

pub(crate) fn path(name: &str) -> PathBuf {
    Path::new("../../../docs/reference").join(name)
}

pub(crate) fn read(name: &str) -> String {
    std::fs::read_to_string(path(name)).unwrap()
}

/// Checks or rewrites a file that is generated as a whole.
pub(crate) fn replace(name: &str, text: &str) {
    if std::env::var("HOLDFAST_UPDATE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(path(name), text).unwrap();
    }
    assert!(
        std::fs::read_to_string(path(name)).is_ok_and(|found| found == text),
        "docs/reference/{name} is stale; run this test with HOLDFAST_UPDATE_DOCS=1"
    );
}

/// Checks or rewrites the parts of a page between `<!-- generated: NAME -->` and `<!-- end -->`.
pub(crate) fn fill(name: &str, generate: impl Fn(&str) -> String) {
    let old = read(name);
    assert!(old.contains(START), "{name} has no generated part");
    let mut parts = old.split(START);
    let mut new = parts.next().unwrap().to_owned();
    for part in parts {
        let (marker, rest) = part.split_once(" -->").unwrap();
        let (_, written) = rest.split_once(END).unwrap();
        new += &format!("{START}{marker} -->{}{END}{written}", generate(marker));
    }
    replace(name, &new);
}

/// A table between empty lines. `head` and each row are cells separated by `|`.
pub(crate) fn table(head: &str, rows: impl IntoIterator<Item = String>) -> String {
    let rule = "|---".repeat(head.split('|').count());
    let rows: String = rows.into_iter().map(|row| format!("| {row} |\n")).collect();
    format!("\n| {head} |\n{rule}|\n{rows}\n")
}

/// A doc comment or help text as one line of Markdown that is safe in a table.
pub(crate) fn cell(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let unlinked = line.replace("[`", "`").replace("`]", "`");
    let escape = |(at, part): (usize, &str)| match at % 2 {
        0 => part.replace('<', "&lt;").replace('*', "\\*"),
        _ => part.to_owned(),
    };
    let parts: Vec<String> = unlinked.split('`').enumerate().map(escape).collect();
    parts.join("`").replace('|', "\\|")
}

/// The code spans of a Markdown text.
pub(crate) fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Names as code spans, separated by commas.
pub(crate) fn code_list(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    names.into_iter().map(|name| format!("`{}`", name.as_ref())).collect::<Vec<_>>().join(", ")
}

/// The section with this second-level heading.
pub(crate) fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("\n## {heading}\n")).unwrap();
    rest.split("\n## ").next().unwrap()
}
