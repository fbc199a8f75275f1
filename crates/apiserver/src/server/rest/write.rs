//! POST, PUT, PATCH, DELETE.

use std::sync::Arc;

use api::{FieldError, Path, Reason, Status};
use bytes::Bytes;
use http::{Method, Request, Response, header};
use resources::Descriptor;
use serde_json::{Map, Value};

use super::negotiate::{body_media, content_type};
use super::response::{self, encoded, warn};
use super::{Rest, RestRequest};
use crate::registry::{
    DeleteOptions, Deleted, PatchKind, Shape, UpdateOptions, View, Written, decode_options,
};
use crate::request::Target;
use crate::request::body::{HttpResponse, RequestBody};
use crate::service::Body;
use crate::service::query::Query;

impl Rest {
    pub(super) async fn write(
        &self,
        request: Request<()>,
        body: &mut RequestBody,
        asked: RestRequest,
        target: Target,
    ) -> Result<Response<HttpResponse>, Status> {
        let agent = request.headers().get(header::USER_AGENT).and_then(|value| value.to_str().ok());
        let caller = self.caller(&asked, agent);
        let (parts, ()) = request.into_parts();
        let called = match parts.method {
            Method::POST => "CreateOptions",
            Method::PUT => "UpdateOptions",
            Method::PATCH => "PatchOptions",
            _ => "DeleteOptions",
        };
        let (dry_run, validation) = asked.query.write_options(called)?;
        match parts.method {
            Method::POST | Method::PUT => {
                let media = body_media(&parts.headers)?;
                let bytes = body.read().await?;
                let body = Body { media, bytes: &bytes, validation };
                let written = if parts.method == Method::POST {
                    self.api_service.create(&caller, &target, body, dry_run).await?
                } else {
                    self.api_service.update(&caller, &target, body, dry_run).await?
                };
                self.show_written(&asked, &target, &written)
            }
            Method::PATCH => {
                let kind = match patch_kind(content_type(&parts.headers), &asked.query) {
                    Ok(kind) => kind,
                    // A resource that takes no patch says that first.
                    Err(status) => {
                        let allowed = Box::pin(self.api_service.allow(&caller.user, "patch", &target)).await;
                        return Err(allowed.err().unwrap_or(status));
                    }
                };
                let patch = body.read().await?;
                let options =
                    UpdateOptions { dry_run, field_validation: validation, ..UpdateOptions::default() };
                let written = self.api_service.patch(&caller, &target, kind, &patch, &options).await?;
                self.show_written(&asked, &target, &written)
            }
            _ => {
                let bytes = body.read().await?;
                let kind = self.api_service.registry().kinds().find(
                    &target.group,
                    &target.version,
                    &target.resource,
                );
                let schema = kind.as_ref().map(|kind| &*kind.shape.0);
                // Without a body, the Content-Type does not matter.
                let mut options = DeleteOptions::default();
                if !bytes.is_empty() {
                    options = decode_options(schema, body_media(&parts.headers)?, &bytes)?;
                }
                options_from_query(&mut options, &asked, dry_run)?;
                if target.name.is_empty() {
                    let query = asked.query.list()?;
                    let (kind, items) =
                        self.api_service.delete_collection(&caller, &target, &query, &options).await?;
                    let list = self.deleted_list(kind, asked.shape(), &items)?;
                    return Ok(encoded(200, &asked.accept, list));
                }
                match self.api_service.delete(&caller, &target, &options).await? {
                    Deleted::Gone(status) => {
                        Ok(response::object(200, &asked.accept, status.to_bytes().into()))
                    }
                    Deleted::Later(written) => {
                        let mut response = self.show_written(&asked, &target, &written)?;
                        // Upstream says that an object stays only to clients of this deprecated option.
                        if options.orphan_dependents == Some(false) && is_held(&written.json) {
                            *response.status_mut() = http::StatusCode::ACCEPTED;
                        }
                        Ok(response)
                    }
                }
            }
        }
    }

