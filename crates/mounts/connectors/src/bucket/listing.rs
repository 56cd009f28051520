//! Lists the files of a bucket, or their earlier versions.
//!
//! Invariant: a listing is whole, or an error. Each page must be a complete document that says whether it is the last.

use super::address::encoded;
use super::transport::Transport;
use super::{Bucket, BucketError, StorageService, parse_time};
use crate::http::Response;
use http::Method;
use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;
use serde::Deserialize;
use std::collections::BTreeMap;
use time::OffsetDateTime;

/// Maximum number of pages of 1,000 objects per listing of a bucket. A longer listing fails.
const PAGES_MAX: usize = 20_000;

/// What to list.
#[derive(Clone, Copy, Debug, Default)]
pub struct Listing<'a> {
    /// The start of the names.
    pub prefix: &'a str,
    /// Only names after this one.
    pub after: &'a str,
    /// Only names before this one.
    pub before: Option<&'a str>,
    /// Gives each subfolder as one name that ends in a slash, in place of its files.
    pub is_shallow: bool,
    /// Ends with the first page that has a result.
    pub is_sample: bool,
    /// Gives the oldest noncurrent version of each file, which a deletion or another write has hidden. Backups are written
    /// once, so that is the genuine one. A store without versions has none.
    pub is_of_versions: bool,
}

/// A file or a subfolder in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Its whole name.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// When it was written, as the store says.
    pub modified: OffsetDateTime,
    /// The ID of a noncurrent version.
    pub version: Option<String>,
}

impl Object {
    /// A subfolder, whose name ends in a slash.
    #[must_use]
    pub const fn folder(name: String) -> Self {
        Self { name, bytes: 0, modified: OffsetDateTime::UNIX_EPOCH, version: None }
    }
}

/// The parameters that ask for the next page.
type Continuation = Vec<(&'static str, String)>;

#[derive(Default)]
struct Page {
    /// With versions, the current ones have no ID.
    objects: Vec<Object>,
    /// `None` on the last page.
    next: Option<Continuation>,
}

impl Bucket {
    /// The files in the order of their names. `progress` gets their number after each page.
    ///
    /// # Errors
    /// When the store refuses, or a page is not whole.
    pub async fn list(
        &self,
        listing: Listing<'_>,
        mut progress: impl FnMut(usize),
    ) -> Result<Vec<Object>, BucketError> {
        let transport = Transport::new(self, "list files");
        let (mut all, mut next) = (Vec::new(), Continuation::new());
        for _ in 0..PAGES_MAX {
            let parse = |answer: Response| {
                let page = self.page(&answer.body, listing);
                let page = page.filter(|page| page.next.as_ref() != Some(&next));
                page.ok_or_else(|| transport.unexpected("a page is not whole"))
            };
            let url = self.page_url(listing, &next)?;
            let page = match transport.ask_for(Method::GET, &url, parse).await {
                Err(why) if listing.is_of_versions && next.is_empty() && lacks_versions(&why) => {
                    return Ok(all);
                }
                page => page?,
            };
            let mut is_past = false;
            for mut object in page.objects {
                is_past |= listing.before.is_some_and(|end| object.name.as_str() >= end);
                if listing.selects(&mut object) {
                    all.push(object);
                }
            }
            progress(all.len());
            let is_enough = is_past || listing.is_sample && !all.is_empty();
            let Some(more) = page.next.filter(|_| !is_enough) else {
                all.sort_by(|a, b| (&a.name, a.modified).cmp(&(&b.name, b.modified)));
                all.dedup_by(|a, b| a.name == b.name);
                return Ok(all);
            };
            next = more;
        }
        Err(BucketError::Limit(
            "more than 20,000 pages of objects have this prefix; use a prefix of its own",
        ))
    }

    fn page_url(&self, listing: Listing<'_>, next: &Continuation) -> Result<String, BucketError> {
        let (mut url, mut query) = (self.url()?, Vec::new());
        let start = match (&self.service, listing.is_of_versions) {
            (StorageService::S3(_), false) => {
                query.push(("list-type", "2"));
                "start-after"
            }
            (StorageService::S3(_), true) => {
                query.push(("versions", ""));
                "key-marker"
            }
            (StorageService::Azure(_), versions) => {
                query.extend([("restype", "container"), ("comp", "list"), ("maxresults", "1000")]);
                query.extend(versions.then_some(("include", "versions")));
                "startFrom"
            }
            (StorageService::Google(_), versions) => {
                url = format!("{}/storage/v1/b/{}/o", self.service_url()?, self.name);
                query.extend(versions.then_some(("versions", "true")));
                "startOffset"
            }
        };
        query.extend(listing.is_shallow.then_some(("delimiter", "/")));
        query.extend((!listing.prefix.is_empty()).then_some(("prefix", listing.prefix)));
        // Google's token is valid only with the parameters of the first page.
        if !listing.after.is_empty() && (next.is_empty() || start == "startOffset") {
            query.push((start, listing.after));
        }
        query.extend(next.iter().map(|(name, value)| (*name, value.as_str())));
        let pairs = query.iter().map(|(name, value)| format!("{name}={}", encoded(value)));
        Ok(format!("{url}?{}", Vec::from_iter(pairs).join("&")))
    }

    fn page(&self, body: &[u8], listing: Listing<'_>) -> Option<Page> {
        match self.service {
            StorageService::S3(_) => s3_page(&XmlPage::parse(body)?, listing.is_of_versions),
            StorageService::Azure(_) => azure_page(&XmlPage::parse(body)?),
            StorageService::Google(_) => google_page(body),
        }
    }
}

impl Listing<'_> {
    /// Whether a name is within its bounds.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        name > self.after && self.before.is_none_or(|end| name < end)
    }

    /// Applies what a store may have ignored.
    fn selects(&self, object: &mut Object) -> bool {
        let Some(rest) = object.name.strip_prefix(self.prefix) else {
            return false;
        };
        if let Some(slash) = rest.find('/').filter(|_| self.is_shallow) {
            *object = Object::folder(object.name[..=self.prefix.len() + slash].to_owned());
        } else if self.is_of_versions && object.version.is_none() || object.name.ends_with('/') {
            return false;
        }
        self.has(&object.name)
    }
}

