//! Which crate can depend on which. `deny.toml` lists who can use the crates of others.

use std::collections::BTreeMap;

/// The folders of `crates/`, from top to bottom. A crate can depend on those in its own folder and in the folders below.
/// So `replication` cannot decrypt.
const LAYERS: [&str; 9] = [
    "testing",
    "holdfast",
    "tools",
    "server",
    "mounts",
    "encryption",
    "replication",
    "libraries",
    "holdfast-client",
];
/// What no tool can link, although it is below `tools`: the CLI contains neither the server, nor RocksDB and openraft.
const NOT_FOR_CLI: &str = "node format0 api request ceremonies membership backup core \
    host engines auth identity consensus store";
/// Crates that never see stored state. Besides each other, they can use only [`STATELESS_LAYERS`].
const STATELESS: &str = "agent kubernetes ui connectors workload check report";
const STATELESS_LAYERS: [&str; 2] = ["libraries", "holdfast-client"];
/// All that engines and auth methods can use. `contract` is their only way to stored state.
const CONFINED: &str = "connectors contract hcl keys template totp types";
/// Crates with a list of their own. The chaos harness also reads the databases of stopped nodes.
const LISTED: [(&str, &str); 16] = [
    ("auth", CONFINED),
    ("engines", CONFINED),
    ("benches", "client doubles proto tests"),
    (
        "chaos",
        "check client consensus gameday machine report shim-layout store tests types workload",
    ),
    ("databases", "ports skip"),
    ("doubles", ""),
    ("features", "audit databases doubles fixture machine sim transport"),
    ("fixture", "auth barrier contract core databases machine membership request transport types"),
    ("libfuzzer", "fuzz"),
    ("ports", ""),
    ("shim", "shim-layout"),
    ("shim-layout", ""),
    ("skip", ""),
    ("smoke", ""),
    ("tests", "client ports proto skip"),
    ("xtask", ""),
];

/// A package of the workspace.
struct Member<'a> {
    manifest_path: &'a str,
    manifest: &'a str,
    /// Its position in [`LAYERS`]. The packages outside `crates/` have none.
    layer: Option<usize>,
}

/// Checks the manifests among all files, which are given by their paths.
pub(super) fn check(files: &BTreeMap<String, String>) -> Vec<String> {
    let members = members(files);
    let mut errors = Vec::new();
    for (name, member) in &members {
        let path = member.manifest_path;
        if member.layer.is_none() && own_list(name).is_none() {
            errors.push(format!("{path}: has no layer; move it to a folder of crates/"));
            continue;
        }
        for dependency in linked(member.manifest) {
            if !may_link(&members, name, dependency) {
                errors.push(format!(
                    "{path}: must not depend on holdfast-{dependency}, see ARCHITECTURE.md"
                ));
            }
        }
        errors.extend(check_readme(files, name, member));
    }
    errors
}

/// A path below `crates/` without its layer: `barrier/src/name.rs` for `crates/encryption/barrier/src/name.rs`.
pub(super) fn in_crate(path: &str) -> Option<&str> {
    let path = path.strip_prefix("crates/")?;
    let (folder, rest) = path.split_once('/')?;
    Some(if folder.starts_with("holdfast") { path } else { rest })
}

/// The packages by their names without `holdfast-`.
fn members(files: &BTreeMap<String, String>) -> BTreeMap<&str, Member<'_>> {
    let manifests = files.iter().filter(|(path, _)| path.ends_with("Cargo.toml"));
    manifests
        .filter_map(|(manifest_path, manifest)| {
            let name = manifest.split_once("[package]\nname = \"")?.1.split('"').next()?;
            let folder = manifest_path.strip_prefix("crates/").and_then(|it| it.split('/').next());
            let layer = LAYERS.iter().position(|layer| Some(*layer) == folder);
            Some((short(name), Member { manifest_path, manifest, layer }))
        })
        .collect()
}

fn may_link(members: &BTreeMap<&str, Member<'_>>, name: &str, dependency: &str) -> bool {
    if let Some(allowed) = own_list(name) {
        return is_among(allowed, dependency);
    }
    let layer = |name| members.get(name).and_then(|member| member.layer);
    let (Some(own), Some(other)) = (layer(name), layer(dependency)) else {
        return false;
    };
    let is_stateless = is_among(STATELESS, dependency) || STATELESS_LAYERS.contains(&LAYERS[other]);
    own <= other
        && (LAYERS[own] != "tools" || !is_among(NOT_FOR_CLI, dependency))
        && (is_stateless || !is_among(STATELESS, name))
}

/// A crate in a layer must have the name of its folder, and a link in the layer's README.
fn check_readme(
    files: &BTreeMap<String, String>,
    name: &str,
    member: &Member<'_>,
) -> Option<String> {
    let layer = LAYERS[member.layer?];
    if layer.starts_with("holdfast") {
        return None;
    }
    if member.manifest_path != format!("crates/{layer}/{name}/Cargo.toml") {
        return Some(format!("{}: move the crate to crates/{layer}/{name}", member.manifest_path));
    }
    let readme = format!("crates/{layer}/README.md");
    let is_listed = files.get(&readme).is_some_and(|it| it.contains(&format!("| [`{name}`](")));
    (!is_listed).then(|| format!("{readme}: add a row for `{name}`"))
}

