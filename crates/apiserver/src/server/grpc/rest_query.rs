//! The query of the REST request that equals a gRPC call, for the call's audit events.

use wire::node::{ExecStart, LogsRequest, PodRef, PortForwardStart};
use wire::objects as pb;

use crate::filters::audit;
use crate::registry::{DeleteOptions, MediaType, decode_options};

/// Gives the audit events of the current call the query of `message`. It must precede admission.
pub(super) fn audited<T: RestQuery>(message: T) -> T {
    audit::set_query(|| message.parameters().encode());
    message
}

/// A message whose options REST carries in the query.
pub(super) trait RestQuery {
    fn parameters(&self) -> Parameters;
}

/// Query parameters. Those with a default value are left out.
#[derive(Default)]
pub(super) struct Parameters(Vec<(&'static str, String)>);

impl Parameters {
    fn optional(mut self, name: &'static str, value: Option<impl ToString>) -> Self {
        self.0.extend(value.map(|value| (name, value.to_string())));
        self
    }

    fn text(self, name: &'static str, value: &str) -> Self {
        self.optional(name, (!value.is_empty()).then_some(value))
    }

    fn flag(self, name: &'static str, is_set: bool) -> Self {
        self.optional(name, is_set.then_some(true))
    }

    fn count(self, name: &'static str, value: u64) -> Self {
        self.optional(name, (value > 0).then_some(value))
    }

    fn selectors(self, labels: &str, fields: &str) -> Self {
        self.text("labelSelector", labels).text("fieldSelector", fields)
    }

    fn container(self, pod: Option<&PodRef>) -> Self {
        self.text("container", pod.map_or("", |pod| pod.container.as_str()))
    }

    fn write_options(self, dry_run: bool, manager: &str, validation: pb::FieldValidation) -> Self {
        let validation = match validation {
            pb::FieldValidation::Unset => "",
            pb::FieldValidation::Ignore => "Ignore",
            pb::FieldValidation::Warn => "Warn",
            pb::FieldValidation::Strict => "Strict",
        };
        self.optional("dryRun", dry_run.then_some("All"))
            .text("fieldManager", manager)
            .text("fieldValidation", validation)
    }

    /// The options stay the request's body, but a dry run must show at the level `Metadata` too.
    fn delete_options(self, json: &[u8]) -> Self {
        let options = decode_options::<DeleteOptions>(None, MediaType::Json, json);
        let is_dry_run = options.is_ok_and(|options| !options.dry_run.is_empty());
        self.optional("dryRun", is_dry_run.then_some("All"))
    }

    /// Sorted by name, as client-go sends them.
    fn encode(mut self) -> String {
        self.0.sort_by_key(|(name, _)| *name);
        form_urlencoded::Serializer::new(String::new()).extend_pairs(self.0).finish()
    }
}

impl RestQuery for pb::GetRequest {
    fn parameters(&self) -> Parameters {
        Parameters::default().text("resourceVersion", &self.resource_version)
    }
}

impl RestQuery for pb::ListRequest {
    fn parameters(&self) -> Parameters {
        Parameters::default()
            .selectors(&self.label_selector, &self.field_selector)
            .text("metricLabelSelector", &self.metric_selector)
            .count("limit", self.limit)
            .text("continue", &self.continue_token)
            .text("resourceVersion", &self.resource_version)
            .text("resourceVersionMatch", &self.resource_version_match)
    }
}

impl RestQuery for pb::WatchRequest {
    fn parameters(&self) -> Parameters {
        Parameters::default()
            .selectors(&self.label_selector, &self.field_selector)
            .text("resourceVersion", &self.resource_version)
            .text("resourceVersionMatch", &self.resource_version_match)
            .flag("allowWatchBookmarks", self.allow_bookmarks)
            .flag("sendInitialEvents", self.send_initial_events)
            .count("timeoutSeconds", self.timeout_seconds.into())
            .flag("watch", true)
    }
}

impl RestQuery for pb::CreateRequest {
    fn parameters(&self) -> Parameters {
        Parameters::default().write_options(self.dry_run, &self.field_manager, self.field_validation())
    }
}

impl RestQuery for pb::UpdateRequest {
    fn parameters(&self) -> Parameters {
        Parameters::default().write_options(self.dry_run, &self.field_manager, self.field_validation())
    }
}

impl RestQuery for pb::PatchRequest {
    fn parameters(&self) -> Parameters {
        Parameters::default()
            .write_options(self.dry_run, &self.field_manager, self.field_validation())
            .flag("force", self.force)
    }
}

impl RestQuery for pb::DeleteRequest {
    fn parameters(&self) -> Parameters {
        Parameters::default().delete_options(&self.options)
    }
}

impl RestQuery for pb::DeleteCollectionRequest {
    fn parameters(&self) -> Parameters {
        Parameters::default()
            .selectors(&self.label_selector, &self.field_selector)
            .delete_options(&self.options)
    }
}

impl RestQuery for LogsRequest {
    fn parameters(&self) -> Parameters {
        Parameters::default()
            .container(self.pod.as_ref())
            .flag("follow", self.follow)
            .flag("previous", self.previous)
            .optional("sinceSeconds", self.since_seconds)
            .text("sinceTime", &self.since_time)
            .flag("timestamps", self.timestamps)
            .optional("tailLines", self.tail_lines)
            .optional("limitBytes", self.limit_bytes)
            .text("stream", &self.stream)
    }
}

impl RestQuery for ExecStart {
    fn parameters(&self) -> Parameters {
        Parameters(self.command.iter().map(|argument| ("command", argument.clone())).collect())
            .container(self.pod.as_ref())
            .flag("stdin", self.stdin)
            .flag("stdout", self.stdout)
            .flag("stderr", self.stderr)
            .flag("tty", self.tty)
    }
}

impl RestQuery for PortForwardStart {
    fn parameters(&self) -> Parameters {
        Parameters::default().optional("ports", Some(self.port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_become_the_query_that_client_go_sends() {
        let pod = Some(PodRef { container: "c".into(), ..PodRef::default() });
        let command = ["sh", "-c", "", "a&b c"].map(str::to_owned).to_vec();
        let exec = ExecStart { pod: pod.clone(), command, stdout: true, ..ExecStart::default() };
        let logs = LogsRequest { pod, follow: true, tail_lines: Some(0), ..LogsRequest::default() };
        let list = pb::ListRequest {
            label_selector: "a=b".into(),
            limit: 500,
            resource_version: "7".into(),
            resource_version_match: "Exact".into(),
            ..pb::ListRequest::default()
        };
        for (parameters, expected) in [
            (exec.parameters(), "command=sh&command=-c&command=&command=a%26b+c&container=c&stdout=true"),
            (logs.parameters(), "container=c&follow=true&tailLines=0"),
            (list.parameters(), "labelSelector=a%3Db&limit=500&resourceVersion=7&resourceVersionMatch=Exact"),
            (pb::DeleteRequest::default().parameters(), ""),
        ] {
            assert_eq!(parameters.encode(), expected);
        }
    }
}