    /// The result of a `deletecollection`: a list or a Table.
    fn deleted_list(&self, kind: Arc<Descriptor>, shape: Shape, items: &[Bytes]) -> Result<Bytes, Status> {
        let is_built_in = kind.strategy.document().is_none();
        let view = View::new(kind, shape);
        let registry = self.api_service.registry();
        let mut list = view.list_head(registry, &Value::Object(Map::new()));
        for (index, item) in items.iter().enumerate() {
            if index > 0 {
                list.push(b',');
            }
            let shown = view.written(registry, item)?;
            if matches!(shape, Shape::Table(..)) {
                let table = api::nesting::decode(&shown).map_err(Status::internal)?;
                list.extend_from_slice(table["rows"][0].to_string().as_bytes());
            } else if is_built_in && matches!(shape, Shape::Object) {
                super::list_items::append_without_type_meta(&mut list, &shown);
            } else {
                list.extend_from_slice(&shown);
            }
        }
        list.extend_from_slice(b"]}\n");
        Ok(list.into())
    }

    fn show_written(
        &self,
        asked: &RestRequest,
        target: &Target,
        written: &Written,
    ) -> Result<Response<HttpResponse>, Status> {
        let code = if written.created { 201 } else { 200 };
        let registry = self.api_service.registry();
        let kind = registry.kinds().find(&target.group, &target.version, &target.resource);
        let bytes = match kind.filter(|_| asked.shape() != Shape::Object) {
            Some(kind) => {
                let is_parent = target.subresource.is_empty()
                    || kind
                        .subresource(&target.subresource)
                        .is_some_and(|part| part.group_version.is_none() && part.kind == kind.kind);
                let view = View::new(kind, asked.shape());
                if is_parent {
                    view.written(registry, &written.json)?
                } else {
                    response::transform_subresource(&view, asked.shape(), registry, &written.json)?
                }
            }
            None => written.json.clone(),
        };
        let mut response = response::object(code, &asked.accept, bytes);
        warn(&mut response, &written.warnings);
        Ok(response)
    }
}

/// Whether finalizers or a grace period keep a deleted object.
fn is_held(json: &[u8]) -> bool {
    api::Object::from_slice(json).is_ok_and(|object| {
        let seconds = object.integer(&["metadata", "deletionGracePeriodSeconds"]);
        object.is_terminating() && (seconds != Some(0) || object.finalizers().next().is_some())
    })
}

fn patch_kind(media: &str, query: &Query) -> Result<PatchKind, Status> {
    let invalid = |error| Status::invalid("meta.k8s.io", "PatchOptions", "", &[error]);
    let kind = match media {
        "application/json-patch+json" => PatchKind::Json,
        "application/merge-patch+json" => PatchKind::Merge,
        "application/strategic-merge-patch+json" => PatchKind::Strategic,
        "application/apply-patch+yaml" => {
            if query.get("fieldManager").is_none_or(str::is_empty) {
                let detail = "is required for apply patch";
                return Err(invalid(FieldError::required(&Path::new("fieldManager"), detail)));
            }
            return Ok(PatchKind::Apply { force: query.flag("force") });
        }
        _ => {
            let status = Status::new(Reason::UnsupportedMediaType, "415: Unsupported Media Type");
            return Err(status.with_details(api::status::Details::default()));
        }
    };
    match query.get("force") {
        Some(_) => {
            let detail = "may not be specified for non-apply patch";
            Err(invalid(FieldError::forbidden(&Path::new("force"), detail)))
        }
        None => Ok(kind),
    }
}

/// Old clients put the options into the query.
fn options_from_query(options: &mut DeleteOptions, asked: &RestRequest, dry_run: bool) -> Result<(), Status> {
    if options.grace_period_seconds.is_none() {
        options.grace_period_seconds = asked.query.number("gracePeriodSeconds")?;
    }
    if options.propagation_policy.is_none() && options.orphan_dependents.is_none() {
        options.propagation_policy = asked.query.get("propagationPolicy").map(str::to_owned);
        options.orphan_dependents =
            asked.query.get("orphanDependents").map(|_| asked.query.flag("orphanDependents"));
    }
    if options.dry_run.is_empty() && dry_run {
        options.dry_run.push("All".to_owned());
    }
    Ok(())
}
