//! Path patterns: literal components, `+` for one whole component, `*` at the end for any suffix.
//! Elsewhere, `*` is a literal.
//!
//! The last component of a directory path is empty: `a/` has the components `a` and an empty one.
//!
//! A pattern with templates is resolved for each caller. If the caller has no usable value, a rule that grants matches
//! nothing, and a rule that denies applies to every path that some value could have produced.

use holdfast_contract::identity_template::{Substitution, Template, TemplateError};
use holdfast_types::CanonPath;
use std::cmp::Ordering;

/// A path pattern.
///
/// Patterns are ordered by specificity: of two patterns that match a path, the greater one applies. A pattern is more
/// specific if its first wildcard comes later; then if it does not end in `*`; then if it has fewer `+`; then if it is
/// longer. Patterns that are equal in all of this are compared as text, so that the order is total.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    /// The pattern without a leading slash.
    text: String,
    /// The pattern without the `*` at the end.
    body: String,
    glob: bool,
    rank: Rank,
}

/// The specificity of a pattern; greater is more specific. Patterns that differ only in case have the same rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// The pattern belongs to a denial whose templates have no usable value. It overrides all others.
    unresolved: bool,
    first_wildcard: usize,
    whole: bool,
    few_plus: std::cmp::Reverse<usize>,
    length: usize,
}

/// Why a pattern was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// `+` is followed by `*`.
    #[error("\"+*\" is not a wildcard")]
    PlusGlob,
    /// The path contains an invalid template.
    #[error(transparent)]
    Template(#[from] TemplateError),
    /// The pattern is longer than any path.
    #[error("the path is too long")]
    TooLong,
    /// The pattern contains a control character, which no path can contain.
    #[error("the path contains a control character")]
    Control,
}

impl Pattern {
    /// Parses a pattern.
    ///
    /// # Errors
    /// When a wildcard is misplaced, or the pattern cannot match any path.
    pub fn parse(text: &str) -> Result<Self, PatternError> {
        let text = CanonPath::normalise(text.strip_prefix('/').unwrap_or(text));
        let (body, glob) = match text.strip_suffix('*') {
            Some(body) => (body, true),
            None => (&*text, false),
        };
        if text.len() > holdfast_types::limits::PATH_BYTES_MAX {
            return Err(PatternError::TooLong);
        }
        if text.chars().any(char::is_control) {
            return Err(PatternError::Control);
        }
        if glob && (body == "+" || body.ends_with("/+")) {
            return Err(PatternError::PlusGlob);
        }
        Ok(Self { body: body.to_owned(), glob, rank: rank(body, glob), text: text.into_owned() })
    }

    /// A pattern for every path that a text with gaps could mean. A gap stands for any text.
    fn unresolved(shown: &str, with_gaps: &str) -> Self {
        let text = CanonPath::normalise(with_gaps.strip_prefix('/').unwrap_or(with_gaps));
        let text = match text.strip_suffix('*') {
            Some(body) => format!("{body}{GAP}"),
            None => text.into_owned(),
        };
        let gap = GAP.to_string();
        let components = text.split('/').map(|part| if part == "+" { &gap } else { part });
        Self {
            text: shown.to_owned(),
            body: components.collect::<Vec<_>>().join("/"),
            glob: false,
            rank: Rank {
                unresolved: true,
                first_wildcard: 0,
                whole: false,
                few_plus: std::cmp::Reverse(0),
                length: 0,
            },
        }
    }

    /// The pattern with these components in lower case, counted from 0; `None` if it is the same.
    pub(crate) fn with_names(&self, names: &[usize]) -> Option<Self> {
        let is_lower = |byte: u8| byte.is_ascii() && !byte.is_ascii_uppercase();
        if self.rank.unresolved || self.body.bytes().all(is_lower) {
            return None;
        }
        let components = self.body.split('/').enumerate().map(|(at, part)| {
            if names.contains(&at) { part.to_lowercase() } else { part.to_owned() }
        });
        let body = components.collect::<Vec<_>>().join("/");
        let body = CanonPath::normalise(&body).into_owned();
        let end = if self.glob { "*" } else { "" };
        (body != self.body).then(|| Self {
            text: format!("{body}{end}"),
            glob: self.glob,
            rank: rank(&body, self.glob),
            body,
        })
    }

    /// The pattern without a leading slash. For a denial without usable values, the text with its templates.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The pattern without the `*` at the end.
    #[must_use]
    pub fn body(&self) -> &str {
        &self.body
    }

