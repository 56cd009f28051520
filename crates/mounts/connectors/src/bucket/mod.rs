//! Files in Amazon S3 and stores with its API, in Azure Blob Storage, and in Google Cloud Storage.
//!
//! A file is sent in parts and does not exist before all of them have arrived. It is read in ranges. So both ways use memory
//! for one part only.
//!
//! `object_store` makes the requests that write and read files, and computes all signatures. Listings, versions and locks are
//! ours: the library takes any XML for an empty listing, and knows neither of the others. `transport.rs` sends all requests.

mod address;
mod listing;
#[cfg(test)]
mod tests;
mod transport;

pub use address::{AzureAccount, AzureLogin, Bucket, S3Account, StorageService};
pub use listing::{Listing, Object};

use crate::http;
use ::http::Method;
use object_store::multipart::PartId;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStoreExt as _};
use std::time::SystemTime;
use time::OffsetDateTime;
use time::format_description::well_known::{Rfc2822, Rfc3339};
use transport::Transport;

/// Size of all parts but the last. With 10 000 parts, the most that S3 accepts, a file has up to 156 GiB.
pub const PART_BYTES: usize = 16 * 1024 * 1024;

/// Why a request to a bucket failed. The text contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    /// A name, an address or a key is not valid.
    #[error("{0}")]
    Settings(&'static str),
    /// There is no key, and the identity of the process is not available.
    #[error("{0}")]
    Credentials(String),
    /// No answer.
    #[error(transparent)]
    Http(#[from] http::Error),
    /// The store refused.
    #[error("the store refused to {action} ({code}): {message}")]
    Refused {
        /// What the request does.
        action: &'static str,
        /// The HTTP status.
        status: u16,
        /// The store's name of the error.
        code: String,
        /// The first line of the explanation.
        message: String,
    },
    /// The status is one of success, but the answer is not the expected one.
    #[error("the store answered the request to {action} with unexpected data: {why}")]
    Unexpected {
        /// What the request does.
        action: &'static str,
        /// What is wrong.
        why: String,
    },
    /// Something is larger than a limit.
    #[error("{0}")]
    Limit(&'static str),
}

impl BucketError {
    /// The HTTP status of a refusal.
    #[must_use]
    pub const fn status(&self) -> Option<u16> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Whether the file is missing. The same status also stands for a missing bucket.
    #[must_use]
    pub fn is_missing_file(&self) -> bool {
        matches!(self, Self::Refused { status: 404, code, .. } if code != "NoSuchBucket" && code != "ContainerNotFound")
    }
}

/// How a file is protected from deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lock {
    /// Until somebody removes the legal hold.
    LegalHold,
    /// Until this time, as the store spells it.
    Until(String),
}

/// A file that is being sent.
pub struct Upload<'a> {
    bucket: &'a Bucket,
    name: &'a str,
    id: String,
    parts: Vec<PartId>,
}

impl Bucket {
    /// Begins a file.
    pub async fn create<'a>(&'a self, name: &'a str) -> Result<Upload<'a>, BucketError> {
        let transport = Transport::new(self, "begin an upload");
        let (store, path) = transport.store(name)?;
        let id = store.create_multipart(&path).await;
        Ok(Upload {
            bucket: self,
            name,
            id: id.map_err(|why| transport.cause(&why))?,
            parts: Vec::new(),
        })
    }

    /// Writes a small file with one request, which is not repeated.
    pub async fn put(&self, name: &str, body: Vec<u8>) -> Result<(), BucketError> {
        let transport = Transport::new(self, "write a file").once();
        let (store, path) = transport.store(name)?;
        store.put(&path, body.into()).await.map(drop).map_err(|why| transport.cause(&why))
    }

