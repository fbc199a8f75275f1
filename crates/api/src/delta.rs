//! In-memory compression of bytes against similar ones, such as two Pods of one template.

use lz4_flex::block::{compress_with_dict, decompress_with_dict};

/// Bytes stored as their difference from a base: an LZ4 block with the base as its dictionary.
///
/// ```
/// use api::delta::Delta;
///
/// let base = br#"{"name":"web-1","image":"registry.example/team/web:1.2.3","phase":"Running"}"#;
/// let next = br#"{"name":"web-2","image":"registry.example/team/web:1.2.3","phase":"Running"}"#;
/// let delta = Delta::new(next, base);
/// assert!(delta.size() < next.len() / 2);
/// assert_eq!(delta.expand(base), next);
/// ```
#[derive(Clone, Debug)]
pub struct Delta {
    block: Box<[u8]>,
    expanded_size: usize,
}

impl Delta {
    /// Compresses `bytes`. Only the last 64 KiB of `base` help.
    #[must_use]
    pub fn new(bytes: &[u8], base: &[u8]) -> Self {
        Self { block: compress_with_dict(bytes, base).as_slice().into(), expanded_size: bytes.len() }
    }

    /// The original bytes.
    ///
    /// # Panics
    /// May panic if `base` is not the one given to [`Self::new`].
    #[must_use]
    pub fn expand(&self, base: &[u8]) -> Vec<u8> {
        decompress_with_dict(&self.block, self.expanded_size, base)
            .expect("the block was made from this base")
    }

    /// The compressed size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.block.len()
    }

    /// The original size in bytes.
    #[must_use]
    pub const fn expanded_size(&self) -> usize {
        self.expanded_size
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_bytes_expand_to_the_original(text in "[a-c]{0,90}", base in "[a-c]{0,90}", times in prop::sample::select(&[1, 1, 1, 1500])) {
            let (text, base) = (text.repeat(times), base.repeat(times));
            prop_assert_eq!(Delta::new(text.as_bytes(), base.as_bytes()).expand(base.as_bytes()), text.as_bytes());
        }
    }
}
