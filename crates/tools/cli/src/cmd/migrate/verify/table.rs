//! The table of what is read from both servers.
//!
//! `[TYPE …]` begins the rows for mounts of these types. A row is a path within the mount, in which `*` stands for each name
//! that a LIST of the preceding path gives, also in its folders. Further words:
//!
//! | Word | Meaning |
//! |---|---|
//! | `read=PATH` | Read this path instead, with the first name for `$1`. |
//! | `post=FIELD` | Read with a POST that has the last name in this field. |
//! | `skip=A,B` | Leave out these names. |
//! | `-FIELD` | Ignore the field. |
//! | `~FIELD` | Compare only what the source sets in the field. |
//! | `root` | Only the root namespace has the path. |
//! | `grants` | A record that Holdfast lacks makes it narrower, instead of wider. |
//! | `restricts` | A record that only Holdfast has makes it narrower, instead of wider. |
//! | Others | See [`Special`]. |

use super::compare::Rules;
use super::rank::Rank;

/// How a row differs from a comparison of fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Special {
    /// `names`: only the list is compared.
    Names,
    /// `secret`: all data must be equal, and the names of its fields are secret.
    Secret,
    /// `versions`: the metadata of a KV secret, whose versions are read too.
    Versions,
    /// `policy`: Holdfast keeps its own `default` in place of an unchanged one.
    Policy,
    /// `alias`: those of disabled auth methods do not move.
    Alias,
    /// `tokens`: the source's root tokens stay behind, and each server represents wrapping tokens in its own way.
    Tokens,
    /// `leases`: those of tokens are compared as tokens.
    Leases,
    /// `audit`: each member is an audit device.
    Audit,
    /// `caseless`: Holdfast lists the names in lower case, and finds them in any.
    Caseless,
}

#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) kinds: Vec<&'static str>,
    pub(super) path: &'static str,
    pub(super) read: Option<&'static str>,
    pub(super) post: Option<&'static str>,
    pub(super) skip: Vec<&'static str>,
    pub(super) only_in_root: bool,
    pub(super) special: Option<Special>,
    pub(super) missing: Rank,
    pub(super) extra: Rank,
    pub(super) rules: Rules,
}

/// All rows; an error is a word that has no meaning.
pub(super) fn rows() -> Result<Vec<Row>, &'static str> {
    let (mut rows, mut kinds) = (Vec::new(), Vec::new());
    for line in include_str!("reads.txt").lines() {
        let mut words = line.trim_matches(['[', ']']).split_whitespace();
        if line.starts_with('[') {
            kinds = words.collect();
        } else if let Some(path) = words.next().filter(|word| *word != "#") {
            let mut row = Row { kinds: kinds.clone(), path, ..Row::default() };
            words.try_for_each(|word| row.add(word))?;
            rows.push(row);
        }
    }
    Ok(rows)
}

impl Row {
    fn add(&mut self, word: &'static str) -> Result<(), &'static str> {
        match word.split_once('=').unwrap_or((word, "")) {
            ("read", path) => self.read = Some(path),
            ("post", field) => self.post = Some(field),
            ("skip", names) => self.skip.extend(names.split(',')),
            ("root", _) => self.only_in_root = true,
            ("grants", _) => self.missing = Rank::Narrower,
            ("restricts", _) => self.extra = Rank::Narrower,
            ("caseless", _) => self.special = Some(Special::Caseless),
            ("audit", _) => self.special = Some(Special::Audit),
            ("names", _) => self.special = Some(Special::Names),
            ("secret", _) => self.special = Some(Special::Secret),
            ("versions", _) => self.special = Some(Special::Versions),
            ("policy", _) => self.special = Some(Special::Policy),
            ("alias", _) => self.special = Some(Special::Alias),
            ("tokens", _) => self.special = Some(Special::Tokens),
            ("leases", _) => self.special = Some(Special::Leases),
            _ => match word.split_at_checked(1) {
                Some(("-", field)) => self.rules.ignored.push(field),
                Some(("~", field)) => self.rules.if_set.push(field),
                _ => return Err(word),
            },
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_issue_nothing() {
        for row in rows().unwrap() {
            let path = row.read.unwrap_or(row.path);
            assert!(!row.kinds.is_empty(), "{path}");
            assert!(row.post.is_none() || path.contains("lookup"), "{path}");
            let issues = |component: &str| {
                ["creds", "code", "token", "generate", "rotate", "crl"].contains(&component)
                    && path != "config/crl"
            };
            assert!(!path.split('/').any(issues), "{path}");
        }
    }
}
