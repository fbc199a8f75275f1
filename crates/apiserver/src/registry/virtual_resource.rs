//! Virtual resources, whose objects are computed per request and never stored.

use std::sync::Arc;

use api::{Object, Status};
use futures::future::BoxFuture;
use resources::Descriptor;

use super::{Listed, Registry, corrupt};
use crate::request::Address;
use crate::storage::stored::{self, Stored};
use crate::storage::watch_cache::Selected;

/// Makes the objects of some kinds.
pub trait VirtualResource: Send + Sync + 'static {
    /// Whether objects of this kind are its to make.
    fn makes(&self, kind: &Descriptor) -> bool;

    /// Makes the selected objects, or more: what is not selected is left out by the caller.
    ///
    /// # Errors
    /// Why they cannot be made.
    fn make<'a>(
        &'a self,
        kind: &'a Descriptor,
        selected: &'a Selected,
    ) -> BoxFuture<'a, Result<Vec<Object>, Status>>;
}

impl Registry {
    /// The registry with somebody who makes objects of kinds that are not stored.
    #[must_use]
    pub fn with_maker(mut self, maker: Box<dyn VirtualResource>) -> Self {
        self.makers.push(maker);
        self
    }

    /// The objects of a kind that is not stored; `None` where nobody makes them.
    pub(super) async fn made(
        &self,
        address: &Address,
        selected: &Selected,
    ) -> Option<Result<Listed, Status>> {
        let maker = self.makers.iter().find(|maker| maker.makes(&address.kind))?;
        let revision = self.cache.revision();
        let made = maker.make(&address.kind, selected).await.and_then(|objects| {
            let stored = objects.iter().map(|object| {
                let value = stored::encode(object, &[]);
                Stored::read(address.key().as_bytes(), &value, revision).map_err(|error| corrupt(&error))
            });
            let mut objects: Vec<Arc<Stored>> = stored.collect::<Result<_, _>>()?;
            objects.retain(|object| selected.includes(object));
            Ok(Listed { objects, revision, continue_token: String::new(), remaining: None })
        });
        Some(made)
    }
}
