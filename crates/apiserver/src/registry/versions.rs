//! Conversion between the stored form of an object and the version that a request names.

use api::managed::MANAGED_FIELDS;
use api::{Object, Status};
use bytes::Bytes;
use resources::Descriptor;

use super::{Registry, corrupt, limits};
use crate::request::Address;
use crate::storage::stored::version::{decode_listed, needs_conversion};
use crate::storage::stored::{self, FORM, Stored};

/// Whether a round trip through this version of a built-in kind can change an object. One through
/// `autoscaling/v1` moves the CPU metric to the end.
pub(super) fn is_lossy(kind: &Descriptor) -> bool {
    kind.strategy.converts()
        && kind.strategy.document().is_none()
        && kind.api_version() != kind.stored_version
}

impl Registry {
    /// The object's stored form for a change, decoded into the kind's version.
    pub(super) async fn decode_stored(&self, kind: &Descriptor, stored: &Stored) -> Result<Object, Status> {
        let mut object = stored.object().map_err(|error| corrupt(&error))?;
        kind.strategy.default_stored(&mut object);
        let mut object = self.converter.object(kind, object, &kind.api_version()).await?;
        if kind.strategy.converts() {
            kind.strategy.from_stored(&mut object);
        }
        if limits::may_have_negative_year(&stored.json) {
            limits::repair_timestamps(kind, &mut object);
        }
        Ok(object)
    }

    /// The value for the store: the one encoding of a write.
    pub(super) async fn encode_value(&self, kind: &Descriptor, object: &Object) -> Result<Bytes, Status> {
        if !kind.strategy.converts() {
            return Ok(stored::encode_current(kind, object));
        }
        let mut converted = self.converter.object(kind, object.clone(), &kind.stored_version).await?;
        kind.strategy.to_stored(&mut converted);
        let mut fields;
        if kind.api_version() == kind.stored_version {
            // A value with a form is shown as it is, so it needs what reading would do to it.
            kind.strategy.default_stored(&mut converted);
            fields = kind.strategy.selectable(&converted);
            fields.extend(kind.strategy.form().map(|form| (FORM, form.to_owned())));
        } else {
            if let Some(storage_version) = self.kinds.version_of(kind, &kind.stored_version) {
                storage_version.strategy.from_stored(&mut converted);
            }
            fields = kind.strategy.selectable(object);
        }
        // A list in any version selects by these, without reading the object.
        let others = self.kinds.other_versions(kind);
        for other in others.iter().filter(|other| !other.strategy.selectable_names().is_empty()) {
            let mut read = converted.clone();
            other.strategy.default_stored(&mut read);
            let mut read = self.converter.object(other, read, &other.api_version()).await?;
            other.strategy.from_stored(&mut read);
            for (name, value) in other.strategy.selectable(&read) {
                if fields.iter().all(|(known, _)| *known != name) {
                    fields.push((name, value));
                }
            }
        }
        Ok(stored::encode(&converted, &fields))
    }

    /// [`Self::encode_value`] for a write that cannot change the spec, which a lossy version then leaves alone.
    pub(super) async fn encode_keeping_spec(
        &self,
        kind: &Descriptor,
        current: &Stored,
        new: &Object,
    ) -> Result<Bytes, Status> {
        let storage_version =
            is_lossy(kind).then(|| self.kinds.version_of(kind, &kind.stored_version)).flatten();
        let Some(storage_version) = storage_version else { return self.encode_value(kind, new).await };
        let mut object = new.clone();
        kind.strategy.to_stored(&mut object);
        if let Some(spec) = self.decode_stored(&storage_version, current).await?.remove("spec") {
            object.set("spec", spec);
        }
        self.encode_value(&storage_version, &object).await
    }

    /// Gives `address` a kind whose writes keep what an earlier release stored in its object.
    pub(crate) fn keep_stored_values(&self, address: &mut Address) {
        // A write to an object that cannot be read fails later.
        let stored = || self.cached(address)?.object().ok();
        if let Some(strategy) = address.kind.strategy.keeping_stored_values(&stored) {
            address.kind = Descriptor { strategy, ..Descriptor::clone(&address.kind) }.into();
        }
    }

    /// The value of `current` with the `managedFields` of `new`, without a round trip through `kind`.
    pub(super) async fn encode_managers(
        &self,
        kind: &Descriptor,
        current: &Stored,
        new: &Object,
    ) -> Result<Bytes, Status> {
        let Some(storage_version) = self.kinds.version_of(kind, &kind.stored_version) else {
            return self.encode_value(kind, new).await;
        };
        let mut object = self.decode_stored(&storage_version, current).await?;
        match new.at(&MANAGED_FIELDS) {
            Some(managers) => object.set_at(&MANAGED_FIELDS, managers.clone()),
            None => drop(object.remove_at(&MANAGED_FIELDS)),
        }
        self.encode_value(&storage_version, &object).await
    }

    /// The bytes to show for a value just written.
    pub(super) async fn show(
        &self,
        kind: &Descriptor,
        key: &str,
        value: &Bytes,
        revision: u64,
    ) -> Result<Bytes, Status> {
        let stored = Stored::read(key.as_bytes(), value, revision).map_err(|error| corrupt(&error))?;
        self.show_stored(kind, &stored).await
    }

    /// The bytes to show for a dry run: `object` as it would be read back from `value`. Clients compare
    /// them with the stored object to decide whether a write would change it.
    pub(super) async fn show_dry_run(
        &self,
        address: &Address,
        object: &Object,
        value: &Bytes,
    ) -> Result<Bytes, Status> {
        if !address.kind.strategy.converts() {
            return Ok(object.to_vec().into());
        }
        let stored = Stored::read(address.key().as_bytes(), value, 0).map_err(|error| corrupt(&error))?;
        let mut shown = self.decode_stored(&address.kind, &stored).await?;
        let version = ["metadata", "resourceVersion"];
        match object.at(&version) {
            Some(given) => shown.set_at(&version, given.clone()),
            None => drop(shown.remove_at(&version)),
        }
        Ok(shown.to_vec().into())
    }

    /// The bytes to show for an object as the store has it.
    pub(super) async fn show_stored(&self, kind: &Descriptor, stored: &Stored) -> Result<Bytes, Status> {
        if needs_conversion(kind, stored) {
            return Ok(self.decode_stored(kind, stored).await?.to_vec().into());
        }
        Ok(stored.json.clone())
    }

    /// The bytes to show for an object that [`Registry::get`], [`Registry::list`] or
    /// a watch gave, in the kind's version.
    ///
    /// # Errors
    /// An object that cannot be read.
    pub fn present(&self, kind: &Descriptor, stored: &Stored) -> Result<Bytes, Status> {
        if needs_conversion(kind, stored) {
            return Ok(decode_listed(kind, stored).map_err(|error| corrupt(&error))?.to_vec().into());
        }
        Ok(stored.json.clone())
    }
}
