//! List responses. They are encoded and compressed piece by piece as the client reads, so their
//! memory does not grow with the list.

use std::io::Write as _;
use std::sync::Arc;

use api::Status;
use api::protobuf::put_head;
use bytes::Bytes;
use flate2::write::GzEncoder;
use futures::StreamExt as _;
use http::Response;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use resources::Descriptor;
use serde_json::{Map, Value};

use super::list_items::{append_as_yaml, append_without_type_meta, yaml_around_items};
use super::protobuf;
use super::request::RestRequest;
use super::response::{self, COMPRESS_ABOVE, JSON};
use crate::registry::{Listed, MediaType, Shape, View};
use crate::request::body::{BodyError, HttpResponse};
use crate::server::list_pacing;
use crate::service::ApiService;
use crate::storage::stored::Entry;
use crate::storage::watch_cache::Cursor;

/// Bytes encoded at a time.
const PIECE: usize = 40 << 10;
const PIECES_PER_TURN: usize = 6;
/// The number of the field `items` in every list message.
const ITEMS_FIELD: u32 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
enum ItemFormat {
    Json,
    JsonWithoutTypeMeta,
    Protobuf,
}

/// Yields the pieces of a list.
struct Encoder {
    api_service: Arc<ApiService>,
    view: View,
    format: ItemFormat,
    /// JSON items are converted to YAML.
    is_yaml: bool,
    entries: Cursor,
    /// The text after the last item.
    tail: Vec<u8>,
    /// The start of the next piece; `None` after the last.
    next: Option<Vec<u8>>,
    gzip: Option<GzEncoder<Vec<u8>>>,
}

pub(super) async fn respond(
    api_service: Arc<ApiService>,
    request: &RestRequest,
    kind: Arc<Descriptor>,
    listed: Listed<Entry>,
) -> Result<Response<HttpResponse>, Status> {
    let (metadata, media) = (list_metadata(&listed), request.accept.media);
    let format = match request.shape() {
        Shape::Object | Shape::Metadata(_) if media == MediaType::Protobuf => ItemFormat::Protobuf,
        Shape::Object if kind.strategy.document().is_none() => ItemFormat::JsonWithoutTypeMeta,
        _ => ItemFormat::Json,
    };
    let view = View::new(kind, request.shape())
        .omitting_managed_fields(request.omits_managed_fields && format != ItemFormat::Protobuf);
    let content_type = match media {
        MediaType::Json => JSON,
        MediaType::Yaml => "application/yaml",
        MediaType::Protobuf => protobuf::MEDIA_TYPE,
    };
    let is_gzip =
        request.accept.gzip && listed.objects.iter().map(Entry::size).sum::<usize>() > COMPRESS_ABOVE;
    let is_large = list_pacing::is_large(&listed.objects);
    let entries = api_service.registry().cache().cursor(listed.objects);
    let (is_yaml, tail) = (media == MediaType::Yaml, Vec::new());
    let mut encoder = Encoder { api_service, view, format, is_yaml, entries, tail, next: None, gzip: None };
    encoder.next = Some(encoder.head(&metadata).await?);
    if media == MediaType::Protobuf && format != ItemFormat::Protobuf {
        let json = encoder.collect::<Result<Vec<_>, _>>()?.concat();
        return Ok(response::encoded(200, &request.accept, json.into()));
    }
    encoder.gzip = is_gzip.then(|| GzEncoder::new(Vec::new(), flate2::Compression::fast()));
    let frames = list_pacing::paced(encoder, PIECES_PER_TURN, is_large)
        .map(|piece| piece.map(Frame::data).map_err(BodyError::from));
    let response = response::respond(200, content_type, StreamBody::new(frames).boxed_unsync());
    Ok(if is_gzip { response::marked_gzip(response) } else { response })
}

