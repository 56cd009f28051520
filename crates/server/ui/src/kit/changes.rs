//! The rule for every form that edits something: it changes only what the user changed, shows a
//! conflict instead of overwriting, and refuses what it cannot keep.
//!
//! A form carries a stamp of each value that it was made from. Comparing the stamp with the text that
//! comes back tells whether the user changed it, and comparing it with the stored value tells
//! whether somebody else did.

use crate::api::Failure;
use crate::browser::Form;
use data_encoding::BASE64URL_NOPAD;

/// Without the key, nobody can search for a collision.
const STAMP_BYTES: usize = 9;

/// Makes stamps: hashes that are keyed with the session's token, which no page contains. An attacker who
/// sees a page can neither test guesses of a value, nor tell that two values are equal.
#[derive(Clone, Copy)]
pub(crate) struct Stamps([u8; 32]);

/// Why a field was not saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unsaved {
    Conflict,
    Lossy,
}

impl Unsaved {
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::Conflict => {
                "was changed by somebody else meanwhile, so nothing was saved; open the page again to see how"
            }
            Self::Lossy => {
                "has NUL characters or carriage returns that a browser would alter, so it cannot be edited as text"
            }
        }
    }
}

impl Stamps {
    pub(crate) fn new(token: &str, page: &str) -> Self {
        let key = blake3::derive_key("holdfast ui 2026 stamps", token.as_bytes());
        Self(blake3::keyed_hash(&key, page.as_bytes()).into())
    }

    /// The same for a text and for what a browser returns of it.
    pub(crate) fn of(&self, name: &str, text: &str) -> String {
        let key = blake3::keyed_hash(&self.0, name.as_bytes());
        let hash = blake3::keyed_hash(key.as_bytes(), returned(text).as_bytes());
        BASE64URL_NOPAD.encode(&hash.as_bytes()[..STAMP_BYTES])
    }

    /// The text to store, or `None` if the stored one stays. `was` is the stamp in the form.
    pub(crate) fn edited(
        &self,
        name: &str,
        was: &str,
        typed: &str,
        stored: &str,
    ) -> Result<Option<String>, Unsaved> {
        let (mine, theirs) = (self.of(name, typed), self.of(name, stored));
        if mine == was || mine == theirs {
            return Ok(None);
        }
        if theirs != was {
            return Err(Unsaved::Conflict);
        }
        restored(typed, stored).map(Some)
    }
}

/// [`Stamps::edited`] for a field that [`super::Editor::tracks`].
pub(crate) fn edited(form: &Form, name: &str, stored: &str) -> Result<Option<String>, Failure> {
    let was = form.get(&format!("was.{name}"));
    form.stamps
        .edited(name, was, form.get(name), stored)
        .map_err(|why| Failure::field(name, why.text()))
}

/// Browsers send each line end as CRLF.
pub(crate) fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

fn returned(text: &str) -> String {
    with_line_feeds(text).replace('\0', "\u{fffd}")
}

/// Undoes what the browser did to a stored text that the user has edited.
pub(crate) fn restored(typed: &str, stored: &str) -> Result<String, Unsaved> {
    let (typed, shown) = (with_line_feeds(typed), returned(stored));
    if typed == shown {
        Ok(stored.to_owned())
    } else if shown == stored || typed.is_empty() {
        Ok(typed)
    } else if shown.replace('\n', "\r\n") == stored {
        Ok(typed.replace('\n', "\r\n"))
    } else {
        Err(Unsaved::Lossy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_is_kept_changed_or_refused() {
        let stamps = Stamps::new("token", "page");
        for (shown, typed, stored, expected) in [
            ("a\r\0", "a\r\n\u{fffd}", "theirs", Ok(None)),
            ("a", "b", "b", Ok(None)),
            ("a", "b", "theirs", Err(Unsaved::Conflict)),
            ("a\nb", " a\r\nc", "a\nb", Ok(Some(" a\nc"))),
            ("a\r\nb", "a\r\nc", "a\r\nb", Ok(Some("a\r\nc"))),
            ("a\r\n\n", "b\r\n\r\n", "a\r\n\n", Err(Unsaved::Lossy)),
            ("a\0", "b\u{fffd}", "a\0", Err(Unsaved::Lossy)),
        ] {
            let found = stamps.edited("n", &stamps.of("n", shown), typed, stored);
            assert_eq!(found, expected.map(|text| text.map(str::to_owned)));
        }
    }

    #[test]
    fn stamp_depends_on_token_page_and_name() {
        let stamp = |token, page, name| Stamps::new(token, page).of(name, "1234");
        let others = [stamp("x", "p", "n"), stamp("t", "x", "n"), stamp("t", "p", "x")];
        assert!(!others.contains(&stamp("t", "p", "n")));
    }
}
