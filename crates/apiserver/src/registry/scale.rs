//! The `scale` subresource: a view of any kind that has replicas.

use std::sync::{Arc, LazyLock};

use api::managed::{managers_from_scale, managers_to_scale};
use api::{FieldError, Object, Path, Status};
use resources::descriptor::ScalePaths;
use resources::{Descriptor, Strategy, metadata};
use serde_json::{Value, json};

use super::input::Input;
use super::write_request::{WriteRequest, objects};
use super::{Registry, Written, update};
use crate::admission::Request;
use crate::request::Address;

/// The replicas in the Scale of a custom resource that has none, as upstream.
const NO_REPLICAS: i32 = i32::MIN;

/// `autoscaling/v1` `Scale`, which is no resource of its own.
pub(crate) static KIND: LazyLock<Arc<Descriptor>> = LazyLock::new(|| {
    struct Scale;
    impl Strategy for Scale {
        fn name_errors(&self, _name: &str, _prefix: bool) -> Vec<String> {
            Vec::new()
        }
    }
    let shape = || {
        let schema = resources::schema();
        let scale = schema.find("autoscaling/v1.Scale").expect("the API tables have it");
        (Arc::clone(&schema), scale)
    };
    Arc::new(Descriptor {
        group: "autoscaling".to_owned(),
        version: "v1".to_owned(),
        resource: "scale".to_owned(),
        kind: "Scale".to_owned(),
        singular: String::new(),
        short_names: Vec::new(),
        categories: Vec::new(),
        namespaced: true,
        verbs: Vec::new(),
        subresources: Vec::new(),
        columns: Vec::new(),
        shape: Arc::new(LazyLock::new(Box::new(shape))),
        storage: Default::default(),
        stored_version: String::new(),
        conversion: None,
        strategy: Arc::new(Scale),
    })
});

/// An object whose `scale` is written.
pub(super) struct ScaleView<'a> {
    address: &'a Address,
    paths: &'a ScalePaths,
    parent: Object,
}

impl Registry {
    /// For a write to `scale`, replaces the old object by its Scale.
    pub(super) fn scale_view<'a>(
        &self,
        write: WriteRequest<'a>,
        input: &Input<'_>,
        old: &mut Option<Object>,
    ) -> Option<ScaleView<'a>> {
        let address = write.address;
        let paths = address.kind.subresource(write.subresource()).and_then(|one| one.scale.as_ref());
        let (Some(paths), Some(old), false) = (paths, old, matches!(input, Input::Transform(_))) else {
            return None;
        };
        let mut scale = of(old, paths);
        if at(old, &paths.spec_replicas).is_none() {
            scale.set_at(&["spec", "replicas"], NO_REPLICAS);
        }
        managers_to_scale(old, &mut scale, &|version| self.replicas_path(&address.kind, version));
        Some(ScaleView { address, paths, parent: std::mem::replace(old, scale) })
    }

    fn replicas_path(&self, kind: &Descriptor, api_version: &str) -> Option<Vec<String>> {
        let kind = self.kinds.version_of(kind, api_version)?;
        Some(kind.subresource("scale")?.scale.as_ref()?.spec_replicas.clone())
    }
}

