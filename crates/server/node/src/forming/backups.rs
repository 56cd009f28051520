//! Tells whether the backup location of a bootstrap file has an archive.

use holdfast_bootstrap::BackupLocation;
use holdfast_connectors::bucket::{AzureLogin, Bucket, Listing, StorageService};
use holdfast_contract::Purpose;
use holdfast_core::Core;
use holdfast_types::NamespaceId;

/// The bucket, with the credentials of this process, and the prefix of the folder in it.
pub(super) fn bucket(location: &BackupLocation) -> Result<(Bucket, String), String> {
    let (mut bucket, folder) = Bucket::at(&location.url).ok_or(
        "url must be s3://BUCKET/FOLDER, az://ACCOUNT/CONTAINER/FOLDER or gs://BUCKET/FOLDER",
    )?;
    bucket.endpoint.clone_from(&location.endpoint);
    match &mut bucket.service {
        StorageService::S3(account) => {
            account.region.clone_from(&location.region);
            account.virtual_hosted = location.virtual_hosted;
        }
        _ if !location.region.is_empty() || location.virtual_hosted => {
            return Err("region and virtual_hosted are only for S3".to_owned());
        }
        StorageService::Azure(account) => {
            if let Some(key) = std::env::var("AZURE_STORAGE_KEY").ok().filter(|it| !it.is_empty()) {
                account.login = AzureLogin::Key(key.into());
            }
        }
        StorageService::Google(_) => {}
    }
    bucket.check().map_err(|why| why.to_string())?;
    let prefix = match folder.trim_end_matches('/') {
        "" => String::new(),
        folder => format!("{folder}/"),
    };
    Ok((bucket, prefix))
}

/// Any file counts, also a deleted one of which the store keeps a version.
pub(super) async fn has_archive(core: &Core, location: &BackupLocation) -> Result<bool, String> {
    let (bucket, prefix) = bucket(location)?;
    for is_of_versions in [false, true] {
        let listing =
            Listing { prefix: &prefix, is_sample: true, is_of_versions, ..Listing::default() };
        let asker = core.asker(NamespaceId::ROOT, Purpose::Other);
        match asker.scope(Box::pin(bucket.list(listing, drop))).await {
            // Consoles create an empty object for a folder.
            Ok(objects) if objects.iter().all(|object| object.name.ends_with('/')) => {}
            Ok(_) => return Ok(true),
            // Saving backups does not need the right to list versions.
            Err(why) if is_of_versions && matches!(why.status(), Some(400..=404 | 501)) => {}
            Err(why) => return Err(why.to_string()),
        }
    }
    Ok(false)
}
