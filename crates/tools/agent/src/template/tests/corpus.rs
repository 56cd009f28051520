//! Compares our output with what `vault agent` has written for the templates in `corpus/`.
//!
//! Each line is `TEMPLATE ==> RESULT`, where `⏎` is a line break. The result is `error`, or the
//! output between backquotes. In the template, `.` is the data of `secret/app` and `$s` the whole
//! response. A line can start with these marks:
//!
//! | Mark | Meaning |
//! |---|---|
//! | `top: ` | The template is used as it is, without `.` and `$s`. |
//! | `strict: ` | `error_on_missing_key` is set. |
//! | `brackets: ` | The delimiters are `[[` and `]]`. |
//! | `refused: ` | Holdfast fails, although Vault Agent does not. |

use super::mock;
use crate::template::Source;
use holdfast_template::runes;
use std::path::{Path, PathBuf};

pub(super) const ARROW: &str = " ==> ";

pub(super) struct Case {
    /// The line without its result.
    pub(super) written: String,
    pub(super) source: Source,
    is_refused: bool,
    recorded: String,
}

impl Case {
    /// `None` for an empty line or a comment.
    pub(super) fn parse(line: &str) -> Option<Self> {
        if line.is_empty() || line.starts_with('#') {
            return None;
        }
        let (written, recorded) = line.split_once(ARROW).unwrap_or((line, "not recorded"));
        let mut text = written;
        let [is_refused, is_top, is_strict, has_brackets] =
            ["refused: ", "top: ", "strict: ", "brackets: "]
                .map(|mark| text.strip_prefix(mark).map(|rest| text = rest).is_some());
        let mut text = text.replace('⏎', "\n");
        if !is_top {
            let start = "{{ with $s := secret `secret/app` }}{{ with .Data.data }}";
            text = format!("{start}{text}{{{{ end }}}}{{{{ end }}}}");
        }
        let (left, right) = if has_brackets { ("[[", "]]") } else { ("{{", "}}") };
        Some(Self {
            written: written.to_owned(),
            source: Source {
                text: text.into(),
                delimiters: Some((left.to_owned(), right.to_owned())),
                fails_on_missing_key: is_strict,
                ..Source::default()
            },
            is_refused,
            recorded: recorded.to_owned(),
        })
    }
}

/// The files with cases, and their texts.
pub(super) fn files() -> Vec<(PathBuf, String)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/template/corpus");
    let paths = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|end| end == "txt"));
    paths.map(|path| (path.clone(), std::fs::read_to_string(path).unwrap())).collect()
}

/// An output as it is written in a line.
pub(super) fn result(output: Option<&[u8]>) -> String {
    let Some(output) = output else {
        return "error".to_owned();
    };
    let shown = runes(output).map(|(rune, bytes)| match rune {
        Some('\n') => "⏎".to_owned(),
        Some(char) if !char.is_control() => char.to_string(),
        _ => bytes.escape_ascii().to_string(),
    });
    format!("`{}`", shown.collect::<String>())
}

#[tokio::test]
async fn templates_give_the_bytes_of_vault_agent_or_fail() {
    let (sources, files) = (mock::sources(), files());
    let lines = files.iter().flat_map(|(_, text)| text.lines());
    let cases: Vec<Case> = lines.filter_map(Case::parse).collect();
    assert!(cases.len() > 300);
    let mut differences = Vec::new();
    for case in cases {
        let rendered = case.source.render(&sources).await;
        let ours = result(rendered.as_ref().ok().map(|bytes| bytes.as_slice()));
        let error = rendered.err().map(|error| error.to_string());
        let agrees = match case.is_refused {
            true => error.is_some() && case.recorded.starts_with('`'),
            false => ours == case.recorded,
        };
        if !agrees || error.as_ref().is_some_and(|text| !text.starts_with("line ")) {
            let Case { written, recorded, .. } = case;
            let ours = error.unwrap_or(ours);
            differences.push(format!("{written}\n  Vault: {recorded}\n  ours:  {ours}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
