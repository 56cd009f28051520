//! Finds secrets in a stream of bytes, block by block, so that neither long files nor long lines need much memory.
//!
//! One search for the keywords of all rules passes over each block. Only where one occurs, the pattern of its rule is
//! tried, on a limited number of bytes.

use crate::index::{Index, Owned, PART_CHARS};
use crate::rules::{RULES, Rule};
use crate::utf16::Extractor;
use aho_corasick::{AhoCorasick, AhoCorasickKind};
use regex::bytes::{Regex, RegexBuilder};
use std::io::{self, Read};
use std::ops::Range;

/// A line with this text is not reported.
const ALLOW: &[u8] = b"holdfast-scan:allow";
const BLOCK_BYTES: usize = 1 << 20;
/// Maximum length in bytes of a match of a scan rule. Scanned blocks overlap by that amount.
pub(crate) const SECRET_BYTES_MAX: usize = 8 << 10;
/// Maximum length in bytes of a match inside which the scanner looks for further matches of the
/// rule. It skips over longer ones; otherwise text that repeats a keyword would take hours.
const MATCH_BYTES_MAX: usize = 1 << 10;
/// Maximum distance in bytes between a secret and the inline comment that allows it.
const LINE_BYTES_MAX: usize = 4 << 10;

/// Finds secrets by their format, and those of an index by their value.
pub struct Scanner {
    keywords: AhoCorasick,
    /// The rule of each keyword.
    rules: Vec<usize>,
    patterns: Vec<Regex>,
    index: Option<Index>,
}

/// What kind of secret was found.
#[derive(Clone)]
pub(crate) enum Kind {
    /// A known value, and the secrets that have it.
    Known(Vec<Owned>),
    /// The position of a rule.
    Rule(usize),
}

/// A secret in a text.
pub(crate) struct Hit {
    pub(crate) kind: Kind,
    pub(crate) range: Range<usize>,
}

/// A secret in a stream.
pub(crate) struct Found<'a> {
    pub(crate) kind: Kind,
    /// Number of the line, from 1.
    pub(crate) line: u64,
    pub(crate) value: &'a [u8],
}

/// The part of a stream that is in memory.
#[derive(Default)]
struct Window {
    text: Vec<u8>,
    /// Lines before `text`.
    lines: u64,
    /// How much of `text` was searched.
    done: usize,
}

impl Kind {
    pub(crate) fn rule(&self) -> Option<&'static Rule> {
        match self {
            Self::Known(_) => None,
            Self::Rule(at) => RULES.get(*at),
        }
    }

    /// The secrets that have the value.
    pub(crate) fn owned(&self) -> &[Owned] {
        match self {
            Self::Known(owned) => owned,
            Self::Rule(_) => &[],
        }
    }

    /// Lower ranks are more specific.
    fn rank(&self) -> usize {
        match self {
            Self::Known(_) => 0,
            Self::Rule(at) => at + 1,
        }
    }
}

impl Scanner {
    /// A scanner for all rules and, if there is an index, for the values in it.
    ///
    /// # Panics
    /// When a pattern is invalid, which the tests rule out.
    #[must_use]
    pub fn new(index: Option<Index>) -> Self {
        let numbered = RULES.iter().enumerate();
        let (rules, keywords): (Vec<usize>, Vec<&str>) = numbered
            .flat_map(|(at, rule)| rule.keywords.iter().map(move |keyword| (at, *keyword)))
            .unzip();
        let keywords = AhoCorasick::builder()
            .ascii_case_insensitive(true)
            .kind(Some(AhoCorasickKind::DFA))
            .build(keywords);
        let pattern = |rule: &Rule| {
            RegexBuilder::new(&format!("^(?:{})", rule.pattern))
                .unicode(false)
                .build()
                .expect("the patterns are valid")
        };
        Self {
            keywords: keywords.expect("the keywords are few and short"),
            rules,
            patterns: RULES.iter().map(pattern).collect(),
            index,
        }
    }

    /// The secrets in a text, in order and without overlaps.
    pub(crate) fn find(&self, text: &[u8]) -> Vec<Hit> {
        let hits = self.hits(text);
        let mut kept: Vec<Hit> = Vec::with_capacity(hits.len());
        for hit in hits {
            match kept.last_mut() {
                Some(last) if hit.range.start < last.range.end => {
                    if hit.kind.rank() < last.kind.rank() {
                        *last = hit;
                    }
                }
                _ => kept.push(hit),
            }
        }
        kept
    }

    /// The parts of a text that belong to any secret, in order and without overlaps.
    pub(crate) fn find_parts(&self, text: &[u8]) -> Vec<Range<usize>> {
        let hits = self.hits(text).into_iter();
        let mut ranges: Vec<Range<usize>> = hits
            .map(|hit| match hit.kind {
                Kind::Known(_) => whole_value(text, hit.range),
                Kind::Rule(_) => hit.range,
            })
            .collect();
        ranges.sort_by_key(|range| range.start);
        let mut parts: Vec<Range<usize>> = Vec::with_capacity(ranges.len());
        for range in ranges {
            match parts.last_mut() {
                Some(last) if range.start < last.end => last.end = last.end.max(range.end),
                _ => parts.push(range),
            }
        }
        parts
    }

