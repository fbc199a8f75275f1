//! GET: one object, a list, a watch.

use std::sync::Arc;
use std::time::Duration;

use api::Status;
use bytes::Bytes;
use futures::stream;
use http::{Method, Request, Response};

use super::response::{self, streamed, whole};
use super::{Rest, RestRequest, field_order, protobuf, watch_socket};
use crate::connect::upgrade::wants_web_socket;
use crate::registry::{Beat, MediaType, PacedWatch, View, WatchBatch};
use crate::request::Target;
use crate::request::body::{HttpResponse, WatchTimeout};
use crate::service::{ApiService, Shown};
use crate::storage::watch_cache::ChangeKind;

const JSON: &str = "application/json";
/// How long a watch lives where the client does not say; spread, so that a
/// restart's herd of watches does not come back at once.
const WATCH_SECONDS: std::ops::Range<u64> = 1800..3600;

impl Rest {
    pub(super) async fn read(
        &self,
        request: Request<()>,
        asked: RestRequest,
        target: Target,
    ) -> Result<Response<HttpResponse>, Status> {
        if target.name.is_empty() {
            if asked.query.flag("watch") {
                return self.watch(request, asked, target).await;
            }
            let (kind, listed) =
                self.api_service.list_entries(&asked.user, &target, &asked.query.list()?).await?;
            return super::list::respond(Arc::clone(&self.api_service), &asked, kind, listed).await;
        }
        if asked.query.flag("export") {
            return Err(Status::bad_request(
                "the export parameter, deprecated since v1.14, is no longer supported",
            ));
        }
        let version = asked.query.get("resourceVersion").unwrap_or_default();
        let (kind, shown) = self.api_service.get(&asked.user, &target, version).await?;
        if let (MediaType::Protobuf, Shown::Stored(stored)) = (asked.accept.media, &shown) {
            let mut view = View::new(kind, asked.shape());
            let sealed = protobuf::of_stored(&mut view, self.api_service.registry(), stored)?;
            return Ok(whole(200, protobuf::MEDIA_TYPE, asked.accept.gzip, sealed.bytes));
        }
        let bytes = match &shown {
            Shown::Stored(stored) => {
                View::new(kind, asked.shape()).object(self.api_service.registry(), stored)?
            }
            Shown::Made(bytes) => {
                let view = View::new(kind, asked.shape());
                response::transform_subresource(&view, asked.shape(), self.api_service.registry(), bytes)?
            }
        };
        Ok(response::object(200, &asked.accept, bytes))
    }

    async fn watch(
        &self,
        request: Request<()>,
        asked: RestRequest,
        target: Target,
    ) -> Result<Response<HttpResponse>, Status> {
        if asked.accept.media == MediaType::Yaml {
            let accepted = format!("{JSON};stream=watch, {}", protobuf::STREAM);
            let message = format!("only the following media types are accepted: {accepted}");
            return Err(Status::new(api::Reason::NotAcceptable, message));
        }
        let (kind, watch) = self.api_service.watch(&asked.user, &target, &asked.query.watch()?).await?;
        let seconds = match asked.query.number("timeoutSeconds")? {
            Some(seconds) if seconds > 0 => seconds.unsigned_abs(),
            _ => rand::random_range(WATCH_SECONDS),
        };
        let bookmarks = asked.query.flag("allowWatchBookmarks");
        let lifetime = Duration::from_secs(seconds);
        let stream = WatchFrames {
            watch: PacedWatch::new(watch, bookmarks, Some(lifetime), self.shutdown.clone()),
            view: View::new(kind, asked.shape()),
            api_service: Arc::clone(&self.api_service),
            media: asked.accept.media,
        };
        let content_type = if asked.accept.media == MediaType::Protobuf { protobuf::STREAM } else { JSON };
        let batches = stream::unfold(Some(stream), |state| async {
            let mut state = state?;
            match state.next().await {
                Some(Ok(bytes)) => Some((bytes, Some(state))),
                Some(Err(status)) => Some((state.frame("ERROR", status.to_bytes().into()), None)),
                None => None,
            }
        });
        let mut response = if request.method() == Method::GET && wants_web_socket(request.headers()) {
            watch_socket::serve(request, asked.accept.media, Box::pin(batches))?
        } else {
            streamed(content_type, batches)
        };
        response.extensions_mut().insert(WatchTimeout(lifetime));
        Ok(response)
    }
}

fn put_frame(out: &mut Vec<u8>, kind: &str, object: &[u8]) {
    out.extend_from_slice(b"{\"type\":\"");
    out.extend_from_slice(kind.as_bytes());
    out.extend_from_slice(b"\",\"object\":");
    field_order::append(out, object);
    out.extend_from_slice(b"}\n");
}

/// A watch as the frames that a client reads.
struct WatchFrames {
    watch: PacedWatch,
    view: View,
    api_service: Arc<ApiService>,
    media: MediaType,
}

impl WatchFrames {
    async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        Some(match self.watch.next().await? {
            Ok(Beat::Changes(batch)) => self.frames(&batch),
            Ok(Beat::Bookmark(revision)) => Ok(self.frame("BOOKMARK", self.view.bookmark(revision, false))),
            Err(status) => Err(status),
        })
    }

    fn frames(&mut self, batch: &WatchBatch) -> Result<Bytes, Status> {
        let size: usize = batch.items.iter().map(|item| item.object.json.len() + 40).sum();
        let mut out = Vec::with_capacity(size);
        for item in &batch.items {
            let kind = match item.kind {
                ChangeKind::Added => "ADDED",
                ChangeKind::Modified => "MODIFIED",
                ChangeKind::Deleted => "DELETED",
            };
            let registry = self.api_service.registry();
            if self.media == MediaType::Protobuf {
                let sealed = protobuf::of_stored(&mut self.view, registry, &item.object)?;
                protobuf::put_frame(&mut out, kind, &sealed);
            } else {
                put_frame(&mut out, kind, &self.view.object(registry, &item.object)?);
            }
        }
        if batch.initial_end {
            self.put(&mut out, "BOOKMARK", &self.view.bookmark(batch.revision, true));
        }
        Ok(out.into())
    }

    fn frame(&self, kind: &str, object: Bytes) -> Bytes {
        let mut out = Vec::with_capacity(object.len() + 40);
        self.put(&mut out, kind, &object);
        out.into()
    }

    /// Puts an object that is not stored.
    fn put(&self, out: &mut Vec<u8>, kind: &str, object: &Bytes) {
        if self.media != MediaType::Protobuf {
            return put_frame(out, kind, object);
        }
        match protobuf::sealed(object) {
            Ok(sealed) => protobuf::put_frame(out, kind, &sealed),
            Err(error) => tracing::error!(%error, "an event of a watch has no protobuf encoding"),
        }
    }
}