/// Whether a store does not know the request for versions.
fn lacks_versions(error: &BucketError) -> bool {
    matches!(error, BucketError::Refused { status, code, .. } if matches!(status, 405 | 501)
        || matches!(code.as_str(), "NotImplemented" | "InvalidQueryParameterValue" | "UnsupportedQueryParameter")
        || code.starts_with("FeatureNot"))
}

fn s3_page(page: &XmlPage, is_of_versions: bool) -> Option<Page> {
    let (items, token, parameter) = match (page.root.as_str(), is_of_versions) {
        ("ListBucketResult", false) => ("Contents", "NextContinuationToken", "continuation-token"),
        ("ListVersionsResult", true) => ("Version", "NextKeyMarker", "key-marker"),
        // The store has ignored the parameter.
        ("ListBucketResult", true) => return Some(Page::default()),
        _ => return None,
    };
    let mut objects = Vec::new();
    for (kind, item) in &page.items {
        if kind == items {
            let is_current = !is_of_versions || item.get("IsLatest")? == "true";
            objects.push(Object {
                name: item.get("Key")?.clone(),
                bytes: item.get("Size")?.trim().parse().ok()?,
                modified: parse_time(item.get("LastModified")?.trim())?,
                version: item.get("VersionId").filter(|_| !is_current).cloned(),
            });
        } else if kind == "CommonPrefixes" {
            objects.extend(item.get("Prefix").cloned().map(Object::folder));
        }
    }
    let filled = |name: &str| page.fields.get(name).filter(|text| !text.is_empty()).cloned();
    let next = match (page.fields.get("IsTruncated")?.trim(), filled(token)) {
        ("false", _) => None,
        ("true", Some(token)) => {
            let version = filled("NextVersionIdMarker").map(|id| ("version-id-marker", id));
            Some([(parameter, token)].into_iter().chain(version).collect())
        }
        _ => return None,
    };
    Some(Page { objects, next })
}

