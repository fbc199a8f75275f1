//! One object that a command acts on.

use std::sync::Arc;

use api::Object;
use client::Target;

use crate::connection::discovery::Resource;
use crate::error::Error;

/// An object's resource type, name and origin, like cli-runtime's `resource.Info`.
#[derive(Clone, Debug)]
pub(crate) struct Info {
    pub(crate) resource: Arc<Resource>,
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// The object as a file has it, or as the server had it.
    pub(crate) object: Option<Object>,
    /// The file.
    pub(crate) source: Option<String>,
}

impl Info {
    pub(crate) fn new(resource: Arc<Resource>, object: Object) -> Self {
        Self {
            resource,
            namespace: object.namespace().to_owned(),
            name: object.name().to_owned(),
            object: Some(object),
            source: None,
        }
    }

    pub(crate) fn target(&self) -> Target {
        self.resource.target(&self.namespace, &self.name)
    }

    /// `deployment.apps/web`.
    pub(crate) fn label(&self) -> String {
        format!("{}/{}", self.resource.label(), self.name)
    }

    /// Adds the file to an error.
    pub(crate) fn add_source(&self, doing: &str, error: Error) -> Error {
        match &self.source {
            Some(source) => error.while_doing(format!("error when {doing} {source:?}")),
            None => error,
        }
    }
}
