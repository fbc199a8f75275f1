//! `AdmissionReview`: what a webhook is asked, and what it answers.

use base64::Engine as _;
use bytes::Bytes;
use serde::Deserialize as _;
use serde_json::{Map, Value, json};

use crate::admission::Request;
use crate::admission::expressions::attributes;
use crate::admission::metrics::Step;
use crate::json_strings::texts;

const JSON_PATCH: &str = "JSONPatch";

/// The versions of the review that are spoken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Version {
    #[default]
    V1,
    V1Beta1,
}

impl Version {
    /// The first of a webhook's versions that is known here.
    pub(super) fn first_known(list: &Value) -> Option<Self> {
        list.as_array().into_iter().flatten().find_map(|one| match one.as_str() {
            Some("v1") => Some(Self::V1),
            Some("v1beta1") => Some(Self::V1Beta1),
            _ => None,
        })
    }

    const fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "admission.k8s.io/v1",
            Self::V1Beta1 => "admission.k8s.io/v1beta1",
        }
    }
}

/// The body of a call, and the uid that its answer must have.
pub(super) fn request(of: &Request<'_>, version: Version) -> (String, Bytes) {
    let uid = uuid::Uuid::new_v4().to_string();
    let object =
        |object: &Option<api::Object>| object.as_ref().map_or(Value::Null, |one| one.clone().into_value());
    let mut asked = attributes(of);
    asked["uid"] = uid.as_str().into();
    asked["object"] = object(&of.object);
    asked["oldObject"] = object(&of.old);
    let review = json!({"kind": "AdmissionReview", "apiVersion": version.api_version(), "request": asked});
    (uid, review.to_string().into())
}

/// What a webhook says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Answer {
    /// The status of a refusal.
    pub(super) denied: Option<Value>,
    /// A JSON patch.
    pub(super) patch: Option<Vec<u8>>,
    pub(super) warnings: Vec<String>,
    /// For the audit log, without the webhook's name.
    pub(super) annotations: Vec<(String, String)>,
    /// It failed, and that is let pass.
    pub(super) has_failed: bool,
}

/// Reads a response with the checks of upstream's `VerifyAdmissionResponse`.
pub(super) fn answer(body: &[u8], uid: &str, version: Version, step: Step) -> Result<Answer, String> {
    let invalid = |why: String| format!("received invalid webhook response: {why}");
    let review: Value = serde_json::from_slice(body)
        .map_err(|error| format!("failed to call webhook: the response is not valid JSON: {error}"))?;
    verify(&review, uid, version).map_err(invalid)?;
    let response = &review["response"];
    let patch = bytes(&response["patch"]).map_err(|error| invalid(format!("response.patch: {error}")))?;
    let patch_type = match version {
        Version::V1 => {
            let patch_type = response["patchType"].as_str();
            verify_patch(step, !patch.is_empty(), patch_type).map_err(|why| invalid(why.to_owned()))?;
            patch_type.unwrap_or_default()
        }
        Version::V1Beta1 => JSON_PATCH,
    };
    let allowed = response["allowed"].as_bool().unwrap_or_default();
    let denied = (!allowed).then(|| match &response["status"] {
        Value::Null => json!({}),
        status => status.clone(),
    });
    let patch = if allowed && step == Step::Mutate { decode_patch(patch, patch_type)? } else { None };
    let warnings = texts(&response["warnings"]);
    let annotations = response["auditAnnotations"].as_object().into_iter().flatten();
    let annotations = annotations.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
    Ok(Answer { denied, patch, warnings, annotations: annotations.collect(), has_failed: false })
}

/// A v1beta1 response may leave out its `uid`, `apiVersion` and `kind`.
fn verify(review: &Value, uid: &str, version: Version) -> Result<(), String> {
    let response = &review["response"];
    if !response.is_object() {
        return Err("webhook response was absent".to_owned());
    }
    let found = response["uid"].as_str().unwrap_or_default();
    if version == Version::V1 && found != uid {
        return Err(format!("expected response.uid={uid:?}, got {found:?}"));
    }
    let [api_version, kind] = ["apiVersion", "kind"].map(|field| review[field].as_str().unwrap_or_default());
    let fits =
        |found: &str, wanted: &str| found == wanted || (found.is_empty() && version == Version::V1Beta1);
    if fits(api_version, version.api_version()) && fits(kind, "AdmissionReview") {
        return Ok(());
    }
    let (group, found) = api_version.split_once('/').unwrap_or(("", api_version));
    Err(format!(
        "expected webhook response of {}, Kind=AdmissionReview, got {group}/{found}, Kind={kind}",
        version.api_version()
    ))
}

