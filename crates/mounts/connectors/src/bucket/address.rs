//! The settings of a bucket, and the URLs that follow from them.

use super::BucketError;
use crate::aws::{Key, region};
use crate::azure::Cloud;
use crate::google::KeyFile;
use crate::http::is_protected;
use object_store::azure::AzureAccessKey;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use url::{Host, Url};
use zeroize::Zeroizing;

/// Signatures require that everything but the unreserved characters is encoded.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A bucket, or a container of Azure. Has no `Debug`, because it contains a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Bucket {
    /// The name of the bucket or container.
    pub name: String,
    /// The address of the store; empty for that of the cloud.
    pub endpoint: String,
    /// The API, with its own settings.
    pub service: StorageService,
}

/// The API of a store. Has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub enum StorageService {
    /// Amazon S3, or a store with its API.
    S3(S3Account),
    /// Azure Blob Storage.
    Azure(AzureAccount),
    /// Google Cloud Storage, with the JSON file of a service account's key; empty for the identity of the process.
    Google(Zeroizing<String>),
}

/// The settings of S3. Has no `Debug`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct S3Account {
    /// The key with which requests are signed; empty for the identity of the process.
    pub key: Key,
    /// The region; empty for `us-east-1`.
    pub region: String,
    /// Whether the bucket's name is in the path also at AWS.
    pub path_style: bool,
    /// Whether the bucket's name is in the host's name also with an endpoint.
    pub virtual_hosted: bool,
    /// How AWS encrypts the files: `AES256`, `aws:kms`, or as the bucket says if empty.
    pub encryption: String,
    /// The key for `aws:kms`.
    pub kms_key: String,
}

/// A storage account of Azure. Has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct AzureAccount {
    /// Its name.
    pub name: String,
    /// The name of the cloud; empty for that of the endpoint, or else the public one.
    pub environment: String,
    /// How requests are authorized.
    pub login: AzureLogin,
}

/// How requests to a storage account are authorized. Has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub enum AzureLogin {
    /// With a key of the account, in base64.
    Key(Zeroizing<String>),
    /// With the identity of the process.
    Identity {
        /// The application, or one of several managed identities; empty for the default.
        client_id: String,
        /// Ignores the applications that `AZURE_` variables name.
        only_managed: bool,
    },
}

impl S3Account {
    pub(super) fn region(&self) -> &str {
        match self.region.as_str() {
            "" => "us-east-1",
            region => region,
        }
    }
}

impl Bucket {
    /// Whether a location begins with the scheme of a store.
    #[must_use]
    pub fn is_location(text: &str) -> bool {
        let scheme = text.split_once("://").map(|(scheme, _)| scheme);
        matches!(scheme, Some("s3" | "az" | "gs"))
    }

    /// Splits `s3://BUCKET/PATH`, `az://ACCOUNT/CONTAINER/PATH` or `gs://BUCKET/PATH`. The bucket has default settings, and uses
    /// the identity of the process.
    #[must_use]
    pub fn at(location: &str) -> Option<(Self, &str)> {
        fn first(text: &str) -> (&str, &str) {
            text.split_once('/').unwrap_or((text, ""))
        }
        let (service, rest) = match location.split_once("://")? {
            ("s3", rest) => (StorageService::S3(S3Account::default()), rest),
            ("gs", rest) => (StorageService::Google(Zeroizing::default()), rest),
            ("az", rest) => {
                let (name, rest) = first(rest);
                let account = AzureAccount {
                    name: name.to_owned(),
                    environment: String::new(),
                    login: AzureLogin::Identity { client_id: String::new(), only_managed: false },
                };
                (StorageService::Azure(account), rest)
            }
            _ => return None,
        };
        let (name, path) = first(rest);
        let bucket = Self { name: name.to_owned(), endpoint: String::new(), service };
        Some((bucket, path))
    }

    /// The inverse of [`Self::at`].
    #[must_use]
    pub fn location(&self, path: &str) -> String {
        let name = &self.name;
        match &self.service {
            StorageService::S3(_) => format!("s3://{name}/{path}"),
            StorageService::Azure(account) => format!("az://{}/{name}/{path}", account.name),
            StorageService::Google(_) => format!("gs://{name}/{path}"),
        }
    }

    /// Checks the settings without a request.
    pub fn check(&self) -> Result<(), BucketError> {
        match &self.service {
            StorageService::Azure(AzureAccount { login: AzureLogin::Key(key), .. }) => {
                drop(azure_key(key)?)
            }
            StorageService::Google(file) if !file.is_empty() => drop(google_key(file)?),
            _ => {}
        }
        self.url().map(drop)
    }

