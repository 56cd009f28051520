//! The values of templates, with the types that they have in Go.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

/// Maximum nesting depth of a list or map that a template prints, compares or encodes.
const VALUE_DEPTH_MAX: usize = 128;

/// A Go string: any bytes.
pub type Text = Rc<[u8]>;

/// A value. It has no `Debug`, because it may be secret.
#[derive(Clone)]
pub enum Value {
    /// No value at all. It prints as `<no value>`, and so do its fields.
    Missing,
    /// A nil interface, such as JSON's `null` or an absent key of a map. It has no fields.
    Nil,
    /// `bool`.
    Bool(bool),
    /// `int`.
    Int(i64),
    /// `int64`, which Go does not accept in place of an `int`.
    Int64(i64),
    /// `uint64`.
    Uint(u64),
    /// `uint8`, an element of a string.
    Byte(u8),
    /// `float64`.
    Float(f64),
    /// `string`.
    Text(Text),
    /// `json.Number`, the numbers in a secret. It prints and compares as a string.
    Number(Text),
    /// A slice.
    List(List),
    /// A map with string keys.
    Map(Map),
    /// A struct, or a pointer to one.
    Struct(Rc<Struct>),
    /// A nil pointer of this type.
    NilPointer(&'static str),
    /// A value of this type that has only methods.
    Opaque(&'static str),
    /// A channel that gives each of these numbers once.
    Channel(Rc<RefCell<Range<i64>>>),
}

/// The type of the items of a [`List`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ListKind {
    /// `interface{}`.
    Any,
    /// `string`.
    Texts,
    /// `int`.
    Ints,
    /// `[]interface{}`.
    Lists,
}

/// A slice.
#[derive(Clone)]
pub struct List {
    /// The type of the items.
    pub kind: ListKind,
    /// A nil slice is empty, but `null` in JSON.
    pub is_nil: bool,
    /// The items.
    pub items: Rc<[Value]>,
}

/// The type of a [`Map`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MapKind {
    /// `map[string]interface{}`.
    Any,
    /// `map[string]string`.
    Texts,
    /// `map[interface{}]interface{}`, which Go's YAML parser returns.
    AnyKeys,
}

/// A map. Clones share the members, as in Go.
#[derive(Clone)]
pub struct Map {
    /// The type.
    pub kind: MapKind,
    /// A nil map is empty, but `null` in JSON.
    pub is_nil: bool,
    /// The members, in the order in which Go prints them and ranges over them.
    pub members: Rc<RefCell<BTreeMap<Text, Value>>>,
}

/// A struct.
pub struct Struct {
    /// The type, with a leading `*` for a pointer.
    pub name: &'static str,
    /// The fields in the order of their declaration.
    pub fields: Vec<(String, Value)>,
}

impl Map {
    /// A map with these members.
    pub fn new(kind: MapKind, members: impl IntoIterator<Item = (Text, Value)>) -> Self {
        Self { kind, is_nil: false, members: Rc::new(RefCell::new(members.into_iter().collect())) }
    }

    /// The member with this key.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Value> {
        self.members.borrow().get(key).cloned()
    }

    /// Adds or replaces a member.
    pub fn set(&self, key: &[u8], value: Value) {
        self.members.borrow_mut().insert(key.into(), value);
    }

    /// A copy of the members, which stays valid while the map changes.
    #[must_use]
    pub fn entries(&self) -> Vec<(Text, Value)> {
        self.members.borrow().clone().into_iter().collect()
    }

    /// What an absent key gives.
    pub(crate) fn zero(&self) -> Value {
        match self.kind {
            MapKind::Texts => Value::from(""),
            MapKind::Any | MapKind::AnyKeys => Value::Nil,
        }
    }
}

impl Value {
    /// A slice with these items.
    pub fn list<T: Into<Self>>(kind: ListKind, items: impl IntoIterator<Item = T>) -> Self {
        Self::List(List { kind, is_nil: false, items: items.into_iter().map(Into::into).collect() })
    }

