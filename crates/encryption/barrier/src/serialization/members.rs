//! Finds out which members of a struct are set. `postcard`'s output does not show where a member begins.

use serde::ser::{Impossible, Serialize, SerializeStruct, Serializer};
use std::fmt::Error;

/// The first of these members whose encoding is not a single zero.
pub(super) fn first_set(value: &impl Serialize, names: &[&str]) -> Option<&'static str> {
    let search = Search { names, seen: 0, set: None };
    value.serialize(search).expect("the appended members are the last ones of a struct")
}

struct Search<'a> {
    names: &'a [&'a str],
    /// How many of the names were met, in their order.
    seen: usize,
    set: Option<&'static str>,
}

impl SerializeStruct for Search<'_> {
    type Ok = Option<&'static str>;
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        if self.names.get(self.seen) == Some(&name) {
            self.seen += 1;
            let is_unset = matches!(postcard::to_slice(value, &mut [0]), Ok([0]));
            self.set = self.set.or((!is_unset).then_some(name));
        }
        Ok(())
    }

    fn end(self) -> Result<Self::Ok, Error> {
        (self.seen == self.names.len()).then_some(self.set).ok_or(Error)
    }
}

macro_rules! no_struct {
    ($($method:ident $(<$value:ident>)? ($($argument:ty),*) -> $output:ty;)*) => {$(
        fn $method$(<$value: Serialize + ?Sized>)?(self, $(_: $argument),*) -> Result<$output, Error> {
            Err(Error)
        }
    )*};
}

impl Serializer for Search<'_> {
    type Ok = Option<&'static str>;
    type Error = Error;
    type SerializeStruct = Self;
    type SerializeSeq = Impossible<Self::Ok, Error>;
    type SerializeTuple = Self::SerializeSeq;
    type SerializeTupleStruct = Self::SerializeSeq;
    type SerializeTupleVariant = Self::SerializeSeq;
    type SerializeMap = Self::SerializeSeq;
    type SerializeStructVariant = Self::SerializeSeq;

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    no_struct! {
        serialize_bool(bool) -> Self::Ok;
        serialize_i8(i8) -> Self::Ok;
        serialize_i16(i16) -> Self::Ok;
        serialize_i32(i32) -> Self::Ok;
        serialize_i64(i64) -> Self::Ok;
        serialize_u8(u8) -> Self::Ok;
        serialize_u16(u16) -> Self::Ok;
        serialize_u32(u32) -> Self::Ok;
        serialize_u64(u64) -> Self::Ok;
        serialize_f32(f32) -> Self::Ok;
        serialize_f64(f64) -> Self::Ok;
        serialize_char(char) -> Self::Ok;
        serialize_str(&str) -> Self::Ok;
        serialize_bytes(&[u8]) -> Self::Ok;
        serialize_none() -> Self::Ok;
        serialize_some<T>(&T) -> Self::Ok;
        serialize_unit() -> Self::Ok;
        serialize_unit_struct(&'static str) -> Self::Ok;
        serialize_unit_variant(&'static str, u32, &'static str) -> Self::Ok;
        serialize_newtype_struct<T>(&'static str, &T) -> Self::Ok;
        serialize_newtype_variant<T>(&'static str, u32, &'static str, &T) -> Self::Ok;
        serialize_seq(Option<usize>) -> Self::SerializeSeq;
        serialize_tuple(usize) -> Self::SerializeSeq;
        serialize_tuple_struct(&'static str, usize) -> Self::SerializeSeq;
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Self::SerializeSeq;
        serialize_map(Option<usize>) -> Self::SerializeSeq;
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> Self::SerializeSeq;
    }
}
