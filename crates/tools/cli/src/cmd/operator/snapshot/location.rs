//! Reads backups in a bucket or a directory. The CLI does this itself, with the operator's credentials: after a disaster there is
//! no schedule that knows the bucket, and a node without tokens must not connect where a client tells it to.

use super::Progress;
use crate::cmd::behind_proxy;
use crate::cmd::migrate::progress::Progress as Counted;
use crate::failure::{Failure, cannot};
use crate::output::{one_line, print_stderr};
use clap::Args;
use holdfast_connectors::bucket::{
    AzureLogin, Bucket, BucketError, Listing, Object, PART_BYTES, StorageService,
};
use holdfast_connectors::outbound::Asker;
use holdfast_os::ReadAt;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::{MAIN_SEPARATOR, Path};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Args, Default)]
pub(crate) struct Storage {
    /// Region of the S3 bucket. Defaults to AWS_REGION, or to us-east-1.
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    /// Endpoint of the store, if it is not the cloud's. Defaults to AWS_ENDPOINT_URL for S3, and to
    /// AZURE_STORAGE_SERVICE_ENDPOINT for Azure.
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Put the name of the S3 bucket before the host of the endpoint, for stores that require that.
    #[arg(long)]
    virtual_hosted: bool,
}

/// The first of these variables that is set; empty if none is.
fn variable(names: &[&str]) -> String {
    let mut values = names.iter().filter_map(|name| std::env::var(name).ok());
    values.find(|value| !value.is_empty()).unwrap_or_default()
}

impl Storage {
    /// The flags take precedence over the settings of `schedule`, and those over the environment. Without a key, the identity of
    /// this process signs the requests.
    fn configure(&self, bucket: &mut Bucket, schedule: &Json) {
        let setting = |flag: Option<&str>, field: &str, variables: &[&str]| {
            let given = flag.or_else(|| schedule[field].as_str());
            given.map_or_else(|| variable(variables), str::to_owned)
        };
        let (field, variables): (_, &[&str]) = match &mut bucket.service {
            StorageService::S3(account) => {
                let variables = ["AWS_REGION", "AWS_DEFAULT_REGION"];
                account.region = setting(self.region.as_deref(), "aws_s3_region", &variables);
                account.path_style = schedule["aws_s3_force_path_style"] == true;
                account.virtual_hosted =
                    self.virtual_hosted || schedule["aws_s3_virtual_hosted_style"] == true;
                ("aws_s3_endpoint", &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])
            }
            StorageService::Azure(account) => {
                account.environment = setting(None, "azure_blob_environment", &[]);
                let key = variable(&["AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"]);
                if !key.is_empty() {
                    account.login = AzureLogin::Key(key.into());
                }
                ("azure_endpoint", &["AZURE_STORAGE_SERVICE_ENDPOINT"])
            }
            StorageService::Google(_) => ("google_endpoint", &[]),
        };
        bucket.endpoint = setting(self.endpoint.as_deref(), field, variables);
    }

    /// A location in a bucket, or else a local directory.
    pub(super) fn locate(
        &self,
        location: &str,
        schedule: &Json,
    ) -> Result<BackupLocation, Failure> {
        let (bucket, path) = match bucket_at(location)? {
            Some((mut bucket, path)) => {
                self.configure(&mut bucket, schedule);
                bucket.check().map_err(|why| failed(&bucket, path, &why))?;
                (Some((bucket, behind_proxy())), path.to_owned())
            }
            None => (None, location.replace(MAIN_SEPARATOR, "/")),
        };
        Ok(BackupLocation {
            bucket,
            path,
            versions: Mutex::default(),
            lists_versions: AtomicBool::new(true),
        })
    }

    pub(super) async fn fetch(&self, url: &str) -> Result<File, Failure> {
        let location = self.locate(url, &Json::Null)?;
        let path = &location.path;
        if path.is_empty() || url.ends_with('/') {
            return Err(no_snapshot(url));
        }
        let mut file = tempfile::tempfile().map_err(not_stored)?;
        if let Err(failure) = location.copy(path, &mut file).await {
            let listing = Listing { prefix: path, is_shallow: true, ..Listing::default() };
            let listed = location.list_with_deleted(listing).await.unwrap_or_default();
            if listed.iter().any(|object| object.name.strip_suffix('/') == Some(path)) {
                return Err(no_snapshot(url));
            } else if !location.is_hidden(path) {
                return Err(failure);
            }
            location.warn_of_hidden([path.clone()]);
            location.copy(path, &mut file).await?;
        }
        file.rewind().map_err(not_stored)?;
        Ok(file)
    }
}

