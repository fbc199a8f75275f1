//! `ConversionReview`: what a webhook is asked to convert, and what it made of it.
//! Messages are those of `k8s.io/apiextensions-apiserver/pkg/apiserver/conversion`.

use api::Object;
use bytes::Bytes;
use serde_json::{Map, Value, json};

/// The body of a call.
pub(super) fn request(uid: &str, version: &str, wanted: &str, objects: &[Object]) -> Bytes {
    let objects: Vec<&Map<String, Value>> = objects.iter().map(Object::as_map).collect();
    let review = json!({
        "kind": "ConversionReview", "apiVersion": format!("apiextensions.k8s.io/{version}"),
        "request": {"uid": uid, "desiredAPIVersion": wanted, "objects": objects},
    });
    review.to_string().into()
}

/// The converted objects of an answer, as many as were asked for and each the
/// same one as before.
pub(super) fn answer(
    body: &[u8],
    (uid, version): (&str, &str),
    wanted: &str,
    originals: &[Object],
) -> Result<Vec<Object>, String> {
    let mut review: Value =
        serde_json::from_slice(body).map_err(|error| format!("invalid response: {error}"))?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (kind, api_version) = (text(&review["kind"]), text(&review["apiVersion"]));
    // Webhooks of v1beta1 never had to name the type.
    if version == "v1"
        && (kind.as_str(), api_version.as_str()) != ("ConversionReview", "apiextensions.k8s.io/v1")
    {
        return Err(format!(
            "expected webhook response of apiextensions.k8s.io/{version}, Kind=ConversionReview, got {api_version}, Kind={kind}"
        ));
    }
    let response = &mut review["response"];
    if !response.is_object() {
        return Err("no response provided".to_owned());
    }
    if version == "v1" && response["uid"] != uid {
        return Err(format!("expected response.uid={uid:?}, got {}", response["uid"]));
    }
    let result = &response["result"];
    if result["status"] != "Success" {
        return Err(match text(&result["message"]) {
            message if !message.is_empty() => message,
            _ => format!("response.result.status was '{}', not 'Success'", text(&result["status"])),
        });
    }
    let Value::Array(objects) = response["convertedObjects"].take() else {
        return Err(count(0, originals.len()));
    };
    if objects.len() != originals.len() {
        return Err(count(objects.len(), originals.len()));
    }
    let pairs = objects.into_iter().zip(originals).enumerate();
    pairs.map(|(index, (object, original))| taken(index, object, original, wanted)).collect()
}

fn count(given: usize, wanted: usize) -> String {
    format!("returned {given} objects, expected {wanted}")
}

/// One converted object, if it is the one that was sent. Of its metadata a
/// webhook changes labels and annotations only.
fn taken(index: usize, object: Value, original: &Object, wanted: &str) -> Result<Object, String> {
    let invalid = |why: String| format!("returned invalid converted object at index {index}: {why}");
    let mut object = Object::from_value(object).map_err(|error| invalid(error.to_string()))?;
    for (field, expected, given) in
        [("groupVersion", wanted, object.api_version()), ("kind", original.kind(), object.kind())]
    {
        if given != expected {
            return Err(invalid(format!("invalid {field} (expected {expected}, received {given})")));
        }
    }
    for (field, shown) in [("name", "name"), ("namespace", "namespace"), ("uid", "UID")] {
        let (given, kept) = (object.text(&["metadata", field]), original.text(&["metadata", field]));
        if given != kept {
            return Err(invalid(format!("must have the same {shown}: {kept} != {given}")));
        }
    }
    let metadata = restored_metadata(&object, original)
        .map_err(|why| format!("returned invalid metadata in object at index {index}: {why}"))?;
    object.set("metadata", metadata);
    Ok(object)
}

