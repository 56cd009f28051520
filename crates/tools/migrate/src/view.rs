//! A directory of Vault's storage. It notes what a conversion has read, so that the report can name the rest.

use crate::Error;
use crate::record::Record;
use zeroize::Zeroizing;

/// Vault's storage, decrypted.
pub(crate) trait Storage {
    /// The plaintext, decompressed. Marks the key.
    fn get(&self, key: &str) -> Result<Option<Zeroizing<Vec<u8>>>, Error>;

    /// Like [`Self::get`], but not decompressed.
    fn verbatim(&self, key: &str) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
        self.get(key)
    }

    /// All keys that begin with a prefix, in order.
    fn keys<'a>(&'a self, prefix: &str) -> Box<dyn Iterator<Item = &'a str> + 'a>;

    /// Notes that a conversion has dealt with a key.
    fn mark(&self, key: &str);
}

/// The keys below a prefix, such as those of one mount. All keys are relative to it.
#[derive(Clone)]
pub(crate) struct View<'a> {
    storage: &'a dyn Storage,
    prefix: String,
}

impl<'a> View<'a> {
    pub(crate) fn new(storage: &'a dyn Storage, prefix: &str) -> Self {
        Self { storage, prefix: prefix.to_owned() }
    }

    pub(crate) fn below(&self, prefix: &str) -> Self {
        Self::new(self.storage, &format!("{}{prefix}", self.prefix))
    }

    /// The last directory of the prefix, such as the UUID of a mount.
    pub(crate) fn last_component(&self) -> &str {
        self.prefix.rsplit('/').nth(1).unwrap_or_default()
    }

    pub(crate) fn bytes(&self, key: &str) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
        self.storage.get(&format!("{}{key}", self.prefix))
    }

    pub(crate) fn verbatim(&self, key: &str) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
        self.storage.verbatim(&format!("{}{key}", self.prefix))
    }

    /// A value that is a JSON object.
    pub(crate) fn record(&self, key: &str) -> Result<Option<Record>, Error> {
        let bytes = self.bytes(key)?;
        bytes.map(|bytes| Record::parse(&bytes)).transpose()
    }

    /// What follows a prefix in all keys that begin with it, at any depth, in order.
    pub(crate) fn names(&self, prefix: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let prefix = format!("{}{prefix}", self.prefix);
        self.storage.keys(&prefix).filter_map(move |key| key.strip_prefix(prefix.as_str()))
    }

    /// Marks all keys that begin with a prefix. Only for what users do not miss, such as indexes and caches.
    pub(crate) fn ignore(&self, prefix: &str) {
        for key in self.storage.keys(&format!("{}{prefix}", self.prefix)) {
            self.storage.mark(key);
        }
    }
}