/// The bucket and the path in it; `None` for a path that is no URL. An error does not repeat the text, which may have a token.
pub(super) fn bucket_at(location: &str) -> Result<Option<(Bucket, &str)>, Failure> {
    let text = match Bucket::at(location) {
        None if location.contains("://") => "the location has an unknown scheme",
        Some((bucket, _)) if bucket.name.is_empty() => "the location names no bucket or container",
        Some(_) if location.starts_with("az:") && location.contains('?') => {
            "the location has a query, but SAS tokens are not supported"
        }
        found => return Ok(found),
    };
    Err(Failure::local(text).with_hint(
        "Use s3://BUCKET/FOLDER, az://ACCOUNT/CONTAINER/FOLDER or gs://BUCKET/FOLDER, and --endpoint for the address of a server.",
    ))
}

pub(super) fn no_snapshot(folder: &str) -> Failure {
    Failure::local(format!("{} names no snapshot", one_line(folder)))
        .with_hint("For a continuous backup, add --at latest or --at TIME. `holdfast operator snapshot list` shows what a folder has.")
}

/// Temporary files have no name, so that nothing is left behind.
pub(super) fn not_stored(error: io::Error) -> Failure {
    Failure::caused_by("cannot store the snapshot in a temporary file", &error)
        .with_hint("Set TMPDIR to a directory with enough space.")
}

/// A noncurrent version of a file.
struct EarlierVersion {
    id: String,
    /// Whether it is read in place of the current one, which is deleted or damaged.
    is_read: bool,
}

/// A path in a bucket, or on this machine.
pub(super) struct BackupLocation {
    bucket: Option<(Bucket, Asker)>,
    pub(super) path: String,
    /// What the listings have found, by path.
    versions: Mutex<BTreeMap<String, EarlierVersion>>,
    lists_versions: AtomicBool,
}

impl BackupLocation {
    pub(super) fn url(&self, path: &str) -> String {
        let bucket = self.bucket.as_ref();
        bucket.map_or_else(|| path.to_owned(), |(bucket, _)| bucket.location(path))
    }

    pub(super) const fn is_local(&self) -> bool {
        self.bucket.is_none()
    }

    fn versions(&self) -> MutexGuard<'_, BTreeMap<String, EarlierVersion>> {
        self.versions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// In a directory, every listing is shallow.
    pub(super) async fn list(&self, listing: Listing<'_>) -> Result<Vec<Object>, Failure> {
        let Some((bucket, asker)) = &self.bucket else {
            return list_directory(listing);
        };
        let listed = list_bucket(bucket, asker, listing).await;
        listed.map_err(|why| failed(bucket, listing.prefix, &why))
    }

    /// Also the files that only a noncurrent version is left of. Reads then get that version.
    pub(super) async fn list_with_deleted(
        &self,
        listing: Listing<'_>,
    ) -> Result<Vec<Object>, Failure> {
        let mut all = self.list(listing).await?;
        let Some((bucket, asker)) =
            self.bucket.as_ref().filter(|_| self.lists_versions.load(Relaxed))
        else {
            return Ok(all);
        };
        // A sample of versions would go on until it finds one.
        let end = all.last().filter(|_| listing.is_sample).map(|last| format!("{}\0", last.name));
        let of_versions =
            Listing { is_of_versions: true, before: end.as_deref().or(listing.before), ..listing };
        let earlier = match list_bucket(bucket, asker, of_versions).await {
            Err(why) if matches!(why.status(), Some(400..=404)) => {
                if self.lists_versions.swap(false, Relaxed) {
                    print_stderr(&one_line(&format!(
                        "warning: if the bucket has versioning, deleted files may go unnoticed, because its versions cannot be listed (S3 needs s3:ListBucketVersions): {why}"
                    )));
                }
                return Ok(all);
            }
            earlier => earlier.map_err(|why| failed(bucket, listing.prefix, &why))?,
        };
        let live = all.len();
        for object in earlier {
            let is_read =
                all[..live].binary_search_by(|known| known.name.cmp(&object.name)).is_err();
            if let Some(id) = object.version.clone() {
                self.versions()
                    .entry(object.name.clone())
                    .or_insert(EarlierVersion { id, is_read });
            }
            all.extend(is_read.then_some(object));
        }
        all.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(all)
    }

    /// Whether reads get a noncurrent version of a file.
    pub(super) fn is_hidden(&self, path: &str) -> bool {
        self.versions().get(path).is_some_and(|version| version.is_read)
    }

    pub(super) fn has_earlier(&self, path: &str) -> bool {
        self.versions().contains_key(path)
    }

    /// Makes reads get the noncurrent version of a damaged file. Returns whether that changes anything.
    pub(super) fn fall_back(&self, path: &str) -> bool {
        let mut versions = self.versions();
        versions.get_mut(path).is_some_and(|version| !std::mem::replace(&mut version.is_read, true))
    }

    /// Says which of the files that are needed were deleted or overwritten.
    pub(super) fn warn_of_hidden(&self, needed: impl IntoIterator<Item = String>) {
        let hidden = Vec::from_iter(needed.into_iter().filter(|path| self.is_hidden(path)));
        if let Some(first) = hidden.first() {
            print_stderr(&one_line(&format!(
                "warning: needed files were deleted or overwritten, so their versions below the delete marker or the newer content are read: {} ({})",
                hidden.len(),
                self.url(first),
            )));
        }
    }

