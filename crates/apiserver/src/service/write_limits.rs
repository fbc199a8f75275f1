//! Keeps large writes from delaying other requests; see docs/decisions/0049.
//!
//! A write's cost is estimated from its body and from the object that it changes. A large one waits for
//! a slot of its namespace, takes more seats, and runs off the async workers.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::Status;
use memchr::memmem;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::ApiService;
use crate::filters::flow_control::TOO_MANY;
use crate::filters::limits::Limit;
use crate::registry::{MediaType, PatchKind};
use crate::request::{Address, Caller, Target, blocking};

/// The cost that one seat covers. A write that needs more is large.
const COST_PER_SEAT: usize = 100_000;
const MAX_SEATS: usize = 10;
/// The cost of a value or a collection, beside its bytes.
const COST_PER_VALUE: usize = 16;
/// Protobuf is not scanned for values. It needs as few as two bytes for one.
const COST_PER_PROTOBUF_BYTE: usize = 8;
/// The large writes of a namespace that may wait until their deadline. Each holds a seat and its body.
const MAX_WAITING: usize = 16;
/// The wait of further ones, which lets a short burst through.
const OVERFLOW_WAIT: Duration = Duration::from_millis(500);

/// An authorized write.
pub(super) struct WriteRequest<'a> {
    pub(super) caller: &'a Caller,
    pub(super) verb: &'a str,
    pub(super) target: &'a Target,
    pub(super) address: &'a Address,
}

impl ApiService {
    /// Runs `write`, whose body has the cost `body_cost`.
    pub(super) async fn run_write<T, F: Future<Output = Result<T, Status>>>(
        &self,
        request: WriteRequest<'_>,
        body_cost: usize,
        write: Pin<Box<F>>,
    ) -> Result<T, Status> {
        let seats = seats(body_cost.max(self.stored_cost(request.address)));
        if seats == 1 {
            return write.await;
        }
        let (user, attributes) = (&request.caller.user, request.target.asks(request.verb));
        let flow_control = match &self.filters().limit {
            Limit::Fair(flow_control) => Some(flow_control),
            Limit::Plain(_) => None,
        };
        let may_reject = flow_control.is_some_and(|control| !control.is_exempt(user, &attributes));
        let tenant = match request.address.namespace.as_str() {
            "" => format!("user/{}", user.name),
            namespace => namespace.to_owned(),
        };
        let _slot = self.large_writes.acquire(tenant, may_reject).await?;
        let _seats = flow_control.and_then(|control| control.widen(user, &attributes, seats as u64));
        blocking::run(write).await
    }

    fn stored_cost(&self, address: &Address) -> usize {
        if address.name.is_empty() || !address.kind.is_stored() {
            return 0;
        }
        let (group, resource) = &address.kind.storage;
        let stored = self.registry().cache().resource(group, resource).get(&address.namespace, &address.name);
        stored.map_or(0, |stored| text_cost(&stored.json))
    }
}

/// The cost of an object in a request's body.
pub(super) fn body_cost(media: MediaType, body: &[u8]) -> usize {
    match media {
        MediaType::Protobuf => body.len() * COST_PER_PROTOBUF_BYTE,
        // Aliases expand a short document.
        MediaType::Yaml if body.contains(&b'&') && body.contains(&b'*') => text_cost(body) + COST_PER_SEAT,
        MediaType::Json | MediaType::Yaml => text_cost(body),
    }
}

/// The cost of a patch.
pub(super) fn patch_cost(kind: PatchKind, patch: &[u8]) -> usize {
    match kind {
        PatchKind::Apply { .. } => body_cost(MediaType::Yaml, patch),
        // So do `copy` operations, whose name may be written with escapes.
        PatchKind::Json
            if ["\"copy\"", "\\u"].iter().any(|word| memmem::find(patch, word.as_bytes()).is_some()) =>
        {
            text_cost(patch) + COST_PER_SEAT
        }
        PatchKind::Json | PatchKind::Merge | PatchKind::Strategic => text_cost(patch),
    }
}