impl ScaleView<'_> {
    pub(super) fn kind(&self) -> &Arc<Descriptor> {
        &KIND
    }

    /// Replaces the Scales of a request by the object before and after scaling.
    pub(super) fn write_to_parent(
        &self,
        registry: &Registry,
        request: &mut Request<'_>,
    ) -> Result<(), Status> {
        let (scale, _) = objects(request)?;
        // A webhook may have left replicas of another type, which must not count as zero.
        KIND.conform(scale).map_err(Status::internal)?;
        let replicas = scale.integer(&["spec", "replicas"]).unwrap_or(0);
        self.validate(scale, replicas)?;
        let mut new = self.parent.clone();
        new.set_at(&self.paths.spec_replicas.iter().map(String::as_str).collect::<Vec<_>>(), replicas);
        if !scale.resource_version().is_empty() {
            new.set_at(&["metadata", "resourceVersion"], scale.resource_version());
        }
        managers_from_scale(&mut new, scale, &|version| registry.replicas_path(&self.address.kind, version));
        (request.object, request.old) = (Some(new), Some(self.parent.clone()));
        Ok(())
    }

    fn validate(&self, scale: &Object, replicas: i64) -> Result<(), Status> {
        update::check_uid(self.address, scale, Some(&self.parent))?;
        if self.address.kind.strategy.document().is_some() {
            // The strategy of a custom resource checks the value at its path.
            let field = self.paths.spec_replicas.join(".");
            return match replicas == i64::from(NO_REPLICAS) {
                true => {
                    Err(Status::bad_request(format!("the spec replicas field \".{field}\" cannot be empty")))
                }
                false => Ok(()),
            };
        }
        let mut errors = metadata::validate(&KIND, scale);
        if replicas < 0 {
            errors.push(FieldError::invalid(
                &Path::new("spec").child("replicas"),
                replicas,
                metadata::NOT_NEGATIVE,
            ));
        }
        if errors.is_empty() { Ok(()) } else { Err(KIND.invalid(&self.address.name, &errors)) }
    }

    /// Replaces the objects of a request by their Scales, and returns them.
    pub(super) fn show_to_admission(&self, request: &mut Request<'_>) -> (Option<Object>, Option<Object>) {
        let show = |slot: &mut Option<Object>| {
            let parent = slot.take();
            *slot = parent.as_ref().map(|parent| of(parent, self.paths));
            parent
        };
        (show(&mut request.object), show(&mut request.old))
    }

    /// The response to a write: the Scale of what was stored, if a Scale was written.
    pub(super) fn response(view: Option<Self>, written: Written) -> Result<Written, Status> {
        let Some(view) = view else { return Ok(written) };
        let object = Object::from_slice(&written.json).map_err(Status::internal)?;
        Ok(Written { json: of(&object, view.paths).to_vec().into(), ..written })
    }
}

/// The response to a read of the subresource.
///
/// # Errors
/// A custom resource lacks its replicas field. A zero would make an HPA stop scaling it silently.
pub(crate) fn read(object: &Object, paths: &ScalePaths) -> Result<Object, Status> {
    if at(object, &paths.spec_replicas).is_none() {
        let field = paths.spec_replicas.join(".");
        return Err(Status::internal(format!("the spec replicas field \".{field}\" does not exist")));
    }
    Ok(of(object, paths))
}

fn at<'a>(object: &'a Object, path: &[String]) -> Option<&'a Value> {
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    object.at(&path)
}

/// `autoscaling/v1` `Scale` of an object.
fn of(object: &Object, paths: &ScalePaths) -> Object {
    let number = |path: &[String]| at(object, path).and_then(Value::as_i64).unwrap_or(0);
    let selector = match at(object, &paths.selector) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Object(map))
            if !map.contains_key("matchLabels") && !map.contains_key("matchExpressions") =>
        {
            let pairs: Vec<String> = map
                .iter()
                .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
                .collect();
            pairs.join(",")
        }
        Some(value) => serde_json::from_value(value.clone())
            .ok()
            .and_then(|selector| api::LabelSelector::from_api(Some(&selector)).ok())
            .map(|selector| selector.to_string())
            .unwrap_or_default(),
        None => String::new(),
    };
    let mut metadata = json!({});
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        if let Some(value) = object.at(&["metadata", field]) {
            metadata[field] = value.clone();
        }
    }
    let mut status = json!({"replicas": number(&paths.status_replicas)});
    if !selector.is_empty() {
        status["selector"] = selector.into();
    }
    let mut scale = Object::default();
    scale.set("apiVersion", "autoscaling/v1");
    scale.set("kind", "Scale");
    scale.set("metadata", metadata);
    let replicas = number(&paths.spec_replicas);
    // Upstream's Scale omits a zero. So it has no manager, and the next apply has no conflict.
    scale.set("spec", if replicas == 0 { json!({}) } else { json!({"replicas": replicas}) });
    scale.set("status", status);
    scale
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sized(replicas: Option<i64>) -> Object {
        let spec = replicas.map_or(json!({}), |replicas| json!({"replicas": replicas}));
        Object::from_value(json!({"spec": spec})).unwrap()
    }

    #[test]
    fn missing_replicas_are_an_error() {
        let catalogue = resources::Catalogue::built_in();
        let scale = catalogue.find("apps", "v1", "deployments").unwrap().subresource("scale");
        let paths = scale.unwrap().scale.as_ref().unwrap();
        assert_eq!(read(&sized(None), paths).unwrap_err().code, 500);
        assert!(read(&sized(Some(0)), paths).is_ok());
    }
}
