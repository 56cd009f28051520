//! Compares the layouts in the source with the pinned ones.

use super::source::{GATES, Layout, Source};
use holdfast_machine::Formats;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

/// Types that are stored with `postcard` outside of records. Replication has golden bytes for its own.
const OTHERS: [&str; 9] = [
    "holdfast_barrier::restore_effects::Restored",
    "holdfast_barrier::rotate::NextRootKeys",
    "holdfast_barrier::seal::SealConfig",
    "holdfast_barrier::snapshot::format::SnapshotHeader",
    "holdfast_barrier::snapshot::restore::Mark",
    "holdfast_crypto::share_set::Parts",
    "holdfast_membership::carry_over::Carried",
    "holdfast_backup::restore::outside_facts::OutlivingFacts",
    "holdfast_backup::schedule::carry_over::CarriedSchedules",
];

#[derive(Debug, PartialEq)]
struct Schema {
    format: u32,
    types: BTreeMap<String, Layout>,
}

impl Schema {
    fn parse(text: &str) -> Self {
        let mut blocks = text.split("\n\n");
        let format = blocks.next().unwrap().strip_prefix("format ").unwrap();
        let types = blocks.map(|block| {
            let mut lines = block.lines();
            let (name, version) = lines.next().unwrap().split_once(" version ").unwrap();
            let layout = Layout {
                version: version.parse().unwrap(),
                members: lines.map(|line| line.trim().to_owned()).collect(),
            };
            (name.to_owned(), layout)
        });
        Self { format: format.parse().unwrap(), types: types.collect() }
    }

    fn print(&self) -> String {
        let mut text = format!("format {}\n", self.format);
        for (name, layout) in &self.types {
            writeln!(text, "\n{name} version {}", layout.version).unwrap();
            for member in &layout.members {
                writeln!(text, "  {member}").unwrap();
            }
        }
        text
    }

    /// Why data of the `released` schema would not open, or its nodes could not run beside ours.
    fn faults(&self, released: &Self) -> Vec<String> {
        let mut faults = Vec::new();
        for (name, old) in &released.types {
            let Some(new) = self.types.get(name) else {
                faults.push(format!("{name} is gone; if it moved, rename it in stored.txt"));
                continue;
            };
            let Some(added) = new.members.strip_prefix(&old.members[..]) else {
                let changed = old
                    .members
                    .iter()
                    .enumerate()
                    .find(|(at, old)| new.members.get(*at) != Some(old));
                faults.push(format!("{name}: this changed: {}", changed.unwrap().1));
                continue;
            };
            let mark = format!("[format {}] ", self.format);
            if let Some(member) = added.iter().find(|member| !member.starts_with(&mark)) {
                faults.push(format!("{name}: list this in APPENDED with {mark}: {member}"));
            }
            if new.version != old.version + u8::from(!added.is_empty()) {
                faults.push(format!("{name}: VERSION grows by one when members are appended"));
            }
        }
        if self.format <= released.format && self.types != released.types {
            faults.push(format!(
                "format {} is frozen: take the next number in `Formats::SUPPORTED`, and add a fixture",
                released.format
            ));
        }
        faults
    }
}

#[test]
fn stored_types_have_the_pinned_layout() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let file = package.join("tests/schema/stored.txt");
    let pinned = Schema::parse(&fs::read_to_string(&file).unwrap());
    let current = Schema {
        format: Formats::SUPPORTED.newest,
        types: Source::read(&package.join("../..")).layouts(&OTHERS),
    };
    let faults = current.faults(&pinned);
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    if std::env::var_os("HOLDFAST_WRITE_GOLDEN").is_some() {
        fs::write(&file, current.print()).unwrap();
    } else {
        let advice = "the change is compatible; run this test with HOLDFAST_WRITE_GOLDEN=1";
        assert!(current == pinned, "{advice}");
    }
}

const ROLE: &str = "
    use holdfast_other::{Terms as Lifetime};
    struct Role { ttl: u64, max_ttl: u64, terms: Option<Lifetime>, /* new */ }
    impl Stored for Role { const VERSION: u8 = 1; }";
const TERMS: &str = "enum Terms { Fixed([u8; LEN]), Periodic } const LEN: usize = 4;";
const TABLE: &str =
    "impl FormatGate { const OLD: Self = Self::since(3); const NEW: Self = Self::since(4); }";

/// The faults after these replacements in the sources above.
fn faults_after(format: u32, changes: &[(&str, &str)]) -> String {
    let schema = |format, changes: &[(&str, &str)]| {
        let mut source = Source::default();
        source.add(GATES.map(str::to_owned).into(), TABLE);
        for (name, text) in [("holdfast_own", ROLE), ("holdfast_other", TERMS)] {
            let change = |text: String, (old, new): &(&str, &str)| text.replace(old, new);
            let text = changes.iter().fold(text.to_owned(), change);
            source.add(vec![name.to_owned()], &text);
        }
        let types = source.layouts(&[]);
        Schema::parse(&Schema { format, types }.print())
    };
    schema(format, changes).faults(&schema(3, &[])).join("\n")
}

#[test]
fn change_that_misreads_old_records_is_a_fault() {
    for change in [
        ("ttl: u64, max_ttl: u64", "max_ttl: u64, ttl: u64"),
        ("max_ttl: u64", "max_ttl: i64"),
        ("Fixed([u8; LEN]), Periodic", "Periodic, Fixed([u8; LEN])"),
        ("= 4", "= 8"),
        ("max_ttl:", "#[serde(skip)] max_ttl:"),
    ] {
        assert!(faults_after(4, &[change]).contains("changed"), "{change:?}");
    }
}

#[test]
fn appended_member_needs_a_declaration_a_version_and_a_new_format() {
    let member = ("/* new */", "local: bool");
    let list =
        r#"= 1; const APPENDED: A = &[Appended { format: FormatGate::NEW, members: &["local"] }];"#;
    let (declared, version) = (("= 1;", list), ("= 1;", "= 2;"));
    assert_eq!(faults_after(4, &[member, declared, version]), "");
    assert!(faults_after(4, &[member, version]).contains("APPENDED"));
    assert!(faults_after(4, &[member, declared]).contains("VERSION"));
    let same_format = [member, declared, version, ("::NEW", "::OLD")];
    assert!(faults_after(3, &same_format).contains("frozen"));
}
