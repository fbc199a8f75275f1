//! The input of the write pipeline: a request body, a patch or a transform.

use api::{Object, Status};

use super::patch::Patch;

/// From the current object to the wanted one, and warnings.
pub(super) type Transform<'a> = &'a (dyn Fn(&Object) -> Result<(Object, Vec<String>), Status> + Send + Sync);

/// Where the new object comes from.
pub(super) enum Input<'a> {
    /// The body of a POST.
    Create(Object),
    /// The body of a PUT.
    Replace(Object),
    /// The body of a PATCH.
    Patch(Patch<'a>),
    /// A change by the server itself.
    Transform(Transform<'a>),
}

impl Input<'_> {
    pub(super) const fn is_apply(&self) -> bool {
        matches!(self, Self::Patch(patch) if patch.is_apply())
    }
}