    /// The text with which every matching path begins.
    pub(crate) fn start(&self) -> &str {
        self.body.get(..self.rank.first_wildcard).unwrap_or(&self.body)
    }

    /// Whether the pattern ends in `*`.
    #[must_use]
    pub const fn is_glob(&self) -> bool {
        self.glob
    }

    /// Whether the pattern has a wildcard.
    #[must_use]
    pub const fn has_wildcard(&self) -> bool {
        self.rank.first_wildcard != usize::MAX
    }

    pub(crate) const fn rank(&self) -> Rank {
        self.rank
    }

    /// Whether this is the pattern of a denial whose templates have no usable value.
    #[must_use]
    pub const fn is_unresolved(&self) -> bool {
        self.rank.unresolved
    }

    /// The rank without a trailing slash, to compare `a/b/` with `a/b`.
    pub(crate) fn rank_without_slash(&self) -> Rank {
        match self.body.strip_suffix('/') {
            Some(body) if !self.glob && !self.rank.unresolved => rank(body, false),
            _ => self.rank,
        }
    }

    /// Whether the pattern matches a path.
    #[must_use]
    pub fn matches(&self, path: &str) -> bool {
        // Most rules are for other paths, and splitting them into components is slow.
        path.starts_with(self.start()) && self.matches_with(&self.body, path)
    }

    /// Whether the pattern matches a path, with its body in another case.
    pub(crate) fn matches_with(&self, body: &str, path: &str) -> bool {
        if self.rank.unresolved {
            matches_gaps(body, path)
        } else {
            matches_path(body, self.glob, path)
        }
    }

    /// Whether the pattern can match any path below a directory, given with its trailing slash. All are below the empty one.
    #[must_use]
    pub fn reaches_below(&self, directory: &str) -> bool {
        directory.is_empty() || self.covers(directory) || {
            let mut pattern = self.body.split('/');
            let mut wanted = directory.trim_end_matches('/').split('/');
            // The first components must match the directory, and the pattern must continue after them.
            wanted.all(|component| {
                pattern.next().is_some_and(|part| component_matches(part, component))
            }) && pattern.next().is_some_and(|rest| self.glob || !rest.is_empty())
        }
    }

    /// Whether the pattern matches everything below a directory, given with its trailing slash.
    #[must_use]
    pub fn covers(&self, directory: &str) -> bool {
        self.glob && self.matches(directory)
    }
}

impl Ord for Pattern {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rank.cmp(&other.rank).then_with(|| self.text.cmp(&other.text))
    }
}

impl PartialOrd for Pattern {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A pattern with templates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PatternTemplate {
    text: String,
    template: Template,
}

/// Stands for any text in the body of an unresolved pattern. No path contains it.
const GAP: char = '\0';
/// Characters with which a value could act as a pattern or as several components.
const PATTERN_CHARACTERS: &[char] = &['/', '*', '+'];

impl PatternTemplate {
    /// Parses a pattern. `None` if it contains no template.
    pub(crate) fn parse(text: &str) -> Result<Option<Self>, PatternError> {
        let Some(mut template) = Template::parse(text)? else {
            return Ok(None);
        };
        Pattern::parse(&template.with_each("x"))?;
        template.allow_subtree();
        Ok(Some(Self { text: text.to_owned(), template }))
    }

    /// The pattern for a caller. `None` if the caller has no usable value, except for rules that deny.
    pub(crate) fn resolve(&self, values: &Substitution<'_>, denies: bool) -> Option<Pattern> {
        let pieces: Vec<_> = self.template.fill(values, PATTERN_CHARACTERS).collect();
        let resolved: Option<String> = pieces.iter().copied().collect();
        let pattern = resolved.and_then(|text| Pattern::parse(&text).ok());
        pattern.or_else(|| {
            let gap = GAP.to_string();
            let with_gaps: String = pieces.iter().map(|piece| piece.unwrap_or(&gap)).collect();
            denies.then(|| Pattern::unresolved(&self.text, &with_gaps))
        })
    }

    /// Whether the caller's values are not usable, and would match the path if they were.
    pub(crate) fn matches_only_unchecked(&self, values: &Substitution<'_>, path: &str) -> bool {
        let unchecked: Option<String> = self.template.fill(values, &[]).collect();
        let pattern = unchecked.and_then(|text| Pattern::parse(&text).ok());
        pattern.is_some_and(|pattern| pattern.matches(path))
            && self.resolve(values, false).is_none()
    }