fn text_cost(text: &[u8]) -> usize {
    if text.len() >= MAX_SEATS * COST_PER_SEAT {
        return text.len();
    }
    text.len() + COST_PER_VALUE * memchr::memchr3_iter(b'{', b',', b'\n', text).count()
}

fn seats(cost: usize) -> usize {
    cost.div_ceil(COST_PER_SEAT).clamp(1, MAX_SEATS)
}

/// The slots for large writes: of each namespace, and of each user for cluster-scoped objects.
pub(super) struct Slots {
    per_tenant: usize,
    /// Each write that runs or waits holds one strong reference.
    tenants: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl Default for Slots {
    fn default() -> Self {
        Self::for_cores(std::thread::available_parallelism().map_or(1, usize::from))
    }
}

impl Slots {
    fn for_cores(cores: usize) -> Self {
        Self { per_tenant: (cores / 2).clamp(2, 8), tenants: Mutex::default() }
    }

    async fn acquire(&self, tenant: String, may_reject: bool) -> Result<OwnedSemaphorePermit, Status> {
        let slots = self.of(tenant);
        let is_overflow = may_reject && Arc::strong_count(&slots) > self.per_tenant + MAX_WAITING;
        let slot = if is_overflow {
            let waiting = tokio::time::timeout(OVERFLOW_WAIT, slots.acquire_owned());
            waiting.await.map_err(|_| Status::too_many_requests(TOO_MANY, 1))?
        } else {
            slots.acquire_owned().await
        };
        slot.map_err(Status::internal)
    }

    fn of(&self, tenant: String) -> Arc<Semaphore> {
        let mut tenants = self.tenants.lock();
        if let Some(slots) = tenants.get(&tenant).and_then(Weak::upgrade) {
            return slots;
        }
        tenants.retain(|_, slots| slots.strong_count() > 0);
        let slots = Arc::new(Semaphore::new(self.per_tenant));
        tenants.insert(tenant, Arc::downgrade(&slots));
        slots
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seats_follow_the_cost() {
        let json = |text: String| seats(body_cost(MediaType::Json, text.as_bytes()));
        assert_eq!(json("x".repeat(COST_PER_SEAT)), 1);
        assert_eq!(json("x".repeat(COST_PER_SEAT + 1)), 2);
        assert_eq!(json("{},".repeat(10_000)), 4);
        assert_eq!(json("x".repeat(3 << 20)), MAX_SEATS);
        assert_eq!(seats(patch_cost(PatchKind::Apply { force: false }, b"a: &a [1]\nb: *a")), 2);
        assert_eq!(seats(patch_cost(PatchKind::Json, br#"[{"op":"copy"}]"#)), 2);
        assert_eq!(seats(patch_cost(PatchKind::Json, br#"[{"op":"move"}]"#)), 1);
    }

    #[test]
    fn a_namespace_gets_half_of_the_cores_between_two_and_eight() {
        let slots = [1, 5, 6, 15, 16, 18].map(|cores| Slots::for_cores(cores).per_tenant);
        assert_eq!(slots, [2, 2, 3, 7, 8, 8]);
    }

    #[tokio::test]
    async fn a_full_namespace_refuses_its_overflow_and_delays_no_other() {
        let slots = Slots { per_tenant: 1, tenants: Mutex::default() };
        let acquire = |tenant: &str, may_reject| Box::pin(slots.acquire(tenant.to_owned(), may_reject));
        let running = acquire("a", true).await.expect("a free slot");
        let mut waiting: Vec<_> = (0..MAX_WAITING).map(|_| acquire("a", true)).collect();
        waiting.push(acquire("a", false));
        for write in &mut waiting {
            assert!(futures::poll!(write).is_pending());
        }
        assert_eq!(acquire("a", true).await.expect_err("overflow").code, 429);
        assert!(acquire("b", true).await.is_ok());
        // The overflow's wait has passed, and these still wait.
        for write in &mut waiting {
            assert!(futures::poll!(write).is_pending());
        }
        drop(running);
        for write in waiting {
            assert!(write.await.is_ok());
        }
    }
}