fn own_list(name: &str) -> Option<&'static str> {
    LISTED.iter().find(|(listed, _)| *listed == name).map(|(_, allowed)| *allowed)
}

fn is_among(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|listed| listed == name)
}

/// The repository's crates that a package depends on, not only in its tests.
fn linked(manifest: &str) -> Vec<&str> {
    let mut linked = Vec::new();
    let mut is_listed = false;
    for line in manifest.lines() {
        if line.starts_with('[') {
            is_listed = line.contains("dependencies") && !line.contains("dev-dependencies");
        }
        // Also finds a dependency that is renamed, or has a table of its own.
        if is_listed && !line.starts_with('#') {
            let mut words = line.split(['.', ' ', '=', '"', ']']);
            linked.extend(words.find(|word| word.starts_with("holdfast")).map(short));
        }
    }
    linked
}

fn short(name: &str) -> &str {
    name.strip_prefix("holdfast-").unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    /// The manifests and READMEs of this repository's packages.
    fn repository() -> BTreeMap<String, String> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let paths = crate::sources::list(&root).unwrap();
        let paths = paths.iter().filter_map(|path| path.to_str());
        paths
            .filter(|path| path.ends_with("Cargo.toml") || path.ends_with("README.md"))
            .map(|path| (path.to_owned(), fs::read_to_string(root.join(path)).unwrap()))
            .collect()
    }

    fn is_allowed(name: &str, section: &str, dependency: &str) -> bool {
        let mut files = repository();
        let members = members(&files);
        let path = members.get(short(name)).map_or("attic/Cargo.toml", |it| it.manifest_path);
        let package = format!("[package]\nname = \"{name}\"\n\n[dependencies]\nserde = \"1\"\n");
        let manifest = format!("{package}[{section}]\n{dependency}.workspace = true\n");
        files.insert(path.to_owned(), manifest);
        check(&files).is_empty()
    }

    #[test]
    fn dependencies_point_down() {
        for (name, dependency, allowed) in [
            ("holdfast-api", "holdfast-request", true),
            ("holdfast-contract", "holdfast-lease", false),
            ("holdfast-node", "holdfast-agent", false),
            ("holdfast-client", "holdfast-types", false),
            ("holdfast-tests", "holdfast-client", true),
            ("holdfast-tests", "holdfast-store", false),
            ("holdfast-node", "holdfast-tests", false),
            ("holdfast-engines", "holdfast-contract", true),
            ("holdfast-engines", "holdfast-barrier", false),
            ("holdfast-engines", "holdfast-access", false),
            ("holdfast-auth", "[dependencies.holdfast-identity]", false),
            ("holdfast-auth", "a.package = \"holdfast-lease\"", false),
            ("xtask", "holdfast-client", false),
            ("holdfast-attic", "holdfast-client", false),
        ] {
            let found = is_allowed(name, "build-dependencies", dependency);
            assert_eq!(found, allowed, "{name} → {dependency}");
        }
        assert!(is_allowed("holdfast-types", "dev-dependencies", "holdfast-machine"));
    }

    #[test]
    fn cli_cannot_link_the_server() {
        for name in ["node", "format0", "request", "backup", "consensus", "store"] {
            let name = format!("holdfast-{name}");
            assert!(!is_allowed("holdfast-cli", "dependencies", &name), "{name}");
            assert!(!is_allowed("holdfast-migrate", "dependencies", &name), "{name}");
        }
        assert!(is_allowed("holdfast-cli", "dependencies", "holdfast-migrate"));
    }

    #[test]
    fn replication_cannot_decrypt() {
        for name in ["machine", "store", "transport", "consensus"] {
            let name = format!("holdfast-{name}");
            assert!(!is_allowed(&name, "dependencies", "holdfast-crypto"), "{name}");
        }
    }

    #[test]
    fn stateless_crates_cannot_reach_the_barrier() {
        for name in ["connectors", "ui", "agent", "kubernetes"] {
            let name = format!("holdfast-{name}");
            for dependency in ["holdfast-barrier", "holdfast-contract", "holdfast-crypto"] {
                assert!(!is_allowed(&name, "dependencies", dependency), "{name} → {dependency}");
            }
            assert!(is_allowed(&name, "dependencies", "holdfast-text"), "{name}");
        }
    }

    #[test]
    fn new_crate_needs_its_folder_and_a_row_in_the_readme() {
        for (folder, error) in [
            ("crates/holdfast-attic", "has no layer"),
            ("crates/server/loft", "move the crate to crates/server/attic"),
            ("crates/server/attic", "crates/server/README.md: add a row for `attic`"),
        ] {
            let mut files = repository();
            let manifest = "[package]\nname = \"holdfast-attic\"\n".to_owned();
            files.insert(format!("{folder}/Cargo.toml"), manifest);
            let errors = check(&files).join("\n");
            assert!(errors.contains(error), "{errors}");
        }
    }
}