    /// Reads a part of a file, or of one of its versions. It is empty after the end.
    pub async fn read(
        &self,
        name: &str,
        version: Option<&str>,
        from: u64,
        length: usize,
    ) -> Result<Vec<u8>, BucketError> {
        let transport = Transport::new(self, "read a file");
        let (store, path) = transport.store(name)?;
        let options = GetOptions {
            range: Some((from..from.saturating_add(length as u64)).into()),
            version: version.map(str::to_owned),
            ..GetOptions::default()
        };
        let read = async { store.get_opts(&path, options).await?.bytes().await };
        match read.await.map_err(|why| transport.cause(&why)) {
            Ok(bytes) => Ok(bytes.into()),
            Err(error) if error.status() == Some(416) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// The size of a file in bytes.
    pub async fn size(&self, name: &str) -> Result<u64, BucketError> {
        let transport = Transport::new(self, "examine a file");
        let (store, path) = transport.store(name)?;
        let found = store.head(&path).await;
        Ok(found.map_err(|why| transport.cause(&why))?.size)
    }

    /// How a file is protected now. S3 tells only callers with the permissions `s3:GetObjectRetention` and
    /// `s3:GetObjectLegalHold`.
    pub async fn lock(&self, name: &str) -> Result<Option<Lock>, BucketError> {
        let transport = Transport::new(self, "examine a file");
        let answer = match transport.ask(Method::HEAD, &self.file_url(name)?).await {
            Err(error) if error.is_missing_file() => return Ok(None),
            answer => answer?,
        };
        let header = |name: &&str| answer.headers.get(*name)?.to_str().ok();
        let holds = ["x-amz-object-lock-legal-hold", "x-ms-legal-hold"];
        if (holds.iter().filter_map(header)).any(|hold| matches!(hold, "ON" | "true")) {
            return Ok(Some(Lock::LegalHold));
        }
        let ends = [
            "x-amz-object-lock-retain-until-date",
            "x-goog-object-lock-retain-until-date",
            "x-ms-immutability-policy-until-date",
        ];
        let Some(until) = ends.iter().find_map(header) else {
            return Ok(None);
        };
        let time = parse_time(until).ok_or_else(|| transport.unexpected("the end of a lock"))?;
        let is_locked = time > OffsetDateTime::from(SystemTime::now());
        Ok(is_locked.then(|| Lock::Until(until.to_owned())))
    }

    /// Deletes a file. Succeeds if there is none. A bucket with versioning only hides the file, even if it is locked.
    pub async fn delete(&self, name: &str) -> Result<(), BucketError> {
        // For Azure, the library has only batches, whose inner requests the transport cannot sign.
        let (transport, url) = (Transport::new(self, "delete a file"), self.file_url(name)?);
        match transport.ask(Method::DELETE, &url).await {
            Err(error) if !error.is_missing_file() => Err(error),
            _ => Ok(()),
        }
    }
}

impl Upload<'_> {
    /// Sends the next part. All but the last must have [`PART_BYTES`].
    pub async fn add(&mut self, part: Vec<u8>) -> Result<(), BucketError> {
        let transport = Transport::new(self.bucket, "upload a part");
        let (store, path) = transport.store(self.name)?;
        let sent = store.put_part(&path, &self.id, self.parts.len(), part.into());
        let part = sent.await.map_err(|why| transport.cause(&why))?;
        self.parts.push(part);
        Ok(())
    }

    /// Makes the file of all parts. The caller must read it back, because a repeated request cannot tell whether the first
    /// has succeeded.
    pub async fn finish(&self) -> Result<(), BucketError> {
        let transport = Transport::new(self.bucket, "complete an upload").slow();
        let (store, path) = transport.store(self.name)?;
        let completed = store.complete_multipart(&path, &self.id, self.parts.clone());
        match completed.await.map_err(|why| transport.cause(&why)) {
            Err(BucketError::Refused { code, .. }) if code == "NoSuchUpload" => Ok(()),
            completed => completed.map(drop),
        }
    }

    /// Deletes the parts. Azure has no request for that, and deletes them after a week.
    pub async fn cancel(self) -> Result<(), BucketError> {
        let transport = Transport::new(self.bucket, "abort an upload");
        let (store, path) = transport.store(self.name)?;
        store.abort_multipart(&path, &self.id).await.map_err(|why| transport.cause(&why))
    }
}

fn parse_time(text: &str) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(text, &Rfc3339).or_else(|_| OffsetDateTime::parse(text, &Rfc2822)).ok()
}

fn path_of(name: &str) -> Result<Path, BucketError> {
    let path = Path::parse(name).ok().filter(|path| path.as_ref() == name);
    path.ok_or(BucketError::Settings(
        "a name must have no control characters, and no part of it may be empty, `.` or `..`",
    ))
}
