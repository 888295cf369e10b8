//! The fields of keys. Numbers are big-endian, and a field of variable length comes last, so keys sort like their
//! fields.

use std::mem;

use raftnoded_base::engine::RawKey;

/// The size of the longest key without a field of variable length: a piece of a [`Recent`](super::Key::Recent) reply.
const MAX_FIXED: usize = 38;

/// A field of a key.
pub(super) trait Field<'a>: Sized {
    fn write(self, encoder: &mut Encoder<'a>);

    /// Takes the field from the start of `rest`.
    fn read(rest: &mut &'a [u8]) -> Option<Self>;
}

/// A key while it is encoded. Each request encodes several, so the methods are inlined, which makes all offsets
/// constant.
pub(super) struct Encoder<'a> {
    fixed: [u8; MAX_FIXED],
    length: usize,
    variable: Option<&'a [u8]>,
}

impl<'a> Encoder<'a> {
    #[inline(always)]
    pub fn new(tag: &[u8]) -> Self {
        let mut encoder = Self {
            fixed: [0; MAX_FIXED],
            length: 0,
            variable: None,
        };
        encoder.append(tag);
        encoder
    }

    #[inline(always)]
    pub fn push(&mut self, field: impl Field<'a>) -> &mut Self {
        field.write(self);
        self
    }

    #[inline(always)]
    fn append(&mut self, bytes: &[u8]) {
        let end = self.length + bytes.len();
        self.fixed[self.length..end].copy_from_slice(bytes);
        self.length = end;
    }

    #[inline(always)]
    pub fn finish(&self) -> RawKey {
        let fixed = &self.fixed[..self.length];
        match self.variable {
            Some(variable) => RawKey::join(&[fixed, variable]),
            None => RawKey::join(&[fixed]),
        }
    }
}

impl<'a, const N: usize> Field<'a> for [u8; N] {
    #[inline]
    fn write(self, encoder: &mut Encoder<'a>) {
        encoder.append(&self);
    }

    fn read(rest: &mut &'a [u8]) -> Option<Self> {
        let (field, after) = rest.split_first_chunk::<N>()?;
        *rest = after;
        Some(*field)
    }
}

impl<'a> Field<'a> for &'a [u8] {
    #[inline]
    fn write(self, encoder: &mut Encoder<'a>) {
        encoder.variable = Some(self);
    }

    fn read(rest: &mut &'a [u8]) -> Option<Self> {
        Some(mem::take(rest))
    }
}

impl<'a> Field<'a> for &'a str {
    #[inline]
    fn write(self, encoder: &mut Encoder<'a>) {
        encoder.variable = Some(self.as_bytes());
    }

    fn read(rest: &mut &'a [u8]) -> Option<Self> {
        str::from_utf8(mem::take(rest)).ok()
    }
}

macro_rules! numbers {
    ($($number:ty),+) => {$(
        impl<'a> Field<'a> for $number {
            #[inline]
            fn write(self, encoder: &mut Encoder<'a>) {
                encoder.append(&self.to_be_bytes());
            }

            fn read(rest: &mut &'a [u8]) -> Option<Self> {
                Field::read(rest).map(Self::from_be_bytes)
            }
        }
    )+};
}

numbers!(u8, u16, u32, u64, u128);
