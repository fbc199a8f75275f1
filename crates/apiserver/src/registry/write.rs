//! The write pipeline: the steps of every create, update and patch, in upstream's order.
//!
//! [`Registry::try_write`] is the sequence. The verbs differ only in their [`Input`].

use std::sync::Arc;

use api::managed::{MANAGED_FIELDS, ignore_timestamps};
use api::{Object, Reason, Status};
use resources::{Descriptor, Part, kinds};

use super::input::Input;
use super::scale::ScaleView;
use super::write_request::{Outcome, WriteRequest, objects};
use super::{ATTEMPTS, Companions, Registry, Written, create, empty_lists, owners, update};
use crate::admission::{Late, Operation as Admitted, Request};
use crate::request::Address;
use crate::request::blocking::checkpoint;
use crate::storage::stored::Stored;

/// Tries to store one admitted object, such as a create that races for a ResourceQuota.
const STORE_ATTEMPTS: u32 = 64;
/// The server makes this write from the stored, defaulted Pod, so it needs no decoding steps.
const BINDING: Part<'static> = Part::Other("binding");

impl Registry {
    /// Runs the pipeline until it has seen the object as the store has it.
    pub(super) async fn write(
        &self,
        write: WriteRequest<'_>,
        mut input: Input<'_>,
    ) -> Result<Written, Status> {
        let address = write.address;
        let is_create = matches!(input, Input::Create(_));
        if let Input::Replace(object) = &input {
            check_name(address, &input, object)?;
        }
        let mut current = if is_create { None } else { self.current(address).await? };
        for attempt in 0..ATTEMPTS {
            if current.is_none() && !is_create && !may_create(write, &input) {
                return Err(address.not_found());
            }
            let refusal = match Box::pin(self.try_write(write, &mut input, current.as_deref(), attempt)).await
            {
                Ok(Outcome::Written(written)) => return Ok(written),
                Ok(Outcome::Raced) => None,
                Err(status) if is_create => return Err(status),
                Err(status) => Some(status),
            };
            current = self.read_again(address, current.as_deref(), refusal).await?;
        }
        Err(address.conflict(Status::MODIFIED))
    }

    /// One pass over `current`, or over no object for a create, which never ends as `Raced`.
    async fn try_write(
        &self,
        write: WriteRequest<'_>,
        input: &mut Input<'_>,
        current: Option<&Stored>,
        attempt: u32,
    ) -> Result<Outcome, Status> {
        let mut old = self.decode_current(write, current).await?;
        // Until mutating admission has run, a write to `scale` is one of a Scale.
        let scale = self.scale_view(write, input, &mut old);
        let body_kind = scale.as_ref().map_or(&write.address.kind, ScaleView::kind);

        let (mut new, mut warnings) = self.decode_input(write, body_kind, input, old.as_ref()).await?;
        check_namespace(write.address, &mut new)?;
        check_name(write.address, input, &new)?;
        let inherits_labels = kinds::default_job_labels(body_kind, &mut new);
        if !input.is_apply() {
            self.manage_fields(write, body_kind, old.as_ref(), &mut new);
        }
        if !input.is_apply() && write.part != BINDING {
            empty_lists::normalize(body_kind, &mut new)?;
        }
        let name = if old.is_some() { &write.address.name } else { new.name() }.to_owned();
        let mut request = admission_request(write, &name, new, old);
        self.run_mutating_admission(write, &mut request).await?;
        if let Some(scale) = &scale {
            scale.write_to_parent(self, &mut request)?;
        }

        let part = if scale.is_some() { Part::Main } else { write.part };
        let address = self.set_system_fields(write.address, input, &mut request)?;
        let (write, mut request) =
            (WriteRequest { address: &address, part, ..write }, Request { name: &address.name, ..request });
        self.run_strategy(write, &mut request, inherits_labels)?;
        // A retry allocates anew, so it needs the object without its addresses and ports.
        let unallocated = self.has_companions(&address.kind).then(|| request.object.clone());
        warnings.append(&mut request.warnings);

        let mut omits_managed_fields = false;
        for round in 0..STORE_ATTEMPTS {
            let companions = self.allocate(&mut request, attempt + round).await?;
            self.validate(write, &mut request).await?;
            self.run_validating_admission(write, input, scale.as_ref(), &mut request).await?;
            match self.store(write, input, &mut request, current, (companions, round)).await {
                Ok(Outcome::Written(written)) => {
                    warnings.append(&mut request.warnings);
                    let written = Written { warnings, ..written };
                    return ScaleView::response(scale, written).map(Outcome::Written);
                }
                Ok(Outcome::Raced) if current.is_some() => return Ok(Outcome::Raced),
                Ok(Outcome::Raced) => self.recheck_namespace(&mut request).await?,
                // An object that fits only without its `managedFields` is stored without them.
                Err(status) if is_too_large(&status) && !input.is_apply() && !omits_managed_fields => {
                    omits_managed_fields = true;
                }
                Err(status) => return Err(status),
            }
            request.warnings.clear();
            request.object = unallocated.clone().unwrap_or(request.object);
            if omits_managed_fields {
                objects(&mut request)?.0.remove_at(&MANAGED_FIELDS);
            }
        }
        Err(Status::new(
            Reason::ServerTimeout,
            "repeated conflicts on IP allocation or ResourceQuota, try again",
        ))
    }

