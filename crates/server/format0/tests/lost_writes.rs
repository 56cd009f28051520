//! A later release can refuse entries of format 0 and then purge them. The system tests cover all other cases.

use holdfast_format0::{MigrateError, Migration};
use holdfast_store::{Options, Purged};
use std::path::Path;
use std::process::Command;

#[test]
fn purged_writes_stop_the_migration_unless_their_loss_is_allowed() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/releases/format-0");
    let dir = tempfile::tempdir().unwrap();
    let unpacked = Command::new("tar")
        .args(["--extract", "--gzip", "--no-same-owner", "--touch", "--file"])
        .arg(fixtures.join("opened-by-1ebc6f6b.tar.gz"))
        .current_dir(&dir)
        .status();
    assert!(unpacked.unwrap().success());
    let stores = holdfast_store::open(dir.path(), &Options::default()).unwrap();
    let applied = stores.state.applied();
    let (index, log_id) = (applied.position.index, applied.log_id.unwrap());
    stores.log.purge(Purged { index, log_id }).unwrap();
    drop(stores);

    let progress = &mut |_, _| {};
    let refused = Migration::open(dir.path(), false, progress).err();
    assert!(matches!(refused, Some(MigrateError::LostWrites(1..))), "{refused:?}");

    let known = std::fs::read(fixtures.join("node.json")).unwrap();
    let known: serde_json::Value = serde_json::from_slice(&known).unwrap();
    let mut migration = Migration::open(dir.path(), true, progress).unwrap();
    for share in known["shares"].as_array().unwrap() {
        migration.add_share(share.as_str().unwrap()).unwrap();
    }
    let report = migration.convert(progress).unwrap().unwrap();
    assert!(report.warnings.iter().any(|text| text.contains("are lost")), "{report:?}");
    migration.finish(progress).unwrap();
    assert!(holdfast_format0::detect(dir.path()).unwrap().is_none());
}
