//! Prints a JSON object member by member. Records are printed for every request, and a tree of values would cost more than
//! writing them to the disk.

use serde::{Serialize, Serializer as _};

/// Room for a usual part of a record, in bytes.
pub(crate) const PART_BYTES: usize = 768;

/// The text of an object that is not closed yet. Constant names are not escaped.
#[derive(Clone)]
pub(crate) struct Members(Vec<u8>);

impl Members {
    /// An empty object with room for this many bytes.
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        let mut text = Vec::with_capacity(bytes);
        text.push(b'{');
        Self(text)
    }

    pub(crate) fn add(&mut self, name: &'static str, value: &(impl Serialize + ?Sized)) {
        self.name(name);
        self.print(value);
    }

    /// Adds a string unless it is empty.
    pub(crate) fn add_present(&mut self, name: &'static str, text: &str) {
        if !text.is_empty() {
            self.add(name, text);
        }
    }

    /// Like [`Self::add_present`], for a constant, a time or a hash, which need no escaping.
    pub(crate) fn add_safe(&mut self, name: &'static str, text: &str) {
        if !text.is_empty() {
            self.name(name);
            self.0.push(b'"');
            self.0.extend_from_slice(text.as_bytes());
            self.0.push(b'"');
        }
    }

    /// Adds an object with any names.
    pub(crate) fn add_pairs(
        &mut self,
        name: &'static str,
        pairs: impl IntoIterator<Item = (impl Serialize, impl Serialize)>,
    ) {
        self.name(name);
        let printed = serde_json::Serializer::new(&mut self.0).collect_map(pairs);
        printed.expect("values of records have a JSON form");
    }

    pub(crate) fn add_object(&mut self, name: &'static str, object: &Self) {
        self.name(name);
        self.0.extend_from_slice(&object.0);
        self.0.push(b'}');
    }

    /// Adds JSON that was printed before. It is not parsed, because the parser refuses some names that clients can send.
    pub(crate) fn add_printed(&mut self, name: &'static str, json: &str) {
        self.name(name);
        self.0.extend_from_slice(json.as_bytes());
    }

    /// The length of the text so far.
    pub(crate) const fn bytes(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn into_text(mut self) -> String {
        self.0.push(b'}');
        String::from_utf8(self.0).expect("JSON is UTF-8")
    }

    fn name(&mut self, name: &'static str) {
        if self.0.len() > 1 {
            self.0.push(b',');
        }
        self.0.push(b'"');
        self.0.extend_from_slice(name.as_bytes());
        self.0.extend_from_slice(b"\":");
    }

    fn print(&mut self, value: &(impl Serialize + ?Sized)) {
        serde_json::to_writer(&mut self.0, value).expect("values of records have a JSON form");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_values_are_escaped_and_keep_their_order() {
        let mut inner = Members::with_capacity(0);
        inner.add_present("left out", "");
        let mut outer = Members::with_capacity(0);
        outer.add_object("z", &inner);
        inner.add_pairs("p", [("a\"", "line\nbreak")]);
        inner.add("n", &[1, 2]);
        outer.add_object("b", &inner);
        let expected = r#"{"z":{},"b":{"p":{"a\"":"line\nbreak"},"n":[1,2]}}"#;
        assert_eq!(outer.into_text(), expected);
    }
}