    async fn decode_current(
        &self,
        write: WriteRequest<'_>,
        current: Option<&Stored>,
    ) -> Result<Option<Object>, Status> {
        let Some(current) = current else { return Ok(None) };
        let kind = &write.address.kind;
        let mut old = self.decode_stored(kind, current).await?;
        if write.part != Part::Status && kind.strategy.document().is_none() {
            // Admission may have stored values that defaulting rounds. That is no change by the user.
            kind.strategy.default(&mut old);
        }
        Ok(Some(old))
    }

    /// The object that the client wants, defaulted, and warnings about its input.
    async fn decode_input(
        &self,
        write: WriteRequest<'_>,
        kind: &Arc<Descriptor>,
        input: &mut Input<'_>,
        old: Option<&Object>,
    ) -> Result<(Object, Vec<String>), Status> {
        checkpoint().await;
        let (mut new, mut warnings) = match (&mut *input, old) {
            (Input::Create(object), _) => {
                (create::without_system_fields(kind, std::mem::take(object)), Vec::new())
            }
            (Input::Replace(object), _) => (object.clone(), Vec::new()),
            (Input::Patch(patch), _) => self.patched(write, kind, patch, old)?,
            (Input::Transform(transform), Some(old)) => transform(old)?,
            (Input::Transform(_), None) => return Err(write.address.not_found()),
        };
        checkpoint().await;
        if !matches!(input, Input::Patch(_)) {
            update::check_uid(write.address, &new, old)?;
            warnings.extend(owners::deduplicate(&mut new, ""));
        }
        // The defaults of another version would turn an apply that changes nothing into a change.
        let is_unchanged = input.is_apply()
            && kind.strategy.converts()
            && kind.api_version() != kind.stored_version
            && old.is_some_and(|old| super::patch::differs_only_in_managers(&new, old));
        if !is_unchanged && write.part != BINDING {
            kind.strategy.default(&mut new);
        }
        kinds::default_input(kind, &mut new, old, self.clock.now());
        Ok((new, warnings))
    }

    async fn run_mutating_admission(
        &self,
        write: WriteRequest<'_>,
        request: &mut Request<'_>,
    ) -> Result<(), Status> {
        checkpoint().await;
        if !write.options.is_admitted {
            self.admission.mutate(request).await?;
        }
        let warning = owners::deduplicate(objects(request)?.0, " after mutating admission happens");
        request.warnings.extend(warning);
        Ok(())
    }