fn list_metadata(listed: &Listed<Entry>) -> Value {
    let mut metadata = Map::new();
    metadata.insert("resourceVersion".into(), listed.revision.to_string().into());
    if !listed.continue_token.is_empty() {
        metadata.insert("continue".into(), listed.continue_token.as_str().into());
        if let Some(remaining) = listed.remaining {
            metadata.insert("remainingItemCount".into(), remaining.into());
        }
    }
    Value::Object(metadata)
}

impl Encoder {
    async fn head(&mut self, metadata: &Value) -> Result<Vec<u8>, Status> {
        if self.format != ItemFormat::Protobuf {
            let mut head = self.view.list_head(self.api_service.registry(), metadata);
            self.tail = b"]}\n".to_vec();
            if self.is_yaml {
                (head, self.tail) = yaml_around_items(&head, self.entries.remaining() == 0)?;
            }
            return Ok(head);
        }
        // The envelope begins with the length of all items.
        let (mut length, mut item_head) = (0, Vec::new());
        for index in 0..self.entries.remaining() {
            let Some(entry) = self.entries.peek(index)? else { break };
            let size = match entry.cached_message_length().filter(|_| self.view.is_plain()) {
                Some(size) => size,
                None => self.message(&entry)?.len(),
            };
            item_head.clear();
            put_head(&mut item_head, ITEMS_FIELD, size);
            length += item_head.len() + size;
            tokio::task::coop::consume_budget().await;
        }
        let (kind, api_version) = self.view.list_kind();
        protobuf::list_head((&kind, &api_version), metadata, length)
    }

    fn piece(&mut self, mut piece: Vec<u8>) -> Result<Bytes, Status> {
        let is_json = self.format != ItemFormat::Protobuf && !self.is_yaml;
        piece.reserve(PIECE + PIECE / 5);
        while piece.len() < PIECE
            && let Some(entry) = self.entries.take_next()?
        {
            let start = piece.len();
            self.append(&mut piece, &entry)?;
            if self.is_yaml {
                let json = piece.split_off(start);
                append_as_yaml(&mut piece, &json)?;
            }
            piece.extend((is_json && self.entries.remaining() > 0).then_some(b','));
        }
        if self.entries.remaining() > 0 {
            self.next = Some(Vec::new());
        } else {
            piece.extend_from_slice(&self.tail);
        }
        let Some(gzip) = &mut self.gzip else { return Ok(piece.into()) };
        gzip.write_all(&piece).map_err(Status::internal)?;
        // A flush keeps pieces from being empty, which HTTP/2 peers take for abuse.
        if self.next.is_some() { gzip.flush() } else { gzip.try_finish() }.map_err(Status::internal)?;
        Ok(std::mem::take(gzip.get_mut()).into())
    }

    fn append(&mut self, out: &mut Vec<u8>, entry: &Entry) -> Result<(), Status> {
        let registry = self.api_service.registry();
        match self.format {
            ItemFormat::Json => self.view.append_item(registry, out, &entry.object())?,
            ItemFormat::JsonWithoutTypeMeta => {
                append_without_type_meta(out, &self.view.object(registry, &entry.object())?)
            }
            ItemFormat::Protobuf => {
                let message = self.message(entry)?;
                put_head(out, ITEMS_FIELD, message.len());
                out.extend_from_slice(&message);
            }
        }
        Ok(())
    }

    /// The protobuf message of an item.
    fn message(&mut self, entry: &Entry) -> Result<Bytes, Status> {
        if self.view.is_plain()
            && let Some(message) = entry.cached_message()
        {
            return Ok(message);
        }
        Ok(protobuf::of_stored(&mut self.view, self.api_service.registry(), &entry.object())?.message)
    }
}

impl Iterator for Encoder {
    type Item = Result<Bytes, Status>;

    fn next(&mut self) -> Option<Self::Item> {
        let start = self.next.take()?;
        Some(self.piece(start).inspect_err(|error| tracing::error!(%error, "cannot encode a list")))
    }
}