    /// A pattern that matches at least every path that the rule can apply to: `+` replaces components with a template.
    pub(crate) fn outline(&self) -> Option<Pattern> {
        let text = self.template.with_each(&GAP.to_string());
        let last = text.matches('/').count();
        let component = |(at, part): (usize, &str)| match part.contains(GAP) {
            false => part.to_owned(),
            true if at == last && part.ends_with('*') => "*".to_owned(),
            true => "+".to_owned(),
        };
        let components: Vec<String> = text.split('/').enumerate().map(component).collect();
        let pattern = Pattern::parse(&components.join("/")).ok()?;
        Some(Pattern { text: self.text.clone(), ..pattern })
    }
}

/// Whether a path consists of the parts of the body between its gaps, in this order.
fn matches_gaps(body: &str, path: &str) -> bool {
    let mut parts = body.split(GAP);
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = path.strip_prefix(first) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else {
            return false;
        };
        rest = after;
    }
    rest.ends_with(last)
}

/// Whether a pattern, given by its body and whether it ends in `*`, matches a path.
fn matches_path(body: &str, glob: bool, path: &str) -> bool {
    let mut rest = Some(path);
    let mut parts = body.split('/').peekable();
    while let Some(part) = parts.next() {
        let Some(text) = rest else { return false };
        if glob && parts.peek().is_none() {
            return text.starts_with(part);
        }
        let (component, after) = match text.split_once('/') {
            Some((component, after)) => (component, Some(after)),
            None => (text, None),
        };
        if !component_matches(part, component) {
            return false;
        }
        rest = after;
    }
    rest.is_none()
}

fn component_matches(part: &str, component: &str) -> bool {
    if part == "+" { !component.is_empty() } else { part == component }
}