    /// Sets the metadata that only the server may set. Returns the address, with the name of a new object.
    fn set_system_fields(
        &self,
        address: &Address,
        input: &Input<'_>,
        request: &mut Request<'_>,
    ) -> Result<Address, Status> {
        let dry_run = request.dry_run;
        let (new, old) = objects(request)?;
        check_namespace(address, new)?;
        if let Some(old) = old {
            update::check_resource_version(address, new, old, matches!(input, Input::Transform(_)))?;
            update::keep_system_fields(new, old);
            return Ok(address.clone());
        }
        if !matches!(input, Input::Create(_)) {
            check_name(address, input, new)?;
            update::parse_resource_version(new)?;
            if !dry_run {
                new.remove_at(&["metadata", "resourceVersion"]);
            }
        }
        self.fill_system_fields(address, new)
    }

    fn run_strategy(
        &self,
        write: WriteRequest<'_>,
        request: &mut Request<'_>,
        inherits_labels: bool,
    ) -> Result<(), Status> {
        let kind = &write.address.kind;
        let (new, old) = objects(request)?;
        if let Some(old) = old {
            kind.strategy.prepare_update(write.part, new, old);
            kinds::set_status_timestamps(kind, write.part, new, old, self.clock.now());
        } else {
            if inherits_labels {
                kinds::release_job_labels(new);
            }
            let warnings = kinds::warnings_before_create(kind, new);
            kind.strategy.prepare_create(new);
            request.warnings.extend(warnings);
        }
        Ok(())
    }

    async fn allocate(&self, request: &mut Request<'_>, attempt: u32) -> Result<Companions, Status> {
        let kind = request.kind;
        let (new, old) = objects(request)?;
        if old.is_none() && kind.group.is_empty() && kind.resource == "services" {
            super::service_allocator::refuse_shared_node_ports(new)?;
        }
        self.companions(kind, old, Some(new), attempt).await
    }

    async fn validate(&self, write: WriteRequest<'_>, request: &mut Request<'_>) -> Result<(), Status> {
        let kind = &write.address.kind;
        let (new, old) = objects(request)?;
        let mut errors = match (super::limits::depth_error(new, old), old) {
            (Some(error), _) => vec![error],
            (None, Some(old)) => update::validate(write, new, old).await,
            (None, None) => create::validate(kind, new),
        };
        if old.is_none() && !errors.is_empty() {
            self.forgive_inherited(new, &mut errors)?;
        }
        if !errors.is_empty() {
            return Err(kind.invalid(new.name(), &errors));
        }
        let warnings = kind.strategy.warnings(new, old);
        request.warnings.extend(warnings);
        Ok(())
    }

    async fn run_validating_admission(
        &self,
        write: WriteRequest<'_>,
        input: &Input<'_>,
        scale: Option<&ScaleView<'_>>,
        request: &mut Request<'_>,
    ) -> Result<(), Status> {
        checkpoint().await;
        let is_upsert = request.old.is_none() && !matches!(input, Input::Create(_));
        if let Some(authorizer) = write.options.authorizer.as_ref().filter(|_| is_upsert) {
            authorizer.check_create(&write.caller.user).await?;
        }
        if write.options.is_admitted {
            return Ok(());
        }
        let parents = scale.map(|scale| scale.show_to_admission(request));
        self.admission.validate(request).await?;
        if let Some(parents) = parents {
            (request.object, request.old) = parents;
        }
        Ok(())
    }

