//! Events that the API server itself reports.

use api::json::Fields as _;
use serde_json::{Value, json};

use super::{ApiService, Body};
use crate::registry::{FieldValidation, MediaType};
use crate::request::{Caller, Target};

pub(crate) struct ServerEvent<'a> {
    /// The Event's `involvedObject`.
    pub(crate) object: Value,
    pub(crate) host: &'a str,
    pub(crate) is_warning: bool,
    pub(crate) reason: &'a str,
    pub(crate) message: &'a str,
}

impl ServerEvent<'_> {
    /// Logs and stores the Event.
    pub(crate) async fn record(self, service: &ApiService) {
        let Self { object, host, is_warning, reason, message } = self;
        if is_warning {
            tracing::warn!(host, reason, "{message}");
        } else {
            tracing::info!(host, reason, "{message}");
        }
        let now = service.registry().clock().now();
        let time = api::time::format(now);
        let event = json!({
            "metadata": {"name": format!("{}.{:x}", object.text("name"), now.as_microsecond())},
            "involvedObject": object, "reason": reason, "message": format!("{message:.1000}"),
            "type": if is_warning { "Warning" } else { "Normal" },
            "source": {"component": "kube-apiserver", "host": host},
            "reportingComponent": "kube-apiserver", "reportingInstance": host,
            "firstTimestamp": time, "lastTimestamp": time, "count": 1,
        })
        .to_string();
        let target = Target {
            version: "v1".to_owned(),
            resource: "events".to_owned(),
            namespace: object["namespace"].as_str().unwrap_or("default").to_owned(),
            ..Target::default()
        };
        let body =
            Body { media: MediaType::Json, bytes: event.as_bytes(), validation: FieldValidation::Strict };
        if let Err(status) = service.create(&Caller::server(), &target, body, false).await {
            tracing::warn!(error = %status.message, reason, "cannot store an Event");
        }
    }
}