fn rank(body: &str, glob: bool) -> Rank {
    let mut first_wildcard = if glob { body.len() } else { usize::MAX };
    let mut plus = 0;
    let mut at = 0;
    for part in body.split('/') {
        if part == "+" {
            plus += 1;
            first_wildcard = first_wildcard.min(at);
        }
        at += part.len() + 1;
    }
    Rank {
        unresolved: false,
        first_wildcard,
        whole: !glob,
        few_plus: std::cmp::Reverse(plus),
        length: body.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_contract::Identity;

    fn pattern(text: &str) -> Pattern {
        Pattern::parse(text).unwrap()
    }

    #[test]
    fn patterns_match_whole_components() {
        for (text, matching, others) in [
            ("a/b", vec!["a/b"], vec!["a", "a/b/", "a/bc", "a/b/c"]),
            ("a/b/", vec!["a/b/"], vec!["a/b", "a/b/c"]),
            ("a/*", vec!["a/", "a/b", "a/b/c/"], vec!["a", "ab"]),
            ("a*", vec!["a", "a/", "ab/c"], vec!["b", ""]),
            ("*", vec!["", "a", "a/b/"], vec![]),
            ("a/+", vec!["a/b"], vec!["a/", "a", "a/b/", "a/b/c"]),
            ("+/+/c", vec!["a/b/c"], vec!["a/c", "a/b/c/", "a/b/d"]),
            ("a/+/c*", vec!["a/b/c", "a/b/cd/e"], vec!["a/b/d", "a/c"]),
            ("a/+/*", vec!["a/b/", "a/b/c/d"], vec!["a/b", "a/"]),
            ("a+b/c", vec!["a+b/c"], vec!["axb/c"]),
            ("/a", vec!["a"], vec!["/a"]),
        ] {
            for path in matching {
                assert!(pattern(text).matches(path), "{text} matches {path}");
            }
            for path in others {
                assert!(!pattern(text).matches(path), "{text} does not match {path}");
            }
        }
    }

    #[test]
    fn accents_match_in_either_unicode_form() {
        let decomposed = Pattern::parse("kv/cafe\u{301}").unwrap();
        assert!(decomposed.matches("kv/caf\u{e9}"));
    }

    #[test]
    fn star_before_the_end_is_a_literal() {
        let pattern = Pattern::parse("a/*/b").unwrap();
        assert!(pattern.matches("a/*/b") && !pattern.matches("a/x/b"));
        let pattern = Pattern::parse("a/**").unwrap();
        assert!(pattern.matches("a/*x") && !pattern.matches("a/x"));
    }

    #[test]
    fn misplaced_wildcards_are_rejected() {
        for (text, why) in [
            ("a/+*", PatternError::PlusGlob),
            ("+*", PatternError::PlusGlob),
            ("a\nb", PatternError::Control),
        ] {
            assert_eq!(Pattern::parse(text), Err(why), "{text}");
        }
    }

    #[test]
    fn template_values_are_literals() {
        let resolve = |text: &str, name: &str, denies| {
            let template = PatternTemplate::parse(text).unwrap().unwrap();
            let identity = Identity { name: name.to_owned(), ..Identity::default() };
            template.resolve(&Substitution::for_policies(Some(&identity)), denies)
        };
        let text = "a/{{identity.entity.name}}/b*";
        assert_eq!(resolve(text, "ann", false), Some(pattern("a/ann/b*")));
        for name in ["", "*", "+", "x/y", "x*", "a+b", "x\0"] {
            assert_eq!(resolve(text, name, false), None, "{name:?}");
            let denied = resolve(text, name, true).unwrap();
            assert!(denied.is_unresolved() && denied > pattern("a/ann/b"));
            for path in ["a/ann/b", "a/x/y/bc/d", "a/+/b"] {
                assert!(denied.matches(path), "{path}");
            }
            assert!(!denied.matches("a/ann") && !denied.matches("b/ann/b"));
        }
        let wild = resolve("+/{{identity.entity.name}}", "", true).unwrap();
        assert!(wild.matches("a/b") && !wild.matches("a"));
    }

    #[test]
    fn slashes_need_an_administered_subtree_or_a_fixed_number_of_components() {
        for (end, value, granted) in [
            ("metadata.p}}/*", "a/b", true),
            ("metadata.p}}/c", "a/b", false),
            ("metadata.p}}/*", "a/..", false),
            ("metadata.p}}*", "a/", false),
            ("aliases.m.metadata.p}}/*", "a/b", false),
            ("aliases.m.metadata.p | segments 2}}/c", "a/b", true),
            ("aliases.m.metadata.p | segments 2}}/*", "a", false),
            ("aliases.m.metadata.p | segments 2}}/*", "a/b/c", false),
            ("aliases.m.metadata.p | segments 2}}/*", "a/+", false),
        ] {
            let metadata = vec![("p".to_owned(), value.to_owned())];
            let aliases = vec![holdfast_contract::Alias {
                mount_accessor: "m".to_owned(),
                metadata: metadata.clone().into(),
                id: String::new(),
                name: String::new(),
                custom_metadata: Vec::new(),
            }];
            let identity = Identity { metadata, aliases, ..Identity::default() };
            let text = ["kv/{{identity.entity.", end].concat();
            let template = PatternTemplate::parse(&text).unwrap().unwrap();
            let found = template.resolve(&Substitution::for_policies(Some(&identity)), false);
            let both = found
                .map(|own| [own, template.outline().unwrap()].map(|it| it.matches("kv/a/b/c")));
            assert_eq!(both, granted.then_some([true; 2]), "{end} {value}");
        }
    }

    #[test]
    fn invalid_patterns_with_templates_are_rejected() {
        for text in ["{{identity.entity.id}}/+*", "{{x}}"] {
            assert!(PatternTemplate::parse(text).is_err(), "{text}");
        }
        let outline =
            |text: &str| PatternTemplate::parse(text).unwrap().unwrap().outline().unwrap().body;
        assert_eq!(outline("{{identity.entity.id}}*/a"), "+/a");
        assert_eq!(outline("a/x-{{identity.entity.id}}/b"), "a/+/b");
        assert_eq!(outline("a/{{identity.entity.id}}*"), "a/");
    }

    #[test]
    fn patterns_are_ordered_by_specificity() {
        let rising =
            ["*", "+/b/c", "a/+/c*", "a/*", "a/+/+", "a/+/c", "a/b/*", "a/bb*", "a/b/+", "a/b"];
        for pair in rising.windows(2) {
            assert!(pattern(pair[0]) < pattern(pair[1]), "{} is below {}", pair[0], pair[1]);
        }
    }

    #[test]
    fn patterns_that_reach_below_a_directory_are_detected() {
        for (text, reaches) in [
            ("secret/*", true),
            ("*", true),
            ("sec*", true),
            ("secret/data/a", true),
            ("+/data/*", true),
            ("secret", false),
            ("secret/", false),
            ("+", false),
            ("secrets/*", false),
            ("other/secret/x", false),
        ] {
            assert_eq!(pattern(text).reaches_below("secret/"), reaches, "{text}");
        }
        assert!(pattern("secret/*").covers("secret/"));
        assert!(!pattern("secret/a*").covers("secret/"));
    }
}