    /// A struct with these fields.
    pub fn structure<'a>(
        name: &'static str,
        fields: impl IntoIterator<Item = (&'a str, Self)>,
    ) -> Self {
        let fields = fields.into_iter().map(|(name, value)| (name.to_owned(), value));
        Self::Struct(Rc::new(Struct { name, fields: fields.collect() }))
    }

    /// Turns an empty slice or map into a nil one.
    #[must_use]
    pub fn nil_if_empty(mut self) -> Self {
        match &mut self {
            Self::List(list) => list.is_nil = list.items.is_empty(),
            Self::Map(map) => map.is_nil = map.members.borrow().is_empty(),
            _ => {}
        }
        self
    }

    /// The type as `%T` prints it.
    #[must_use]
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Missing | Self::Nil => "<nil>",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Int64(_) => "int64",
            Self::Uint(_) => "uint64",
            Self::Byte(_) => "uint8",
            Self::Float(_) => "float64",
            Self::Text(_) => "string",
            Self::Number(_) => "json.Number",
            Self::List(list) => match list.kind {
                ListKind::Any => "[]interface {}",
                ListKind::Texts => "[]string",
                ListKind::Ints => "[]int",
                ListKind::Lists => "[][]interface {}",
            },
            Self::Map(map) => match map.kind {
                MapKind::Any => "map[string]interface {}",
                MapKind::Texts => "map[string]string",
                MapKind::AnyKeys => "map[interface {}]interface {}",
            },
            Self::Struct(value) => value.name,
            Self::NilPointer(name) | Self::Opaque(name) => name,
            Self::Channel(_) => "<-chan int64",
        }
    }

    /// Whether `if` takes its first branch. The `json.Number` 0 is true, as any string but "".
    #[must_use]
    pub fn is_true(&self) -> bool {
        match self {
            Self::Missing | Self::Nil | Self::NilPointer(_) => false,
            Self::Bool(value) => *value,
            Self::Int(_) | Self::Int64(_) | Self::Uint(_) | Self::Byte(_) => {
                self.integer() != Some(0)
            }
            Self::Float(value) => *value != 0.0,
            Self::Text(text) | Self::Number(text) => !text.is_empty(),
            Self::List(list) => !list.items.is_empty(),
            Self::Map(map) => !map.members.borrow().is_empty(),
            Self::Struct(_) | Self::Opaque(_) | Self::Channel(_) => true,
        }
    }

    /// Whether there is no value.
    #[must_use]
    pub const fn is_absent(&self) -> bool {
        matches!(self, Self::Missing | Self::Nil)
    }

    /// The value of any integer type.
    #[must_use]
    pub fn integer(&self) -> Option<i128> {
        match self {
            Self::Int(value) | Self::Int64(value) => Some((*value).into()),
            Self::Uint(value) => Some((*value).into()),
            Self::Byte(value) => Some((*value).into()),
            _ => None,
        }
    }

    /// The bytes of any string type.
    #[must_use]
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Text(text) | Self::Number(text) => Some(text),
            _ => None,
        }
    }

    /// Call it before recursing into a value: a map can contain itself.
    ///
    /// # Errors
    /// When the value is nested too deeply.
    pub fn check_depth(&self) -> Result<(), &'static str> {
        let fits = self.fits(VALUE_DEPTH_MAX).then_some(());
        fits.ok_or("a value contains itself, or is nested more than 128 levels deep")
    }

    fn fits(&self, depth: usize) -> bool {
        let fits = |inner: &Self| depth > 0 && inner.fits(depth - 1);
        match self {
            Self::List(list) => list.items.iter().all(fits),
            Self::Map(map) => map.members.borrow().values().all(fits),
            Self::Struct(value) => value.fields.iter().all(|(_, field)| fits(field)),
            _ => true,
        }
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Self::Text(bytes.into())
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Text(bytes.into())
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        text.as_bytes().into()
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        text.into_bytes().into()
    }
}

impl From<Map> for Value {
    fn from(map: Map) -> Self {
        Self::Map(map)
    }
}
