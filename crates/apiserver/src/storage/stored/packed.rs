//! An object in the watch cache: as it is, or compressed against a similar one.

use std::sync::{Arc, OnceLock};

use api::delta::Delta;
use bytes::Bytes;

use super::{Memo, Names, Sealed, Stored};

/// LZ4 finds no matches further back than this.
const LARGEST_PACKED: usize = 64 << 10;
/// An object is packed only if that divides its size by this much.
const MIN_RATIO: usize = 3;

/// A cached object. Clones share it.
#[derive(Clone, Debug)]
pub(crate) enum Entry {
    Plain(Arc<Stored>),
    Packed(Arc<Packed>),
}

/// The fields of a [`Stored`], with its bytes as differences from those of `base`.
#[derive(Debug)]
pub(crate) struct Packed {
    base: Arc<Stored>,
    revision: u64,
    json: Delta,
    header: Delta,
    splice: (u32, u32),
    names: Names,
    is_stale: bool,
    pub(super) memo: Memo,
    /// The protobuf envelope, and the length of the message at its end.
    sealed: OnceLock<Box<(Delta, usize)>>,
}

impl Entry {
    /// Compresses `object` against the base of `neighbour`, if the two are similar enough.
    pub(crate) fn pack(object: &Stored, neighbour: &Self) -> Option<Self> {
        let base = match neighbour {
            Self::Plain(object) => object,
            Self::Packed(packed) => &packed.base,
        };
        if object.json.len().max(base.json.len()) > LARGEST_PACKED {
            return None;
        }
        let json = Delta::new(&object.json, &base.json);
        (json.size() * MIN_RATIO <= object.json.len()).then(|| {
            let Stored { revision, splice, names, is_stale, .. } = *object;
            let (header, base) = (Delta::new(&object.header, &base.header), Arc::clone(base));
            let (memo, sealed) = (object.memo.clone(), OnceLock::new());
            Self::Packed(Arc::new(Packed {
                base,
                revision,
                json,
                header,
                splice,
                names,
                is_stale,
                memo,
                sealed,
            }))
        })
    }

    /// The whole object.
    pub(crate) fn object(&self) -> Arc<Stored> {
        match self {
            Self::Plain(object) => Arc::clone(object),
            Self::Packed(packed) => {
                let json = packed.json.expand(&packed.base.json).into();
                Arc::new(Stored { json, origin: Some(Arc::clone(packed)), ..packed.header() })
            }
        }
    }

    /// Reads names, labels and selectable fields. The JSON may be empty.
    pub(crate) fn with_header<T>(&self, read: impl FnOnce(&Stored) -> T) -> T {
        match self {
            Self::Plain(object) => read(object),
            Self::Packed(packed) => read(&packed.header()),
        }
    }

    /// The protobuf message, if it was encoded before. This does not expand the JSON.
    pub(crate) fn cached_message(&self) -> Option<Bytes> {
        match self {
            Self::Plain(object) => Some(object.sealed.get()?.message.clone()),
            Self::Packed(packed) => Some(packed.cached_sealed()?.message),
        }
    }

    /// The length of [`Self::cached_message`].
    pub(crate) fn cached_message_length(&self) -> Option<usize> {
        match self {
            Self::Plain(object) => Some(object.sealed.get()?.message.len()),
            Self::Packed(packed) => Some(packed.sealed.get()?.1),
        }
    }

    pub(crate) fn revision(&self) -> u64 {
        match self {
            Self::Plain(object) => object.revision,
            Self::Packed(packed) => packed.revision,
        }
    }

    /// The length of the JSON.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Plain(object) => object.json.len(),
            Self::Packed(packed) => packed.json.expanded_size(),
        }
    }
}

impl Packed {
    fn header(&self) -> Stored {
        let Self { revision, splice, names, is_stale, .. } = *self;
        let header = self.header.expand(&self.base.header).into();
        let (json, memo, sealed, origin) = Default::default();
        Stored { revision, json, splice, header, names, is_stale, sealed, memo, origin }
    }

    /// The protobuf encoding of `json`, which is this object's. It is cached in compressed form too.
    pub(super) fn sealed<E>(&self, json: &[u8], make: fn(&[u8]) -> Result<Sealed, E>) -> Result<Sealed, E> {
        if let Some(sealed) = self.cached_sealed() {
            return Ok(sealed);
        }
        let Ok(base) = self.base.sealed(make) else { return make(json) };
        let made = make(json)?;
        self.sealed.get_or_init(|| Box::new((Delta::new(&made.bytes, &base.bytes), made.message.len())));
        Ok(made)
    }

    fn cached_sealed(&self) -> Option<Sealed> {
        let (delta, length) = &**self.sealed.get()?;
        let bytes = Bytes::from(delta.expand(&self.base.sealed.get()?.bytes));
        Some(Sealed { message: bytes.slice(bytes.len() - length..), bytes })
    }
}