    /// Up to [`PART_BYTES`] of a file, which is more than any segment has.
    pub(super) async fn read(&self, path: &str, from: u64) -> Result<Vec<u8>, Failure> {
        if let Some((bucket, asker)) = &self.bucket {
            let version = self
                .versions()
                .get(path)
                .filter(|version| version.is_read)
                .map(|version| version.id.clone());
            let part = bucket.read(path, version.as_deref(), from, PART_BYTES);
            let part = asker.clone().scope(Box::pin(part)).await;
            return part.map_err(|why| failed(bucket, path, &why));
        }
        let mut part = Vec::new();
        File::open(path)
            .and_then(|file| {
                ReadAt { file: &file, offset: from }.take(PART_BYTES as u64).read_to_end(&mut part)
            })
            .map_err(cannot("read", Path::new(path)))?;
        Ok(part)
    }

    pub(super) async fn copy(&self, path: &str, to: &mut File) -> Result<(), Failure> {
        let (mut progress, mut length) = (Progress::new("received", None), 0);
        loop {
            let part = self.read(path, length).await?;
            to.write_all(&part).map_err(not_stored)?;
            length += part.len() as u64;
            progress.show(length);
            if part.len() != PART_BYTES {
                progress.end();
                return Ok(());
            }
        }
    }
}

async fn list_bucket(
    bucket: &Bucket,
    asker: &Asker,
    listing: Listing<'_>,
) -> Result<Vec<Object>, BucketError> {
    let mut progress = Counted::new("objects listed", None);
    let listed = bucket.list(listing, |count| progress.set(count));
    asker.clone().scope(Box::pin(listed)).await
}

fn list_directory(listing: Listing<'_>) -> Result<Vec<Object>, Failure> {
    const SAMPLE: usize = 16;
    let folder = listing.prefix.trim_end_matches(|c| c != '/');
    let directory = Path::new(if folder.is_empty() { "." } else { folder });
    let (failed, mut names) = (cannot("list", directory), std::collections::BTreeSet::new());
    for entry in directory.read_dir().map_err(failed)? {
        let name = format!("{folder}{}", entry.map_err(failed)?.file_name().to_string_lossy());
        // Only root can read that folder.
        if name.starts_with(listing.prefix) && listing.has(&name) && !name.ends_with("/lost+found")
        {
            names.insert(name);
        }
        if listing.is_sample && names.len() > SAMPLE {
            names.pop_last();
        }
    }
    let mut all = Vec::new();
    for name in names {
        let path = Path::new(&name);
        match path.metadata() {
            // The leader renames and deletes files meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {}
            Err(error) => return Err(cannot("read", path)(error)),
            Ok(metadata) if metadata.is_dir() => all.push(Object::folder(name + "/")),
            Ok(metadata) => all.push(Object {
                bytes: metadata.len(),
                modified: metadata.modified().map_err(failed)?.into(),
                version: None,
                name,
            }),
        }
    }
    Ok(all)
}

fn failed(bucket: &Bucket, path: &str, why: &BucketError) -> Failure {
    let (status, code, message) = match why {
        BucketError::Refused { status, code, message, .. } => {
            (*status, code.as_str(), message.as_str())
        }
        BucketError::Credentials(_) => (401, "", ""),
        _ => (0, "", ""),
    };
    let hint = match (&bucket.service, status, code) {
        (.., "RequestTimeTooSkewed") => "Correct this machine's clock.",
        (.., "ExpiredToken" | "TokenRefreshRequired" | "InvalidToken") => {
            "Renew this machine's credentials."
        }
        (.., "InvalidObjectState" | "BlobArchived") => {
            "The file is in an archive storage class. Restore it in the store first."
        }
        (.., "NoSuchBucket" | "ContainerNotFound") => {
            "Check the name of the bucket, and --endpoint."
        }
        (StorageService::S3(_), ..)
            if status == 301
                || code == "AuthorizationHeaderMalformed"
                || code.contains("Location")
                || message.contains("region") =>
        {
            "Check the bucket's region, and pass it with --region."
        }
        (StorageService::S3(_), ..) if code.contains("Domain") || message.contains("virtual") => {
            "Pass --virtual-hosted."
        }
        (StorageService::S3(_), 401 | 403, _) => {
            "Check this machine's AWS credentials: they need s3:ListBucket and s3:GetObject, and s3:GetObjectVersion for deleted files."
        }
        (StorageService::Azure(_), 401 | 403, _) => {
            "Set AZURE_STORAGE_KEY, or give this machine's Azure identity the role Storage Blob Data Reader. Check its clock too."
        }
        (StorageService::Google(_), 401 | 403, _) => {
            "Check this machine's Google credentials (GOOGLE_APPLICATION_CREDENTIALS): they need the role Storage Object Viewer."
        }
        _ => "",
    };
    let url = one_line(&bucket.location(path));
    Failure::caused_by(&format!("cannot read {url}"), why).with_hint(hint)
}
