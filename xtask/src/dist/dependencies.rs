//! What the binary links, as an SBOM and as a list of licenses.
//!
//! The list is from `cargo tree`, and only the details are from `cargo metadata`, whose graph has the features of the whole
//! workspace and so contains crates that only tests enable.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{LIMIT, System, VERSION, read};
use crate::child::Progress;
use crate::places::Places;
use crate::{cargo, laptops};

const TREE: &str = "tree --locked --edges normal,no-proc-macro --prefix depth";
/// How the names of files with licenses begin.
const LICENSE_NAMES: [&str; 5] = ["COPYING", "COPYRIGHT", "LICENCE", "LICENSE", "NOTICE"];

/// A C or C++ library whose source is part of a crate.
struct Native {
    in_crate: &'static str,
    name: &'static str,
    /// The license that Holdfast uses it under, and its files in the crate.
    license: &'static str,
    files: &'static [&'static str],
    /// A header in the crate, and the macros in it that are the parts of the version.
    header: &'static str,
    macros: &'static [&'static str],
}

const NATIVE: [Native; 3] = [
    Native {
        in_crate: "aws-lc-sys",
        name: "aws-lc",
        license: "ISC AND Apache-2.0 AND MIT AND BSD-3-Clause",
        files: &["aws-lc/LICENSE", "aws-lc/third_party/fiat/LICENSE"],
        header: "aws-lc/include/openssl/base.h",
        macros: &["AWSLC_VERSION_NUMBER_STRING"],
    },
    Native {
        in_crate: "librocksdb-sys",
        name: "rocksdb",
        license: "Apache-2.0 AND BSD-3-Clause",
        files: &["rocksdb/LICENSE.Apache", "rocksdb/LICENSE.leveldb"],
        header: "rocksdb/include/rocksdb/version.h",
        macros: &["ROCKSDB_MAJOR", "ROCKSDB_MINOR", "ROCKSDB_PATCH"],
    },
    Native {
        in_crate: "lz4-sys",
        name: "lz4",
        license: "BSD-2-Clause",
        files: &["liblz4/lib/LICENSE"],
        header: "liblz4/lib/lz4.h",
        macros: &["LZ4_VERSION_MAJOR", "LZ4_VERSION_MINOR", "LZ4_VERSION_RELEASE"],
    },
];

/// The components that each one depends on. All are named `NAME@VERSION`.
type Graph = BTreeMap<String, BTreeSet<String>>;

#[derive(Default)]
struct Component {
    name: String,
    version: String,
    /// An SPDX expression.
    license: String,
    license_files: Vec<PathBuf>,
    authors: Vec<String>,
    repository: Option<String>,
    /// The type in its package URL. The repository's own crates have none, because they are in no registry.
    kind: Option<&'static str>,
}

pub(super) struct Dependencies {
    graph: Graph,
    components: BTreeMap<String, Component>,
}

impl Dependencies {
    pub(super) fn read(places: &Places, progress: &mut Progress, system: System) -> Result<Self> {
        let mut tree = cargo::plain(places);
        tree.args(TREE.split(' '));
        let cli = |target| vec!["--package=holdfast-cli", "--target", target];
        tree.args(match system {
            System::Linux => vec!["--package=holdfast"],
            System::MacOs => cli(laptops::MACOS),
            System::Windows => cli(laptops::WINDOWS),
        });
        let tree = progress.output("dist", LIMIT, &mut tree)?;
        Self::new(&tree, &cargo::metadata(places)?)
    }

    fn new(tree: &str, metadata: &Value) -> Result<Self> {
        let mut graph = graph(tree)?;
        let mut components = BTreeMap::new();
        for package in metadata["packages"].as_array().into_iter().flatten() {
            let text = |field: &str| package[field].as_str().unwrap_or_default();
            let id = format!("{}@{}", text("name"), text("version"));
            let Some(needs) = graph.get_mut(&id) else {
                continue;
            };
            let folder = Path::new(text("manifest_path")).with_file_name("");
            for native in NATIVE.iter().filter(|it| it.in_crate == text("name")) {
                let component = native.component(&folder)?;
                let id = format!("{}-native@{}", component.name, component.version);
                needs.insert(id.clone());
                components.insert(id, component);
            }
            ensure!(!text("license").is_empty(), "{id} declares no license");
            let authors = package["authors"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str)
                .map(str::to_owned);
            let component = Component {
                name: text("name").to_owned(),
                version: text("version").to_owned(),
                // Old crates write `MIT/Apache-2.0`.
                license: text("license").replace(" / ", "/").replace('/', " OR "),
                license_files: license_files(&folder, false)?,
                authors: authors.collect(),
                repository: package["repository"].as_str().map(str::to_owned),
                kind: package["source"].is_string().then_some("cargo"),
            };
            components.insert(id, component);
        }
        for id in graph.keys() {
            ensure!(components.contains_key(id), "cargo metadata lacks {id}");
        }
        Ok(Self { graph, components })
    }