/// The original's metadata with the converted object's labels and annotations, which must be valid.
fn restored_metadata(converted: &Object, original: &Object) -> Result<Map<String, Value>, String> {
    let mut metadata = original.get("metadata").and_then(Value::as_object).cloned().unwrap_or_default();
    for field in ["labels", "annotations"] {
        let Some(given) = converted.at(&["metadata", field]).filter(|given| !given.is_null()) else {
            metadata.remove(field);
            continue;
        };
        if !given.as_object().is_some_and(|map| map.values().all(Value::is_string)) {
            return Err(format!("metadata.{field} must be a map of strings"));
        }
        if metadata.get(field) != Some(given) {
            if let Some(error) = resources::custom::converted_metadata_errors(field, given).first() {
                return Err(error.to_string());
            }
            metadata.insert(field.to_owned(), given.clone());
        }
    }
    Ok(metadata)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(value: Value) -> Object {
        Object::from_value(value).expect("an object")
    }

    fn original() -> Object {
        object(json!({"apiVersion": "x.io/v1", "kind": "W", "metadata":
            {"name": "w", "namespace": "n", "uid": "1", "finalizers": ["f"], "labels": {"a": "b"}}}))
    }

    fn read(response: Value) -> Result<Vec<Object>, String> {
        let review = json!({"kind": "ConversionReview", "apiVersion": "apiextensions.k8s.io/v1", "response": response});
        answer(review.to_string().as_bytes(), ("u", "v1"), "x.io/v2", &[original()])
    }

    fn with(object: Value) -> Value {
        json!({"uid": "u", "result": {"status": "Success"}, "convertedObjects": [object]})
    }

    #[test]
    fn metadata_is_kept_but_for_labels_and_annotations() {
        let found = read(with(json!({"apiVersion": "x.io/v2", "kind": "W", "new": 1, "metadata":
            {"name": "w", "namespace": "n", "uid": "1", "labels": {"c": "d"}, "resourceVersion": "9"}})));
        let wanted = object(json!({"apiVersion": "x.io/v2", "kind": "W", "new": 1, "metadata":
            {"name": "w", "namespace": "n", "uid": "1", "finalizers": ["f"], "labels": {"c": "d"}}}));
        assert_eq!(found, Ok(vec![wanted]));
    }

    #[test]
    fn answers_that_are_none() {
        let metadata = json!({"name": "w", "namespace": "n", "uid": "1"});
        for (response, why) in [
            (Value::Null, "no response provided"),
            (json!({"uid": "x"}), "expected response.uid=\"u\", got \"x\""),
            (json!({"uid": "u", "result": {"status": "Failure", "message": "no"}}), "no"),
            (json!({"uid": "u", "result": {}}), "response.result.status was '', not 'Success'"),
            (
                json!({"uid": "u", "result": {"status": "Success"}, "convertedObjects": []}),
                "returned 0 objects, expected 1",
            ),
            (
                with(json!({"apiVersion": "x.io/v1", "kind": "W", "metadata": metadata})),
                "returned invalid converted object at index 0: invalid groupVersion (expected x.io/v2, received x.io/v1)",
            ),
            (
                with(json!({"apiVersion": "x.io/v2", "kind": "V", "metadata": metadata})),
                "returned invalid converted object at index 0: invalid kind (expected W, received V)",
            ),
            (
                with(json!({"apiVersion": "x.io/v2", "kind": "W", "metadata": {"name": "other"}})),
                "returned invalid converted object at index 0: must have the same name: w != other",
            ),
            (
                with(json!({"apiVersion": "x.io/v2", "kind": "W", "metadata":
                    {"name": "w", "namespace": "n", "uid": "1", "labels": {"a": "-"}}})),
                "returned invalid metadata in object at index 0: metadata.labels: Invalid value",
            ),
            (with(json!(1)), "returned invalid converted object at index 0: not a JSON object"),
        ] {
            let told = read(response.clone()).expect_err(why);
            assert!(told.starts_with(why.split(": not").next().unwrap_or_default()), "{response}: {told}");
        }
        assert!(answer(b"{", ("u", "v1"), "x.io/v2", &[original()]).is_err());
    }
}
