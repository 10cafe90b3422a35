//! A deserializer that walks the maps, arrays and enums of a message, and passes most other values
//! to rmp-serde.
//!
//! rmp-serde compiles its whole decoder for each visitor, and every struct, variant and set of
//! field names has its own visitor. Here, those visitors share code that is compiled once, and
//! rmp-serde is instantiated only for the few types of numbers, strings and bytes.
//!
//! # Invariant
//! The result equals that of rmp-serde, except that the name of a field or variant must be a valid
//! string. No release has written any other name.

use std::convert::Infallible;
use std::fmt;

use rmp_serde::decode::{Error, ReadRefReader};
use serde::de::{
    self, DeserializeSeed, Deserializer, EnumAccess, Expected, MapAccess, SeqAccess, Unexpected,
    VariantAccess, Visitor,
};

use super::msgpack_scan::{ValueHeader, parse_header, skip_value};

const NIL: u8 = 0xc0;

/// The nesting depth at which a message is rejected, as in rmp-serde.
const DEPTH_MAX: usize = 1024;

/// The encoding of each byte as an integer, which lets a sequence read a byte string.
static BYTE_ENCODINGS: [[u8; 2]; 256] = {
    let (mut encodings, mut byte) = ([[0xcc, 0]; 256], 0);
    while byte < u8::MAX {
        byte += 1;
        encodings[byte as usize][1] = byte;
    }
    encodings
};

/// A position in a message.
pub(super) struct Reader<'de> {
    /// The input that has not been read.
    pub(super) rest: &'de [u8],
    depth_left: usize,
}

impl<'de> Reader<'de> {
    pub(super) const fn new(message: &'de [u8]) -> Self {
        Self { rest: message, depth_left: DEPTH_MAX }
    }

    /// Returns rmp-serde's decoder for the next value. A malformed value takes the rest of the
    /// input, so that the decoder reports the cause.
    fn take_value(&mut self) -> rmp_serde::Deserializer<ReadRefReader<'de, [u8]>> {
        let mut decoder = rmp_serde::Deserializer::from_read_ref(self.rest);
        decoder.set_max_depth(self.depth_left);
        self.rest = skip_value(self.rest).unwrap_or_default();
        decoder
    }

    fn take_nil(&mut self) -> bool {
        let [NIL, rest @ ..] = self.rest else { return false };
        self.rest = rest;
        true
    }

    fn take_name(&mut self) -> Result<&'de str, Error> {
        if let [marker @ 0xa0..=0xbf, rest @ ..] = self.rest
            && let Some((name, rest)) = rest.split_at_checked(usize::from(marker & 0x1f))
        {
            self.rest = rest;
            return str::from_utf8(name).map_err(Error::Utf8Error);
        }
        match (self.rest.first(), parse_header(self.rest)) {
            (Some(0xa0..=0xbf | 0xd9..=0xdb), Some(ValueHeader { bytes, rest, .. })) => {
                self.rest = rest;
                str::from_utf8(bytes).map_err(Error::Utf8Error)
            }
            _ => Err(self.mismatch(&"the name of a field or variant")),
        }
    }

    /// Takes the next value if it is a complete unsigned integer.
    fn take_unsigned(&mut self) -> Option<u64> {
        let (&marker, rest) = self.rest.split_first()?;
        let (number, rest) = match marker {
            0x00..=0x7f => (marker.into(), rest),
            0xcc => rest.split_first().map(|(it, rest)| (u64::from(*it), rest))?,
            0xcd => {
                rest.split_first_chunk().map(|(it, rest)| (u16::from_be_bytes(*it).into(), rest))?
            }
            0xce => {
                rest.split_first_chunk().map(|(it, rest)| (u32::from_be_bytes(*it).into(), rest))?
            }
            0xcf => rest.split_first_chunk().map(|(it, rest)| (u64::from_be_bytes(*it), rest))?,
            _ => return None,
        };
        self.rest = rest;
        Some(number)
    }

    /// Takes the next value if it is a complete byte string of at most 255 bytes, such as an ID.
    fn take_short_bytes(&mut self) -> Option<&'de [u8]> {
        let [0xc4, length, rest @ ..] = self.rest else { return None };
        let (bytes, rest) = rest.split_at_checked(usize::from(*length))?;
        self.rest = rest;
        Some(bytes)
    }

    fn is_at_map(&self) -> bool {
        matches!(self.rest.first(), Some(0x80..=0x8f | 0xde | 0xdf))
    }

    /// Enters a map, an array or a byte string.
    fn open(&mut self, expected: &dyn Expected) -> Result<Entries<'_, 'de>, Error> {
        let Some(ValueHeader { bytes, values, rest }) = parse_header(self.rest) else {
            return Err(self.mismatch(expected));
        };
        let length = match self.rest.first() {
            _ if self.is_at_map() => u32::try_from(values / 2)?,
            Some(0x90..=0x9f | 0xdc | 0xdd) => u32::try_from(values)?,
            Some(0xc4..=0xc6) => u32::try_from(bytes.len())?,
            _ => return Err(self.mismatch(expected)),
        };
        if self.depth_left <= 1 {
            return Err(Error::DepthLimitExceeded);
        }
        (self.rest, self.depth_left) = (rest, self.depth_left - 1);
        Ok(Entries { reader: self, bytes, byte_reader: Self::new(&[]), length, left: length })
    }

    /// Enters an enum, which is the name of a unit variant or a map from a name to its content.
    fn open_variant(&mut self) -> Result<Variant<'_, 'de>, Error> {
        let has_content = match parse_header(self.rest).filter(|_| self.is_at_map()) {
            Some(ValueHeader { values: 2, rest, .. }) => {
                self.rest = rest;
                true
            }
            Some(ValueHeader { values, .. }) => {
                return Err(Error::LengthMismatch(u32::try_from(values / 2)?));
            }
            None => false,
        };
        Ok(Variant { reader: self, has_content })
    }

    fn visit_entries<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        let is_map = self.is_at_map();
        let mut entries = self.open(&visitor)?;
        let value =
            if is_map { visitor.visit_map(&mut entries) } else { visitor.visit_seq(&mut entries) };
        if value.is_ok() {
            entries.close()?;
        }
        value
    }

    /// Returns rmp-serde's description of why the next value is not the `expected` one.
    #[cold]
    fn mismatch(&mut self, expected: &dyn Expected) -> Error {
        struct Rejecting<'a>(&'a dyn Expected);

        impl Visitor<'_> for Rejecting<'_> {
            type Value = Infallible;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(formatter)
            }
        }

        let Err(error) = self.take_value().deserialize_any(Rejecting(expected));
        error
    }
}

