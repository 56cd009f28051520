//! Which crate can depend on which. `deny.toml` lists who can use the crates of others.

/// All layers, from top to bottom, without `holdfast-`. A crate can depend only on those after it. Add new crates here.
const LAYERS: [&str; 8] = [
    "libfuzzer fuzz sim holdfast node format0 api request host engines auth identity",
    "cli gameday migrate access lease audit contract",
    // Only these can decrypt.
    "barrier crypto",
    // Replication handles only ciphertext.
    "consensus store transport machine",
    "connectors recipients memory keys totp types",
    // These work without the server, and all others can use them.
    "ui kubernetes agent client",
    "cloud commit hcl os proto readiness sanitize scan template text wire workload x509",
    "report check",
];
/// The client must not link RocksDB or openraft, although these crates are below it.
const NOT_FOR_CLI: [&str; 2] = ["consensus", "store"];
/// All that engines and auth methods can use. `contract` is their only way to stored state.
const CONFINED: &str = "connectors contract hcl keys template totp types";
/// Crates with a list of their own. The chaos harness also reads the databases of stopped nodes.
const LISTED: [(&str, &str); 14] = [
    ("auth", CONFINED),
    ("engines", CONFINED),
    ("benches", "client doubles proto tests"),
    (
        "chaos",
        "check client consensus gameday machine report shim-layout store tests types workload",
    ),
    ("databases", "ports skip"),
    ("doubles", ""),
    ("features", "audit databases doubles machine sim transport"),
    ("ports", ""),
    ("shim", "shim-layout"),
    ("shim-layout", ""),
    ("skip", ""),
    ("smoke", ""),
    ("tests", "client ports proto skip"),
    ("xtask", ""),
];

/// What is wrong with the dependencies in a manifest.
pub(super) fn check(manifest: &str) -> Vec<String> {
    let Some((_, package)) = manifest.split_once("[package]\nname = \"") else {
        return Vec::new();
    };
    let name = short(package.split('"').next().unwrap_or_default());
    let allowed: Vec<&str> = match LISTED.iter().find(|(listed, _)| *listed == name) {
        Some((_, allowed)) => allowed.split(' ').collect(),
        None => {
            let layers = LAYERS.iter().flat_map(|layer| layer.split(' '));
            let below = layers.skip_while(|layer| *layer != name);
            below.filter(|layer| name != "cli" || !NOT_FOR_CLI.contains(layer)).collect()
        }
    };
    if allowed.is_empty() {
        return vec!["has no layer: add it to xtask/src/tidy/crates.rs".to_owned()];
    }
    let linked = linked(manifest).into_iter();
    linked
        .filter(|dependency| !allowed.contains(dependency))
        .map(|dependency| format!("must not depend on holdfast-{dependency}, see ARCHITECTURE.md"))
        .collect()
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
    use super::*;

    fn is_allowed(name: &str, section: &str, dependency: &str) -> bool {
        let package = format!("[package]\nname = \"{name}\"\n\n[dependencies]\nserde = \"1\"\n");
        check(&format!("{package}[{section}]\n{dependency}.workspace = true\n")).is_empty()
    }

    #[test]
    fn dependencies_point_down() {
        for (name, dependency, allowed) in [
            ("holdfast-api", "holdfast-request", true),
            ("holdfast-request", "holdfast-api", false),
            ("holdfast-client", "holdfast-proto", true),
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
        for name in ["node", "format0", "request", "consensus", "store"] {
            let name = format!("holdfast-{name}");
            assert!(!is_allowed("holdfast-cli", "dependencies", &name), "{name}");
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
}