    /// The SBOM in CycloneDX 1.5.
    pub(super) fn sbom(&self, time: &str) -> Value {
        let programs = ["holdfast", "holdfast-cli"].map(|name| format!("{name}@{VERSION}"));
        let own = programs.iter().find(|id| self.graph.contains_key(*id));
        let mut sbom = json!({
            "bomFormat": "CycloneDX",
            "specVersion": "1.5",
            "version": 1,
            "metadata": { "timestamp": time },
        });
        let (mut components, mut dependencies) = (Vec::new(), Vec::new());
        for (id, component) in &self.components {
            let needs = self.graph.get(id).into_iter().flatten();
            dependencies.push(json!({ "ref": id, "dependsOn": needs.collect::<Vec<_>>() }));
            let mut entry = component.entry(id);
            if Some(id) == own {
                entry["type"] = "application".into();
                sbom["metadata"]["component"] = entry;
            } else {
                components.push(entry);
            }
        }
        sbom["components"] = components.into();
        sbom["dependencies"] = dependencies.into();
        sbom
    }

    /// The list of the components of others, and each text of their licenses once.
    pub(super) fn licenses(&self) -> Result<String> {
        let mut page = "Holdfast contains the following software of others. The numbers refer to the texts below the list.\n\
            An entry without a number has the standard text of its license, and its authors hold the copyright.\n\n"
            .to_owned();
        let mut texts: Vec<String> = Vec::new();
        for component in self.components.values().filter(|it| it.kind.is_some()) {
            let (name, version) = (&component.name, &component.version);
            write!(page, "{name} {version}: {}", component.license)?;
            for file in &component.license_files {
                let text = read(file)?.trim_end().replace("\r\n", "\n");
                let known = texts.iter().position(|known| *known == text);
                write!(page, " [{}]", known.unwrap_or(texts.len()) + 1)?;
                texts.extend(known.is_none().then_some(text));
            }
            if component.license_files.is_empty() {
                for origin in component.authors.iter().chain(&component.repository) {
                    write!(page, "; {origin}")?;
                }
            }
            page.push('\n');
        }
        for (index, text) in texts.iter().enumerate() {
            write!(page, "\n{:=^79}\n\n{text}\n", format!(" [{}] ", index + 1))?;
        }
        Ok(page)
    }
}

impl Component {
    fn entry(&self, id: &str) -> Value {
        let mut entry = json!({
            "type": "library",
            "bom-ref": id,
            "name": self.name,
            "version": self.version,
            "licenses": [{ "expression": self.license }],
        });
        if let Some(kind) = self.kind {
            let version = self.version.replace('+', "%2B");
            entry["purl"] = format!("pkg:{kind}/{}@{version}", self.name).into();
        }
        if let Some(url) = &self.repository {
            entry["externalReferences"] = json!([{ "type": "vcs", "url": url }]);
        }
        entry
    }
}

impl Native {
    fn component(&self, folder: &Path) -> Result<Component> {
        let header = read(&folder.join(self.header))?;
        let mut parts = Vec::new();
        for name in self.macros {
            let value = header
                .lines()
                .find_map(|line| {
                    let mut words = line.split_whitespace();
                    (words.next()? == "#define" && words.next()? == *name).then(|| words.next())?
                })
                .with_context(|| format!("{} has no {name}", self.header))?;
            parts.push(value.trim_matches('"'));
        }
        Ok(Component {
            name: self.name.to_owned(),
            version: parts.join("."),
            license: self.license.to_owned(),
            license_files: self.files.iter().map(|file| folder.join(file)).collect(),
            kind: Some("generic"),
            ..Component::default()
        })
    }
}

