//! Targets of what the CLI and the agent read: users' files, and the output of their programs.

use crate::samples::{SECRET, holder_key};
use holdfast_recipients::{HolderKey, NamedHolder, dearmor};
use holdfast_scan::Masker;
use holdfast_template::{Budget, Call, Functions, Limits, Outcome, Settings, Syntax, Template};
use holdfast_text::{LineEnds, decode, parse_env};

/// A translation is TOML, and no value adds a section to it.
pub(crate) fn vault_config(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    if let Ok(out) = holdfast_migrate::config::translate(&[("file", &text)]) {
        let table: toml::Table = out.toml.parse().expect("it is TOML");
        let known = "node cluster peer api log telemetry plugins seal";
        for section in table.keys() {
            assert!(known.split(' ').any(|name| name == section), "{section}");
        }
    }
}

/// A holder's line survives a round trip, a key file is recognized as private, and a change yields no other plaintext.
pub(crate) fn holder(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    if let Ok(holder) = NamedHolder::parse(&text) {
        let keys = holder.keys.iter();
        let keys = Vec::from_iter(keys.map(|(kind, key)| format!("{kind}:{}", key.fingerprint())));
        let again = NamedHolder::parse(&format!("{}={}", holder.name, keys.join(",")));
        assert_eq!(again.map(|it| it.fingerprint()), Ok(holder.fingerprint()));
    }
    if let Ok(key) = HolderKey::parse(&text) {
        let (given, key) = (text.to_uppercase(), key.to_text());
        let mut given = given.chars();
        assert!(key.chars().all(|c| given.any(|other| other == c)));
    }
    if let Ok(plaintext) = holder_key().open(dearmor(&text).as_deref().unwrap_or(input)) {
        assert_eq!(*plaintext, SECRET.as_bytes());
    }
}

struct NoFunctions;

impl Functions for NoFunctions {
    fn signature(&self, _: &str) -> Option<&'static str> {
        None
    }

    fn call(&self, _: &str, _: &Call<'_>) -> Outcome {
        unreachable!("no function has a signature")
    }
}

/// The output stays within the budget, and bytes that are not UTF-8 pass through without shifting the rest.
pub(crate) fn go_template(input: &[u8]) {
    let render = |text: &[u8], bytes| {
        let settings = Settings {
            functions: &NoFunctions,
            budget: &Budget::new(Limits { bytes, too_large: "", steps: bytes, depth: 50 }),
            fails_on_missing_key: false,
            insert: &|output| output,
        };
        Template::parse(text, Syntax::default(), &NoFunctions)?.render(&SECRET.into(), &settings)
    };
    if let Ok(output) = render(input, 4096) {
        assert!(output.len() <= input.len() + 4096);
        let framed = |text: &[u8]| [b"\xe9\xff", text, b"\xc3"].concat();
        assert_eq!(render(&framed(input), 8192), Ok(framed(&output)));
    }
}

/// A text is the same in UTF-16 with CRLF, and its variables survive quoting.
pub(crate) fn text_file(input: &[u8]) {
    let Ok(text) = decode(input, LineEnds::Lf) else {
        return;
    };
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let windows = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
    assert_eq!(decode(&windows, LineEnds::Lf).as_ref(), Ok(&text));
    for (name, value) in parse_env(&text).unwrap_or_default().values {
        let escaped = value.as_str().expect("a text").replace('\\', r"\\");
        let line = format!("{name}=\"{}\"", escaped.replace('"', "\\\""));
        assert_eq!(parse_env(&line).expect("it is valid").values[&name], value);
    }
}

/// A secret is hidden whatever surrounds it, and the output does not depend on how a line is divided.
pub(crate) fn mask(input: &[u8]) {
    let stream = [input, SECRET.as_bytes(), input].concat();
    let [whole, divided] = [stream.len(), 1 + input.len() % 7].map(|size| {
        let mut masker = Masker::default();
        masker.add([SECRET]);
        let shown = Vec::from_iter(stream.chunks(size).flat_map(|part| masker.push(part)));
        String::from_utf8_lossy(&[shown, masker.finish()].concat()).into_owned()
    });
    assert!(!whole.contains(SECRET) && !divided.contains(SECRET));
    // A complete line is not held back for the first three characters of a value.
    assert!(whole == divided || input.contains(&b'\n'));
}
