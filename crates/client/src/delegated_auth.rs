//! Delegated authentication and authorization, for a daemon's own HTTPS port.

use api::Status;
use api::types::authentication::v1::{TokenReview, UserInfo};
use api::types::authorization::v1::SubjectAccessReview;
use http::StatusCode;
use serde_json::{Value, json};

use crate::verbs::{Client, WriteOptions, target};

impl Client {
    /// Asks the API server whether a bearer token may GET a non-resource path: 200, 401, 403, or 503
    /// if it cannot be asked.
    pub async fn review_bearer(self, token: String, path: String) -> StatusCode {
        let review = async {
            let authenticated = self.review::<TokenReview>(json!({"token": token})).await?;
            if authenticated["authenticated"] != true {
                return Ok(StatusCode::UNAUTHORIZED);
            }
            let user: UserInfo =
                serde_json::from_value(authenticated["user"].clone()).map_err(Status::internal)?;
            let access = json!({
                "user": user.username, "uid": user.uid, "groups": user.groups, "extra": user.extra,
                "nonResourceAttributes": {"verb": "get", "path": path},
            });
            let is_allowed = self.review::<SubjectAccessReview>(access).await?["allowed"] == true;
            Ok(if is_allowed { StatusCode::OK } else { StatusCode::FORBIDDEN })
        };
        review.await.unwrap_or_else(|error: Status| {
            tracing::warn!(%error, path, "cannot authorize a request");
            StatusCode::SERVICE_UNAVAILABLE
        })
    }

    /// Creates a review and returns its status.
    async fn review<K: api::Resource>(&self, spec: Value) -> Result<Value, Status> {
        let body = json!({"apiVersion": K::API_VERSION, "kind": K::KIND, "spec": spec}).to_string();
        let created = self.create_json(target::<K>("", ""), body.into(), &WriteOptions::default()).await?;
        Ok(serde_json::from_slice::<Value>(&created.json).map_err(Status::internal)?["status"].take())
    }
}
