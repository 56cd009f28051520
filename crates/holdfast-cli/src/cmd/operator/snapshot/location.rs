//! Reads backups in S3 or a directory. The CLI does this itself, with the operator's credentials: after a disaster there is no
//! schedule that knows the bucket, and a node without tokens must not connect where a client tells it to.

use super::Progress;
use crate::cmd::behind_proxy;
use crate::cmd::migrate::progress::Progress as Counted;
use crate::failure::{Failure, cannot};
use crate::output::one_line;
use clap::Args;
use holdfast_connectors::aws::Error;
use holdfast_connectors::aws::s3::{Bucket, Object, PART_BYTES};
use holdfast_os::ReadAt;
use holdfast_types::{Date, rfc3339};
use serde_json::Value as Json;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::{MAIN_SEPARATOR, Path};
use std::time::UNIX_EPOCH;

pub(super) const SCHEME: &str = "s3://";

#[derive(Args)]
pub(crate) struct Storage {
    /// Region of the S3 bucket. Defaults to AWS_REGION, or to us-east-1.
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    /// Endpoint of an S3-compatible object store other than AWS. Defaults to AWS_ENDPOINT_URL.
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
}

/// The first of these variables that is set; empty if none is.
fn variable(names: &[&str]) -> String {
    let mut values = names.iter().filter_map(|name| std::env::var(name).ok());
    values.find(|value| !value.is_empty()).unwrap_or_default()
}

impl Storage {
    /// The bucket, and the name or prefix in it. The flags take precedence over the settings of `schedule`, and those over the
    /// environment.
    fn open<'a>(&self, url: &'a str, schedule: &Json) -> Result<(Bucket, &'a str), Failure> {
        let rest = url.strip_prefix(SCHEME);
        let rest = rest.ok_or_else(|| Failure::local("the location must be s3://BUCKET/PREFIX"))?;
        let (name, path) = rest.split_once('/').unwrap_or((rest, ""));
        let setting = |flag: Option<&str>, field: &str, variables: &[&str]| {
            let given = flag.or_else(|| schedule[field].as_str());
            given.map_or_else(|| variable(variables), str::to_owned)
        };
        // Without a key, the identity of this process signs the requests.
        let bucket = Bucket {
            name: name.to_owned(),
            region: setting(
                self.region.as_deref(),
                "aws_s3_region",
                &["AWS_REGION", "AWS_DEFAULT_REGION"],
            ),
            endpoint: setting(
                self.endpoint.as_deref(),
                "aws_s3_endpoint",
                &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
            ),
            path_style: schedule["aws_s3_force_path_style"] == true,
            ..Bucket::default()
        };
        bucket.check().map_err(|why| failed(url, &why))?;
        Ok((bucket, path))
    }

    /// A location in S3, or else a local directory.
    pub(super) fn locate(
        &self,
        location: &str,
        schedule: &Json,
    ) -> Result<BackupLocation, Failure> {
        let (bucket, prefix) = match location.starts_with(SCHEME) {
            true => self
                .open(location, schedule)
                .map(|(bucket, prefix)| (Some(bucket), prefix))?,
            false => (None, location),
        };
        Ok(BackupLocation {
            bucket,
            prefix: prefix.to_owned(),
        })
    }

    pub(super) async fn fetch(&self, url: &str) -> Result<File, Failure> {
        let location = self.locate(url, &Json::Null)?;
        if location.prefix.is_empty() || url.ends_with('/') {
            return Err(no_snapshot(url));
        }
        let mut file = tempfile::tempfile().map_err(not_stored)?;
        location.copy(&location.prefix, &mut file).await?;
        file.rewind().map_err(not_stored)?;
        Ok(file)
    }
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

/// A prefix in a bucket, or a directory.
pub(super) struct BackupLocation {
    bucket: Option<Bucket>,
    prefix: String,
}

impl BackupLocation {
    pub(super) fn url(&self, path: &str) -> String {
        self.bucket.as_ref().map_or_else(
            || path.to_owned(),
            |bucket| format!("{SCHEME}{}/{path}", bucket.name),
        )
    }

    /// All files, also in subfolders.
    pub(super) async fn list(&self) -> Result<Vec<Object>, Failure> {
        let Some(bucket) = &self.bucket else {
            let mut files = Vec::new();
            list_directory(Path::new(&self.prefix), &mut files)?;
            return Ok(files);
        };
        let mut progress = Counted::new("objects listed", None);
        let listed = bucket.list_after(&self.prefix, "", |all| {
            progress.set(all.len());
            true
        });
        behind_proxy()
            .scope(Box::pin(listed))
            .await
            .map_err(|why| failed(&self.url(&self.prefix), &why))
    }

    /// Up to [`PART_BYTES`] of a file, which is more than any segment has.
    pub(super) async fn read(&self, path: &str, from: u64) -> Result<Vec<u8>, Failure> {
        if let Some(bucket) = &self.bucket {
            let part = behind_proxy()
                .scope(Box::pin(bucket.read(path, from, PART_BYTES)))
                .await;
            return part.map_err(|why| failed(&self.url(path), &why));
        }
        let mut part = Vec::new();
        File::open(path)
            .and_then(|file| {
                ReadAt {
                    file: &file,
                    offset: from,
                }
                .take(PART_BYTES as u64)
                .read_to_end(&mut part)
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

fn list_directory(directory: &Path, files: &mut Vec<Object>) -> Result<(), Failure> {
    let failed = cannot("list", directory);
    for entry in directory.read_dir().map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        match path.metadata() {
            // The leader renames and deletes files meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {}
            Err(error) => return Err(cannot("read", &path)(error)),
            // Only root can read it.
            Ok(_) if path.ends_with("lost+found") => {}
            Ok(metadata) if metadata.is_dir() => list_directory(&path, files)?,
            Ok(metadata) => {
                let age = metadata
                    .modified()
                    .map_err(failed)?
                    .duration_since(UNIX_EPOCH)
                    .unwrap_or_default();
                files.push(Object {
                    name: path.to_string_lossy().replace(MAIN_SEPARATOR, "/"),
                    bytes: metadata.len(),
                    modified: rfc3339(Date::from_unix_s(age.as_secs())),
                });
            }
        }
    }
    Ok(())
}

fn failed(url: &str, why: &Error) -> Failure {
    let hint = match why {
        Error::Refused {
            status: 301 | 400, ..
        } => "Check the bucket's region, and pass it with --region.",
        Error::Refused { status: 403, .. } => {
            "Check this machine's AWS credentials: they need s3:ListBucket and s3:GetObject."
        }
        _ => "",
    };
    Failure::caused_by(&format!("cannot read {}", one_line(url)), why).with_hint(hint)
}
