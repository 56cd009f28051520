//! Checks that the example configurations in `cluster-config/` are valid.

use holdfast_node::Config;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

fn shipped() -> BTreeMap<String, Vec<PathBuf>> {
    let root = Path::new("../../../cluster-config");
    let mut clusters: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    for folder in std::fs::read_dir(root).expect("the directory cluster-config exists") {
        let folder = folder.expect("an entry").path();
        let name = folder.file_name().expect("a name").to_string_lossy().into_owned();
        if !folder.is_dir() {
            continue;
        }
        // Other folders have no configurations of nodes.
        for file in std::fs::read_dir(folder).expect("a directory per cluster") {
            let file = file.expect("a file").path();
            if file.extension().is_some_and(|extension| extension == "toml") {
                clusters.entry(name.clone()).or_default().push(file);
            }
        }
    }
    clusters
}

#[test]
fn example_configurations_are_valid_and_consistent() {
    let clusters = shipped();
    let sizes: Vec<(&str, usize)> =
        clusters.iter().map(|(name, files)| (name.as_str(), files.len())).collect();
    assert_eq!(sizes, [("one-node", 1), ("three-node", 3), ("three-regions", 6)]);
    for (name, files) in clusters {
        let configs: Vec<Config> = files
            .iter()
            .map(|file| {
                Config::load(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
            })
            .collect();
        let cluster = toml::to_string(&configs[0].cluster).expect("a text");
        for config in &configs {
            assert_eq!(config.cluster.name, name);
            assert_eq!(config.cluster.members.len(), configs.len());
            assert_eq!(toml::to_string(&config.cluster).expect("a text"), cluster);
        }
        let mut ids: Vec<u64> = configs.iter().map(|config| config.node.id).collect();
        ids.sort_unstable();
        assert_eq!(ids, (1..=configs.len() as u64).collect::<Vec<_>>());
    }
}