    /// All matches, in order. They can overlap.
    fn hits(&self, text: &[u8]) -> Vec<Hit> {
        let mut hits = Vec::new();
        let mut ends = vec![0_usize; RULES.len()];
        for keyword in self.keywords.find_overlapping_iter(text) {
            let Some(at) = self.rules.get(keyword.pattern().as_usize()).copied() else {
                continue;
            };
            let Some(end) = ends.get_mut(at).filter(|end| **end <= keyword.start()) else {
                continue;
            };
            let Some((range, is_secret)) = self.match_rule(text, keyword.start(), at) else {
                continue;
            };
            if range.len() > MATCH_BYTES_MAX {
                *end = range.end;
            }
            if is_secret {
                let kind = Kind::Rule(at);
                hits.push(Hit { kind, range });
            }
        }
        if let Some(index) = &self.index {
            index.search(text, &mut |range, owned| {
                let kind = Kind::Known(owned);
                hits.push(Hit { kind, range });
            });
        }
        hits.sort_by_key(|hit| (hit.range.start, hit.kind.rank()));
        hits
    }

    /// What has the format of a rule, and whether it is a secret.
    fn match_rule(&self, text: &[u8], keyword: usize, at: usize) -> Option<(Range<usize>, bool)> {
        let (rule, pattern) = (RULES.get(at)?, self.patterns.get(at)?);
        let start = keyword.checked_sub(rule.before)?;
        let before = start.checked_sub(1).and_then(|before| text.get(before));
        if !rule.inside_words && before.is_some_and(|byte| is_word(*byte)) {
            return None;
        }
        let end = text.len().min(start + SECRET_BYTES_MAX);
        let captures = pattern.captures(text.get(start..end)?)?;
        let secret = captures.iter().flatten().last()?;
        let range = start + secret.start()..start + secret.end();
        Some((range, (rule.check)(secret.as_bytes())))
    }

    /// Reports the secrets in a stream, of which it reads at most `bytes_max`. Returns whether that was everything.
    /// The stream is searched as it is, and its parts in UTF-16 also after decoding.
    pub(crate) fn scan(
        &self,
        from: impl Read,
        bytes_max: u64,
        report: &mut dyn FnMut(Found<'_>),
    ) -> io::Result<bool> {
        let mut from = from.take(bytes_max);
        let (mut plain, mut decoded) = (Window::default(), Window::default());
        let mut utf16 = Extractor::default();
        loop {
            let known = plain.text.len();
            let wanted = BLOCK_BYTES.saturating_sub(known) as u64;
            let read = from.by_ref().take(wanted).read_to_end(&mut plain.text)?;
            let is_end = (read as u64) < wanted;
            utf16.push(&plain.text[known..], is_end, &mut decoded.text);
            self.search(&mut plain, is_end, report);
            if !utf16.has_text {
                decoded.lines += count_lines(&decoded.text);
                decoded.text.clear();
            } else if is_end || decoded.text.len() >= BLOCK_BYTES {
                self.search(&mut decoded, is_end, report);
            }
            if is_end {
                return Ok(from.limit() > 0 || from.into_inner().read(&mut [0])? == 0);
            }
        }
    }

    /// Reports the secrets in a window, and keeps its end for those that continue behind it.
    fn search(&self, window: &mut Window, is_end: bool, report: &mut dyn FnMut(Found<'_>)) {
        let Window { text, lines, done } = window;
        let end = match is_end {
            true => text.len(),
            false => text.len().saturating_sub(SECRET_BYTES_MAX),
        };
        let (mut counted, mut number) = (0, *lines + 1);
        for hit in self.find(text) {
            let start = hit.range.start;
            if start < *done || start >= end || is_allowed(text, start) {
                continue;
            }
            number += count_lines(text.get(counted..start).unwrap_or_default());
            counted = start;
            report(Found {
                kind: hit.kind,
                line: number,
                value: text.get(hit.range).unwrap_or_default(),
            });
        }
        if is_end {
            return;
        }
        // Patterns look at what is before a secret.
        let kept = end.saturating_sub(LINE_BYTES_MAX);
        *lines += count_lines(text.get(..kept).unwrap_or_default());
        text.drain(..kept);
        *done = end - kept;
    }
}

/// An index knows only a part of a long value. The rest is around it, up to a space or a quote.
fn whole_value(text: &[u8], known: Range<usize>) -> Range<usize> {
    if known.len() < PART_CHARS {
        return known;
    }
    let is_outside = |byte: &u8| byte.is_ascii_whitespace() || b"\"'`<>".contains(byte);
    let (before, after) = (text.get(..known.start), text.get(known.end..));
    let before = before.unwrap_or_default().iter().rposition(is_outside);
    let after = after.unwrap_or_default().iter().position(is_outside);
    before.map_or(0, |at| at + 1)..after.map_or(text.len(), |at| known.end + at)
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn count_lines(text: &[u8]) -> u64 {
    let count = text.iter().filter(|byte| **byte == b'\n').count();
    u64::try_from(count).unwrap_or(u64::MAX)
}

/// Whether the line of this position says so.
fn is_allowed(text: &[u8], at: usize) -> bool {
    let (before, after) = text.split_at(at);
    let before = before.get(before.len().saturating_sub(LINE_BYTES_MAX)..);
    let after = after.get(..after.len().min(LINE_BYTES_MAX));
    let is_end = |byte: &u8| matches!(byte, b'\n' | b'\r');
    let before = before.unwrap_or_default().rsplit(is_end).next();
    let after = after.unwrap_or_default().split(is_end).next();
    let contains = |part: Option<&[u8]>| {
        part.unwrap_or_default().windows(ALLOW.len()).any(|window| window == ALLOW)
    };
    contains(before) || contains(after)
}

#[cfg(test)]
mod tests;
