//! Plaintext names of records.

use holdfast_types::{Class, NamespaceId};

/// Size of the length before a component.
pub(crate) const LENGTH_BYTES: usize = size_of::<usize>();
/// Room for the components of a usual name.
const USUAL_BYTES: usize = 128;

/// The plaintext name of a record: namespace, class and components.
///
/// Components may contain any text, including slashes, because each is encrypted separately.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name {
    pub(crate) namespace: NamespaceId,
    pub(crate) class: Class,
    pub(crate) order: u64,
    /// Each component after its length. A request builds about a dozen names, so each takes one allocation.
    pub(crate) components: Vec<u8>,
    pub(crate) recurs: bool,
}

impl Name {
    /// A name without components. Add them with [`Name::with`].
    #[must_use]
    pub const fn new(namespace: NamespaceId, class: Class) -> Self {
        Self { namespace, class, order: 0, components: Vec::new(), recurs: false }
    }

    /// A name in an ordered class. Scans return names with a lower `order` first. The order is stored in plaintext.
    #[must_use]
    pub fn ordered(namespace: NamespaceId, class: Class, order: u64) -> Self {
        debug_assert!(class.is_ordered(), "the class must be ordered");
        Self { namespace, class, order, components: Vec::new(), recurs: false }
    }

    /// Appends a component.
    #[must_use]
    pub fn with(mut self, component: impl AsRef<str>) -> Self {
        let component = component.as_ref().as_bytes();
        self.components.reserve(USUAL_BYTES.saturating_sub(self.components.len()));
        self.components.extend_from_slice(&component.len().to_be_bytes());
        self.components.extend_from_slice(component);
        self
    }

    /// Appends several components.
    #[must_use]
    pub fn with_all<'a>(self, components: impl IntoIterator<Item = &'a str>) -> Self {
        components.into_iter().fold(self, Self::with)
    }

    /// Caches the encryption of a name in a mount that each request of some caller needs. The record is still read every time.
    /// The result does not equal the plain name, so use it only to access the record.
    #[must_use]
    pub const fn recurring(mut self) -> Self {
        self.recurs = true;
        self
    }

    /// The namespace.
    #[must_use]
    pub const fn namespace(&self) -> NamespaceId {
        self.namespace
    }

    /// The components.
    pub fn components(&self) -> impl Iterator<Item = &str> {
        self.component_bytes().map(|bytes| str::from_utf8(bytes).expect("segments are text"))
    }

    pub(crate) fn component_bytes(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.components[..];
        std::iter::from_fn(move || {
            let (length, after) = rest.split_first_chunk()?;
            rest = after;
            rest.split_off(..usize::from_be_bytes(*length))
        })
    }
}

/// An entry of a directory listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Child {
    /// The plaintext of the component.
    pub component: String,
    /// There is a record with this name.
    pub leaf: bool,
    /// There are records below this name.
    pub folder: bool,
}