fn azure_page(page: &XmlPage) -> Option<Page> {
    let marker = page.fields.get("NextMarker")?.trim();
    if page.root != "EnumerationResults" || !page.fields.contains_key("Blobs") {
        return None;
    }
    let mut objects = Vec::new();
    for (kind, item) in &page.items {
        let (name, is) = (item.get("Name")?.clone(), |field: &str, value: &str| {
            item.get(field).is_some_and(|text| text == value)
        });
        if kind == "BlobPrefix" {
            objects.push(Object::folder(name));
        } else if !is("ResourceType", "directory") {
            let version = item.get("VersionId").filter(|_| !is("IsCurrentVersion", "true"));
            objects.push(Object {
                name,
                bytes: item.get("Content-Length")?.parse().ok()?,
                modified: parse_time(item.get("Last-Modified")?)?,
                version: version.cloned(),
            });
        }
    }
    let next = (!marker.is_empty()).then(|| vec![("marker", marker.to_owned())]);
    Some(Page { objects, next })
}

fn google_page(body: &[u8]) -> Option<Page> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Objects {
        kind: String,
        next_page_token: Option<String>,
        prefixes: Option<Vec<String>>,
        items: Option<Vec<Item>>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Item {
        name: String,
        size: String,
        time_created: String,
        generation: String,
        time_deleted: Option<String>,
    }
    let page = serde_json::from_slice::<Objects>(body).ok();
    let page = page.filter(|page| page.kind == "storage#objects")?;
    let mut objects = Vec::from_iter(page.prefixes.into_iter().flatten().map(Object::folder));
    for item in page.items.into_iter().flatten() {
        objects.push(Object {
            name: item.name,
            bytes: item.size.parse().ok()?,
            modified: parse_time(&item.time_created)?,
            version: item.time_deleted.map(|_| item.generation),
        });
    }
    let token = page.next_page_token.filter(|token| !token.is_empty());
    let next = token.map(|token| vec![("pageToken", token)]);
    Some(Page { objects, next })
}

type Texts = BTreeMap<String, String>;

/// A page of S3 or Azure, as the texts of its elements by their names.
#[derive(Default)]
struct XmlPage {
    root: String,
    /// Those outside the items.
    fields: Texts,
    items: Vec<(String, Texts)>,
}

impl XmlPage {
    const ITEMS: [&str; 6] =
        ["Contents", "Version", "DeleteMarker", "CommonPrefixes", "Blob", "BlobPrefix"];

    /// `None` unless the document is well-formed up to the end of its root.
    fn parse(body: &[u8]) -> Option<Self> {
        let mut reader = Reader::from_str(str::from_utf8(body).ok()?);
        reader.config_mut().expand_empty_elements = true;
        let (mut page, mut depth, mut text) = (Self::default(), 0_usize, String::new());
        let mut item: Option<(usize, Texts)> = None;
        loop {
            match reader.read_event().ok()? {
                Event::Start(tag) => {
                    if item.is_none() && Self::ITEMS.contains(&tag.local_name().as_ref()) {
                        item = Some((depth, Texts::new()));
                    }
                    depth += 1;
                    text.clear();
                }
                Event::End(tag) => {
                    let name = tag.local_name().as_ref().to_owned();
                    depth = depth.checked_sub(1)?;
                    if depth == 0 {
                        return Some(Self { root: name, ..page });
                    } else if let Some((_, texts)) = item.take_if(|(at, _)| *at == depth) {
                        page.items.push((name, texts));
                    } else {
                        let texts = item.as_mut().map_or(&mut page.fields, |(_, texts)| texts);
                        texts.entry(name).or_insert(std::mem::take(&mut text));
                    }
                }
                Event::Text(part) => text.push_str(&part),
                Event::CData(part) => text.push_str(&part),
                Event::GeneralRef(entity) => {
                    let reference = format!("&{};", &*entity);
                    text.push_str(unescape(&reference).as_deref().unwrap_or(&reference));
                }
                Event::Eof => return None,
                _ => {}
            }
        }
    }
}
