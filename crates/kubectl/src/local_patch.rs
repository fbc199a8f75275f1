//! Applies patches on the client, for `--local`, client-side dry runs and `--overrides`.

use api::Object;
use clap::{Args, ValueEnum};
use client::Patch;
use serde_json::Value;

use crate::error::Error;

#[derive(Clone, Copy, Default, ValueEnum)]
pub(crate) enum PatchType {
    Json,
    #[default]
    Merge,
    Strategic,
}

impl PatchType {
    pub(crate) fn parse(self, text: &str) -> Result<Patch, Error> {
        let body = api::yaml::parse(text).map_err(|error| {
            Error::message(format!("unable to parse {text:?}: {}", api::text::chain(&error)))
        })?;
        Ok(match self {
            Self::Json => Patch::Json(body),
            Self::Merge => Patch::Merge(body),
            Self::Strategic => Patch::Strategic(body),
        })
    }
}

#[derive(Args, Default)]
pub(crate) struct Overrides {
    /// JSON or YAML patch to apply to the generated object
    #[arg(long, value_name = "PATCH", default_value = "")]
    overrides: String,
    /// Patch type of --overrides: json, merge or strategic
    #[arg(long, value_name = "TYPE", default_value = "merge")]
    override_type: PatchType,
}

impl Overrides {
    pub(crate) fn apply(&self, value: Value) -> Result<Value, Error> {
        if self.overrides.is_empty() {
            return Ok(value);
        }
        Ok(patched(&crate::kube::object(value)?, &self.override_type.parse(&self.overrides)?)?.into_value())
    }
}

/// Applies a patch as the server would, without defaulting.
pub(crate) fn patched(object: &Object, patch: &Patch) -> Result<Object, Error> {
    let mut value = object.clone().into_value();
    let outcome = match patch {
        Patch::Json(operations) => api::patch::json_patch(&mut value, operations.to_string().as_bytes()),
        Patch::Merge(patch) | Patch::Apply(patch) => {
            api::patch::merge_patch(&mut value, patch.clone());
            Ok(())
        }
        Patch::Strategic(patch) => {
            let Some((schema, id)) = kustomize::shape(object.api_version(), object.kind()) else {
                return Err(Error::message(format!(
                    "strategic merge patch is not supported for {}, Kind={} locally, try --type merge",
                    object.api_version(),
                    object.kind()
                )));
            };
            match (&mut value, patch.clone()) {
                (Value::Object(object), Value::Object(patch)) => {
                    api::patch::strategic_merge(&schema, id, object, patch)
                }
                _ => return Err(Error::message("a strategic merge patch must be an object")),
            }
        }
    };
    outcome.map_err(|error| Error::message(error.to_string()))?;
    crate::kube::object(value)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn files_are_patched_as_a_server_would() {
        let web = json!({"apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": "web", "finalizers": ["a"]},
            "spec": {"template": {"spec": {
                "containers": [{"name": "a", "image": "a:1", "args": ["x"]}],
                "resourceClaims": [{"name": "r"}]}}}});
        let after = |patch: Patch| {
            let object = Object::from_value(web.clone()).expect("an object");
            patched(&object, &patch).map(Object::into_value).map_err(|error| error.to_string())
        };
        let pod = |containers: Value| json!({"spec": {"template": {"spec": containers}}});
        let merged = after(Patch::Strategic(pod(json!({
            "containers": [{"name": "a", "image": "a:2"}, {"name": "b"}], "resourceClaims": [{"name": "s"}]
        }))))
        .expect("patched");
        assert_eq!(
            merged["spec"]["template"]["spec"],
            json!({"containers": [{"name": "a", "image": "a:2", "args": ["x"]}, {"name": "b"}],
                "resourceClaims": [{"name": "s"}, {"name": "r"}]})
        );
        let finalizers =
            after(Patch::Strategic(json!({"metadata": {"finalizers": ["b"]}}))).expect("patched");
        assert_eq!(finalizers["metadata"]["finalizers"], json!(["b", "a"]));
        let replaced = after(Patch::Merge(pod(json!({"containers": [{"name": "b"}]})))).expect("patched");
        assert_eq!(replaced["spec"]["template"]["spec"]["containers"], json!([{"name": "b"}]));
        let operation = json!([{"op": "replace", "path": "/metadata/name", "value": "x"}]);
        assert_eq!(after(Patch::Json(operation)).expect("patched")["metadata"]["name"], "x");
    }

    #[test]
    fn lists_of_unknown_kinds_are_not_merged() {
        let object =
            Object::from_value(json!({"apiVersion": "example.com/v1", "kind": "A"})).expect("an object");
        let error = patched(&object, &Patch::Strategic(json!({"a": 1}))).expect_err("unknown");
        assert!(error.to_string().ends_with("try --type merge"));
    }
}