fn verify_patch(step: Step, has_patch: bool, patch_type: Option<&str>) -> Result<(), &'static str> {
    match (step == Step::Mutate, has_patch, patch_type) {
        (true, true, None) => Err("webhook returned response.patch but not response.patchType"),
        (true, false, Some(_)) => Err("webhook returned response.patchType but not response.patch"),
        (true, true, Some("")) => Err("webhook returned invalid response.patchType of \"\""),
        (false, true, _) => Err("validating webhook may not return response.patch"),
        (false, false, Some(_)) => Err("validating webhook may not return response.patchType"),
        _ => Ok(()),
    }
}

/// The patch, if it has operations. An undecodable one is a failed call, which `failurePolicy` may ignore.
fn decode_patch(patch: Vec<u8>, patch_type: &str) -> Result<Option<Vec<u8>>, String> {
    if patch.is_empty() {
        return Ok(None);
    }
    let operations: Option<Vec<Map<String, Value>>> = serde_json::from_slice(&patch)
        .map_err(|error| format!("received undecodable patch in webhook response: {error}"))?;
    if operations.unwrap_or_default().is_empty() {
        return Ok(None);
    }
    if patch_type == JSON_PATCH {
        Ok(Some(patch))
    } else {
        Err(format!("unsupported patch type {patch_type:?}"))
    }
}

/// Bytes as Go reads them: base64, or a list of numbers, which is how kube-rs
/// writes a patch.
fn bytes(value: &Value) -> Result<Vec<u8>, String> {
    match value {
        Value::Null => Ok(Vec::new()),
        Value::String(text) => {
            base64::engine::general_purpose::STANDARD.decode(text).map_err(|error| error.to_string())
        }
        other => Vec::deserialize(other).map_err(|error| error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATCH: &[u8] = br#"[{"op":"remove","path":"/a"}]"#;

    fn read(step: Step, response: Value) -> Result<Answer, String> {
        let review =
            json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "response": response});
        answer(review.to_string().as_bytes(), "u", Version::V1, step)
    }

    fn patching(patch: Value, patch_type: Option<&str>) -> Value {
        json!({"uid": "u", "allowed": true, "patchType": patch_type, "patch": patch})
    }

    #[test]
    fn answers_are_read() {
        let response =
            json!({"uid": "u", "allowed": true, "warnings": ["w"], "auditAnnotations": {"k": "v"}});
        let expected = Answer {
            warnings: vec!["w".to_owned()],
            annotations: vec![("k".to_owned(), "v".to_owned())],
            ..Answer::default()
        };
        assert_eq!(read(Step::Validate, response), Ok(expected));
        let denied = read(Step::Validate, json!({"uid": "u", "allowed": false, "status": {"message": "no"}}));
        assert_eq!(denied.expect("reads").denied, Some(json!({"message": "no"})));
        let base64 = base64::engine::general_purpose::STANDARD.encode(PATCH);
        for (patch, expected) in
            [(json!(base64), Some(PATCH)), (json!(PATCH), Some(PATCH)), (json!("W10="), None)]
        {
            let patched = read(Step::Mutate, patching(patch, Some(JSON_PATCH))).expect("reads");
            assert_eq!(patched.patch.as_deref(), expected);
        }
    }

    #[test]
    fn invalid_responses_fail_the_call() {
        for (step, response, message) in [
            (Step::Mutate, json!(null), "webhook response was absent"),
            (Step::Mutate, json!({"uid": "x", "allowed": true}), r#"expected response.uid="u", got "x""#),
            (Step::Mutate, patching(json!([256]), Some(JSON_PATCH)), "response.patch: "),
            (Step::Mutate, patching(json!("!"), Some(JSON_PATCH)), "response.patch: "),
            (Step::Mutate, patching(json!(PATCH), None), "but not response.patchType"),
            (Step::Mutate, patching(json!(null), Some(JSON_PATCH)), "patchType but not response.patch"),
            (Step::Mutate, patching(json!(PATCH), Some("Merge")), "unsupported patch type"),
            (Step::Mutate, patching(json!("e30="), Some(JSON_PATCH)), "undecodable patch"),
            (Step::Validate, patching(json!(PATCH), Some(JSON_PATCH)), "may not return response.patch"),
            (Step::Validate, patching(json!(null), Some(JSON_PATCH)), "may not return response.patchType"),
        ] {
            let error = read(step, response).expect_err(message);
            assert!(error.contains(message), "{error}");
        }
        assert!(answer(b"", "u", Version::V1, Step::Mutate).is_err());
    }

    #[test]
    fn only_v1beta1_may_leave_out_its_type() {
        let bare = json!({"response": {"uid": "u", "allowed": true, "patch": PATCH}}).to_string();
        let patch = |version, step| answer(bare.as_bytes(), "u", version, step).map(|answer| answer.patch);
        assert_eq!(patch(Version::V1Beta1, Step::Mutate), Ok(Some(PATCH.to_vec())));
        assert_eq!(patch(Version::V1Beta1, Step::Validate), Ok(None));
        assert!(patch(Version::V1, Step::Mutate).expect_err("no type").ends_with("got /, Kind="));
    }
}
