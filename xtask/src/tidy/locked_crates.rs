//! Checks that the number of locked crates grows only with a recorded reason.

use std::collections::BTreeMap;

const RECORD: &str = "xtask/locked-crates.txt";

/// Checks the lock file against the record. Both are among the files, which are given by their paths.
pub(super) fn check(files: &BTreeMap<String, String>) -> Option<String> {
    let lines = |path: &str| files.get(path).into_iter().flat_map(|text| text.lines());
    let locked = lines("Cargo.lock").filter(|line| line.starts_with("source = ")).count();
    let mut recorded = 0;
    for (at, line) in
        lines(RECORD).enumerate().filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
    {
        let number = line.trim().split_once(' ').map(|(number, _reason)| number.parse::<usize>());
        let Some(Ok(number)) = number else {
            return Some(format!(
                "{RECORD}:{}: write a number of crates, and the reason for them",
                at + 1
            ));
        };
        recorded += number;
    }
    let advice = match locked.checked_sub(recorded) {
        Some(0) => return None,
        Some(more) => format!("add the line `{more} REASON`"),
        None => format!("lower its numbers by {}", recorded - locked),
    };
    Some(format!("{RECORD}: records {recorded} crates, but Cargo.lock has {locked}; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_locked_crate_needs_a_reason() {
        let lock = "name = \"own\"\nsource = \"a\"\nsource = \"b\"\nsource = \"c\"\n";
        let check = |record: &str| {
            let files = [("Cargo.lock", lock), (RECORD, record)];
            check(&files.map(|(path, text)| (path.to_owned(), text.to_owned())).into())
        };
        assert_eq!(check("# Comment\n2 TLS\n1 XML\n\n"), None);
        for (record, error) in [
            ("2 TLS\n", "add the line `1 REASON`"),
            ("2 TLS\n1 \n", "txt:2: write a number"),
            ("5 TLS\n", "lower its numbers by 2"),
        ] {
            assert!(check(record).unwrap().contains(error), "{record}");
        }
    }
}