macro_rules! forward_to_rmp_serde {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.take_value().$method(visitor)
        }
    )*};
}

/// Reads the most frequent encodings directly, because a value that rmp-serde decodes is parsed twice.
macro_rules! read_directly {
    ($take:ident, $visit:ident: $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.$take() {
                Some(value) => visitor.$visit(value),
                None => self.take_value().$method(visitor),
            }
        }
    )*};
}

macro_rules! forward_to_entries {
    ($($method:ident($($hint:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $hint,)* visitor: V) -> Result<V::Value, Error> {
            self.visit_entries(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    forward_to_rmp_serde! {
        deserialize_any deserialize_ignored_any deserialize_unit deserialize_bool
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u128
        deserialize_f32 deserialize_f64 deserialize_char deserialize_str deserialize_string
    }

    read_directly! {
        take_unsigned, visit_u64: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
    }

    read_directly! { take_short_bytes, visit_borrowed_bytes: deserialize_bytes deserialize_byte_buf }

    forward_to_entries! {
        deserialize_seq() deserialize_map() deserialize_tuple(usize)
        deserialize_tuple_struct(&'static str, usize)
        deserialize_struct(&'static str, &'static [&'static str])
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.take_name()?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.take_nil() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.take_value().deserialize_unit_struct(name, visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(self.open_variant()?)
    }
}

/// The entries of a map, the elements of an array, or the bytes of a byte string.
struct Entries<'a, 'de> {
    reader: &'a mut Reader<'de>,
    /// The unread part of a byte string. It is empty for a map or an array.
    bytes: &'de [u8],
    /// The reader of the current byte of a byte string.
    byte_reader: Reader<'de>,
    length: u32,
    left: u32,
}

impl<'de> Entries<'_, 'de> {
    fn next_reader(&mut self) -> Option<&mut Reader<'de>> {
        self.left = self.left.checked_sub(1)?;
        let Some(byte) = self.bytes.split_off_first() else { return Some(self.reader) };
        self.byte_reader.rest = &BYTE_ENCODINGS[usize::from(*byte)];
        Some(&mut self.byte_reader)
    }

    /// Leaves the container. Unread elements are an error, whereas unread bytes are ignored.
    fn close(self) -> Result<(), Error> {
        self.reader.depth_left += 1;
        if self.left > 0 && self.bytes.is_empty() {
            return Err(Error::LengthMismatch(self.length - self.left));
        }
        Ok(())
    }
}

impl<'de> SeqAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(reader) = self.next_reader() else { return Ok(None) };
        Ok(Some(seed.deserialize(reader)?))
    }

    fn size_hint(&self) -> Option<usize> {
        self.left.try_into().ok()
    }
}

impl<'de> MapAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        self.left.try_into().ok()
    }
}

/// One variant of an enum.
struct Variant<'a, 'de> {
    reader: &'a mut Reader<'de>,
    has_content: bool,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn content(self) -> Result<&'a mut Reader<'de>, Error> {
        if !self.has_content {
            return Err(de::Error::invalid_type(
                Unexpected::UnitVariant,
                &"a variant with content",
            ));
        }
        Ok(self.reader)
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(&mut *self.reader)?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        if self.has_content && !self.reader.take_nil() {
            return Err(self.reader.mismatch(&"a unit variant"));
        }
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _length: usize, visitor: V) -> Result<V::Value, Error> {
        self.content()?.visit_entries(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.content()?.visit_entries(visitor)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::SocketAddr;
    use std::time::Duration;

    use bytes::Bytes;
    use quorate_fuzz::{Target, outcome_of};
    use rmp_serde::decode::Error;
    use serde::{Deserialize, Serialize};

    use super::Reader;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Marker;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Count(i64);

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Record {
        name: String,
        #[serde(default)]
        counts: BTreeMap<u16, Option<Count>>,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flattened {
        #[serde(flatten)]
        record: Record,
    }

    /// A type that uses every part of serde's data model.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        Newtype(Record),
        Tuple(bool, char, (), Marker, u128),
        Struct { body: Bytes, id: [u8; 3], list: Vec<u8> },
        Standard(Duration, SocketAddr, Result<u8, String>),
        Flat(Flattened),
        Nested(Vec<Shape>),
    }

    fn shapes() -> Vec<Shape> {
        let record = || Record {
            name: "é".repeat(20),
            counts: [(1, None), (300, Some(Count(-70_000)))].into(),
        };
        vec![
            Shape::Unit,
            Shape::Newtype(record()),
            Shape::Tuple(true, 'x', (), Marker, u128::MAX),
            Shape::Struct { body: Bytes::from("body"), id: [0, 128, 255], list: vec![200; 17] },
            Shape::Standard(Duration::new(5, 6), "[::1]:9".parse().unwrap(), Err("no".to_owned())),
            Shape::Flat(Flattened { record: record() }),
            Shape::Nested(vec![Shape::Unit, Shape::Nested(Vec::new())]),
        ]
    }

    fn read<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
        T::deserialize(&mut Reader::new(bytes))
    }

    #[test]
    fn structs_are_read_from_maps_and_from_arrays() {
        for bytes in [rmp_serde::to_vec_named(&shapes()), rmp_serde::to_vec(&shapes())] {
            assert_eq!(read::<Vec<Shape>>(&bytes.unwrap()).unwrap(), shapes());
        }
    }

    #[test]
    fn sequence_is_read_from_a_byte_string() {
        let all: Vec<u8> = (0..=u8::MAX).collect();
        let bytes = rmp_serde::to_vec(&(Bytes::from(all.clone()), 7)).unwrap();

        assert_eq!(read::<(Vec<u8>, u8)>(&bytes).unwrap(), (all, 7));
    }

    #[test]
    fn integers_of_every_width_keep_their_value_and_their_range() {
        for number in (0..64).flat_map(|shift| [u64::MAX >> shift, 1 << shift]) {
            let bytes = rmp_serde::to_vec(&number).unwrap();

            assert_eq!(read::<u64>(&bytes).unwrap(), number);
            assert_eq!(read::<u16>(&bytes).ok(), u16::try_from(number).ok());
            assert!(read::<u64>(&bytes[..bytes.len() - 1]).is_err());
        }
    }

    #[test]
    fn depth_is_limited_but_width_is_not() {
        #[derive(Debug, Deserialize)]
        struct Tree(Vec<Tree>);

        let wide = rmp_serde::to_vec(&vec![[0_u8; 0]; 5_000]).unwrap();

        assert_eq!(read::<Tree>(&wide).unwrap().0.len(), 5_000);
        assert!(matches!(read::<Tree>(&[0x91; 5_000]), Err(Error::DepthLimitExceeded)));
    }

    #[test]
    fn mutated_messages_are_read_as_rmp_serde_reads_them() {
        let corpus = shapes().into_iter().map(|shape| rmp_serde::to_vec_named(&shape).unwrap());
        Target::binary("message-reader", corpus).run(|bytes| {
            let ours = read::<Shape>(bytes);
            let has_invalid_name = ours.as_ref().is_err_and(|error| {
                matches!(error, Error::Utf8Error(_)) || error.to_string().contains("the name of a")
            });
            if !has_invalid_name {
                assert_eq!(ours.as_ref().ok(), rmp_serde::from_slice(bytes).ok().as_ref());
            }
            outcome_of(ours)
        });
    }
}