    /// Charges the ResourceQuotas, and stores the object unless it is unchanged.
    async fn store(
        &self,
        write: WriteRequest<'_>,
        input: &Input<'_>,
        request: &mut Request<'_>,
        current: Option<&Stored>,
        (mut companions, round): (Companions, u32),
    ) -> Result<Outcome, Status> {
        let mut charge = self.charge(request).await?;
        companions.compare.append(&mut charge.compare);
        companions.operations.append(&mut charge.operations);
        let namespace_revision = request.late.namespace_revision;
        let (new, old) = objects(request)?;
        if !write.options.dry_run {
            new.remove_at(&["metadata", "selfLink"]);
        }
        if input.is_apply() {
            super::patch::prune_applied(&write.address.kind, new)?;
        }
        checkpoint().await;
        match current.zip(old) {
            Some((current, old)) => {
                ignore_timestamps(new, old);
                let changes_only_managers = matches!(input, Input::Patch(patch) if patch.changed_nothing)
                    && super::patch::differs_only_in_managers(new, old);
                self.replace(write, current, (new, changes_only_managers), companions).await
            }
            None => {
                companions
                    .compare
                    .extend(self.parent_preconditions(write.address, namespace_revision, round).await?);
                self.insert(write, new, companions).await
            }
        }
    }

    /// The object now, from the cache or, if it is not there, from the store.
    pub(super) async fn current(&self, address: &Address) -> Result<Option<Arc<Stored>>, Status> {
        match self.cached(address) {
            Some(cached) => Ok(Some(cached)),
            None => self.fresh(address).await,
        }
    }

    /// The object as the store has it, to try once more. A refusal stands if it was about just that
    /// object, and not about what a stale cache had.
    pub(super) async fn read_again(
        &self,
        address: &Address,
        seen: Option<&Stored>,
        refusal: Option<Status>,
    ) -> Result<Option<Arc<Stored>>, Status> {
        let refusal = match refusal {
            Some(status) if !may_be_stale(&status) => return Err(status),
            other => other,
        };
        let fresh = self.fresh(address).await?;
        match refusal {
            Some(status) if fresh.as_ref().map(|one| one.revision) == seen.map(|one| one.revision) => {
                Err(status)
            }
            _ => Ok(fresh),
        }
    }
}

/// Makes the object's namespace that of the URL. A cluster-scoped object loses its own.
pub(crate) fn check_namespace(address: &Address, object: &mut Object) -> Result<(), Status> {
    if !address.kind.namespaced {
        object.remove_at(&["metadata", "namespace"]);
    } else if object.namespace().is_empty() {
        object.set_at(&["metadata", "namespace"], address.namespace.as_str());
    } else if object.namespace() != address.namespace {
        return Err(Status::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    Ok(())
}

fn may_create(write: WriteRequest<'_>, input: &Input<'_>) -> bool {
    let creates_on_update = || write.address.kind.strategy.creates_on_update();
    write.part == Part::Main
        && (input.is_apply() || matches!(input, Input::Replace(_) if creates_on_update()))
}

fn check_name(address: &Address, input: &Input<'_>, object: &Object) -> Result<(), Status> {
    let (given, wanted) = (object.name(), &address.name);
    if given == wanted || matches!(input, Input::Create(_)) {
        return Ok(());
    }
    Err(Status::bad_request(match given {
        "" => format!(
            "the name of the object ({wanted} based on URL) was undeterminable: name must be provided"
        ),
        _ => format!("the name of the object ({given}) does not match the name on the URL ({wanted})"),
    }))
}

fn admission_request<'a>(
    write: WriteRequest<'a>,
    name: &'a str,
    new: Object,
    old: Option<Object>,
) -> Request<'a> {
    Request {
        kind: &write.address.kind,
        requested: None,
        subresource: write.subresource(),
        operation: if old.is_some() { Admitted::Update } else { Admitted::Create },
        namespace: &write.address.namespace,
        name,
        caller: write.caller,
        object: Some(new),
        old,
        dry_run: write.options.dry_run,
        warnings: Vec::new(),
        late: Late::default(),
    }
}

fn is_too_large(status: &Status) -> bool {
    status.reason == Reason::RequestEntityTooLarge
}

/// Whether a refusal may come from a cache that is behind.
fn may_be_stale(status: &Status) -> bool {
    use Reason::{AlreadyExists, BadRequest, Conflict, Forbidden, Invalid, NotFound, Unknown};
    matches!(status.reason, AlreadyExists | BadRequest | Conflict | Forbidden | Invalid | NotFound | Unknown)
}
