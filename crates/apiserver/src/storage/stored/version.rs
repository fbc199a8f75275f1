//! A stored object as one version of its kind shows it.

use api::Object;
use resources::Descriptor;

use super::{Corrupt, FORM, Stored};

/// Decodes into the kind's version an object that any conversion webhook has converted already.
pub(crate) fn decode_listed(kind: &Descriptor, stored: &Stored) -> Result<Object, Corrupt> {
    let mut object = stored.object()?;
    if needs_conversion(kind, stored) {
        kind.strategy.default_stored(&mut object);
        kind.strategy.from_stored(&mut object);
    }
    Ok(object)
}

/// Whether an object has to be shown otherwise than it is stored.
pub(crate) fn needs_conversion(kind: &Descriptor, stored: &Stored) -> bool {
    let is_current = kind.strategy.form().is_some_and(|form| stored.field(FORM) == Some(form));
    kind.strategy.converts() && !is_current
}