/// Reads lines such as `2serde v1.0.1 (*)`, which begin with their depth.
fn graph(tree: &str) -> Result<Graph> {
    let mut graph = Graph::new();
    let mut ancestors: Vec<String> = Vec::new();
    for line in tree.lines() {
        let parsed = line.find(|c: char| !c.is_ascii_digit()).and_then(|at| {
            let (name, rest) = line[at..].split_once(" v")?;
            let version = rest.split(' ').next()?;
            Some((line[..at].parse().ok()?, format!("{name}@{version}")))
        });
        let (depth, id) = parsed.with_context(|| format!("cargo tree printed {line:?}"))?;
        ancestors.truncate(depth);
        if let Some(parent) = ancestors.last() {
            graph.entry(parent.clone()).or_default().insert(id.clone());
        }
        graph.entry(id.clone()).or_default();
        ancestors.push(id);
    }
    Ok(graph)
}

/// The licenses at the top of a crate, and all files in directories such as `LICENSES`.
fn license_files(folder: &Path, all: bool) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if !all && !LICENSE_NAMES.iter().any(|start| name.starts_with(start)) {
            continue;
        }
        if entry.path().is_dir() {
            files.extend(license_files(&entry.path(), true)?);
        } else {
            files.push(entry.path());
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::super::write;
    use super::*;

    const HEADER: &str = "#define LZ4_VERSION_MAJOR  1 /* a */\n#define LZ4_VERSION_MINOR 10\n#define LZ4_VERSION_RELEASE 0\n";

    /// Holdfast links `a` and `lz4-sys`, but not `tester`.
    fn example(folder: &Path) -> Dependencies {
        for (file, text) in [
            ("holdfast/Cargo.toml", ""),
            ("a/LICENSES/MIT.txt", "shared text\r\n"),
            ("lz4-sys/LICENSE", "shared text\n"),
            ("lz4-sys/liblz4/lib/LICENSE", "native text"),
            ("lz4-sys/liblz4/lib/lz4.h", HEADER),
            ("tester/LICENSE", "unused text"),
        ] {
            write(&folder.join(file), text).unwrap();
        }
        let packages =
            [("holdfast", VERSION), ("a", "1.0.0"), ("lz4-sys", "1.1.0+x"), ("tester", "1.0.0")];
        let packages = packages.map(|(name, version)| {
            json!({
                "name": name,
                "version": version,
                "license": "MIT/Apache-2.0",
                "source": (name != "holdfast").then_some("registry+https://mirror.example"),
                "manifest_path": folder.join(name).join("Cargo.toml"),
            })
        });
        let tree = format!(
            "0holdfast v{VERSION} ({})\n1a v1.0.0\n2lz4-sys v1.1.0+x\n1lz4-sys v1.1.0+x (*)\n",
            folder.display()
        );
        Dependencies::new(&tree, &json!({ "packages": packages })).unwrap()
    }

    #[test]
    fn sbom_has_what_is_linked_and_nothing_of_this_machine() {
        let folder = tempfile::tempdir().unwrap();
        let sbom = example(folder.path()).sbom("2000-01-01T00:00:00Z");
        let components = sbom["components"].as_array().unwrap();
        let urls: Vec<&Value> = components.iter().map(|it| &it["purl"]).collect();
        let sys = "pkg:cargo/lz4-sys@1.1.0%2Bx";
        assert_eq!(urls, ["pkg:cargo/a@1.0.0", "pkg:generic/lz4@1.10.0", sys]);
        let license = &components[0]["licenses"][0]["expression"];
        assert_eq!(license, "MIT OR Apache-2.0");
        assert_eq!(sbom["metadata"]["component"]["name"], "holdfast");
        let needs = |index: usize| &sbom["dependencies"][index]["dependsOn"];
        assert_eq!(needs(1), &json!(["a@1.0.0", "lz4-sys@1.1.0+x"]));
        assert_eq!(needs(3), &json!(["lz4-native@1.10.0"]));
        for local in [folder.path().to_str().unwrap(), "mirror.example"] {
            assert!(!sbom.to_string().contains(local), "{local}");
        }
    }

    #[test]
    fn each_license_text_appears_once() {
        let folder = tempfile::tempdir().unwrap();
        let page = example(folder.path()).licenses().unwrap();
        let list = "a 1.0.0: MIT OR Apache-2.0 [1]\nlz4 1.10.0: BSD-2-Clause [2]\nlz4-sys 1.1.0+x: MIT OR Apache-2.0 [1]\n";
        assert!(page.contains(list), "{page}");
        assert_eq!(page.matches("shared text").count(), 1);
        assert!(page.contains("native text") && !page.contains("unused text"));
    }

    #[test]
    fn crate_without_metadata_is_an_error() {
        let error = Dependencies::new("0a v1.0.0\n", &json!({})).err().unwrap();
        assert!(error.to_string().contains("a@1.0.0"));
    }
}