    /// The URL of the store without the bucket, and without a final slash.
    pub(super) fn service_url(&self) -> Result<String, BucketError> {
        let endpoint = self.parsed_endpoint()?;
        let address = match (&self.service, endpoint) {
            (StorageService::S3(account), endpoint) => {
                let region = account.region();
                // Without an endpoint, it becomes part of the host's name.
                let is_allowed = |byte: u8| match endpoint {
                    Some(_) => is_plain(byte),
                    None => byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-',
                };
                if region.len() > 64 || !region.bytes().all(is_allowed) {
                    let text = "the region must be one such as eu-west-1";
                    return Err(BucketError::Settings(text));
                }
                endpoint
                    .map_or_else(|| format!("https://{}", region::host("s3", region)), String::from)
            }
            (StorageService::Azure(account), endpoint) => {
                let (name, domain) = (&account.name, self.azure_cloud(account)?.blob_domain());
                let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
                if !(3..=24).contains(&name.len()) || !name.bytes().all(is_letter) {
                    let text = "the name of the storage account must have 3 to 24 lower-case letters and digits";
                    return Err(BucketError::Settings(text));
                }
                match endpoint {
                    None => format!("https://{name}.{domain}"),
                    // Emulators have the account in the path.
                    Some(url)
                        if url.path() == "/"
                            && !url.domain().is_some_and(|host| host.contains('.')) =>
                    {
                        format!("{url}{name}")
                    }
                    Some(url) => url.into(),
                }
            }
            (StorageService::Google(_), Some(url)) => url.into(),
            (StorageService::Google(file), None) => match file.as_str() {
                "" => format!("https://storage.{}", holdfast_cloud::google::DOMAIN),
                file => format!("https://storage.{}", google_key(file)?.domain),
            },
        };
        Ok(address.trim_end_matches('/').to_owned())
    }

    /// The URL of the bucket, without a final slash.
    pub fn url(&self) -> Result<String, BucketError> {
        let name = &self.name;
        // Google allows longer names with dots.
        let is_google = matches!(self.service, StorageService::Google(_));
        if !(1..=if is_google { 222 } else { 63 }).contains(&name.len())
            || !name.bytes().all(is_plain)
            || name.bytes().all(|byte| byte == b'.')
        {
            let text = "the name of the bucket or container is not valid";
            return Err(BucketError::Settings(text));
        }
        let service = self.service_url()?;
        let is_in_host = match (&self.service, self.parsed_endpoint()?) {
            // A certificate for all buckets does not cover names with dots.
            (StorageService::S3(account), None) => !account.path_style && !name.contains('.'),
            (StorageService::S3(account), Some(url)) if account.virtual_hosted => {
                if !matches!(url.host(), Some(Host::Domain(_))) {
                    let text =
                        "virtual-hosted URLs need an endpoint with a host name, not an IP address";
                    return Err(BucketError::Settings(text));
                }
                true
            }
            _ => false,
        };
        Ok(match is_in_host {
            true => service.replacen("://", &format!("://{name}."), 1),
            false => format!("{service}/{name}"),
        })
    }

    pub(super) fn file_url(&self, name: &str) -> Result<String, BucketError> {
        // A URL would resolve them, and could leave the bucket.
        if name.split('/').any(|part| matches!(part, "." | "..")) {
            return Err(BucketError::Settings("no part of a name may be `.` or `..`"));
        }
        let parts = Vec::from_iter(name.split('/').map(encoded));
        Ok(format!("{}/{}", self.url()?, parts.join("/")))
    }

    fn parsed_endpoint(&self) -> Result<Option<Url>, BucketError> {
        if self.endpoint.is_empty() {
            return Ok(None);
        }
        let is_bare = |url: &Url| {
            url.query().or_else(|| url.fragment()).or_else(|| url.password()).is_none()
                && url.username().is_empty()
        };
        let url = Url::parse(&self.endpoint).ok();
        match url.filter(|url| is_protected(url.as_str()) && is_bare(url)) {
            None => Err(BucketError::Settings(
                "the endpoint must be a URL such as https://storage.example.com, without a query or a password; http:// is allowed only on a loopback address",
            )),
            url => Ok(url),
        }
    }

    pub(super) fn azure_cloud(&self, account: &AzureAccount) -> Result<Cloud, BucketError> {
        match account.environment.as_str() {
            "" => Ok(Cloud::of_blobs(&self.endpoint)),
            name => Cloud::named(name).ok_or(BucketError::Settings(
                "the environment must be AzurePublicCloud, AzureUSGovernmentCloud or AzureChinaCloud",
            )),
        }
    }
}

pub(super) fn azure_key(key: &str) -> Result<AzureAccessKey, BucketError> {
    // The decoder's error is discarded, because it quotes the key.
    let key = AzureAccessKey::try_new(key).ok().filter(|_| !key.is_empty());
    key.ok_or(BucketError::Settings("the key of the storage account must be in base64"))
}

pub(super) fn google_key(file: &str) -> Result<KeyFile, BucketError> {
    KeyFile::parse(file).map_err(BucketError::Settings)
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b".-_".contains(&byte)
}

pub(super) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}
