//! Command errors, formatted as upstream's kubectl prints them.

use std::fmt;

use api::{Reason, Status};

/// Why a command failed.
#[derive(Clone, Debug)]
pub(crate) enum Error {
    /// The server refused.
    Server {
        /// What was being done, such as `error when creating "f.yaml"`; may be empty.
        doing: String,
        /// The server's answer.
        status: Status,
    },
    /// The server at this `host:port` refused the connection.
    ConnectionRefused(String),
    /// The server is unreachable, or the connection broke.
    Connection(String),
    /// Printed after `error: `.
    Message(String),
    /// Printed without a prefix.
    Bare(String),
    /// Several, one line each.
    Many(Vec<Error>),
    /// A remote command ended with this code.
    Ended(u8),
    /// An exit code, for a failure that has been reported already.
    Exit(u8),
}

impl Error {
    pub(crate) fn message(text: impl Into<String>) -> Self {
        Self::Message(text.into())
    }

    pub(crate) fn connection(cause: &dyn std::error::Error) -> Self {
        Self::Connection(api::text::chain(cause))
    }

    /// The message without a prefix, for use inside another.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Server { status, .. } => status.message.clone(),
            Self::Message(text) | Self::Connection(text) => text.clone(),
            other => other.to_string(),
        }
    }

    pub(crate) fn is(&self, reason: Reason) -> bool {
        matches!(self, Self::Server { status, .. } if status.reason == reason)
    }

    /// Adds what was being done to a server's answer.
    pub(crate) fn while_doing(self, what: impl Into<String>) -> Self {
        match self {
            Self::Server { status, .. } => Self::Server { doing: what.into(), status },
            other => other,
        }
    }

    pub(crate) fn is_not_found(&self) -> bool {
        self.is(Reason::NotFound)
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.is(Reason::Expired)
    }

    pub(crate) fn is_conflict(&self) -> bool {
        self.is(Reason::Conflict)
    }

    pub(crate) const fn code(&self) -> u8 {
        match self {
            Self::Ended(code) | Self::Exit(code) => *code,
            _ => 1,
        }
    }

    /// Nothing, the only failure, or all of them.
    pub(crate) fn aggregate(mut errors: Vec<Self>) -> Result<(), Self> {
        match errors.len() {
            0 => Ok(()),
            1 => Err(errors.remove(0)),
            _ => Err(Self::Many(errors)),
        }
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Self::Server { doing: String::new(), status }
    }
}

impl From<tonic::Status> for Error {
    fn from(status: tonic::Status) -> Self {
        match std::error::Error::source(&status) {
            Some(cause) => cause.downcast_ref().cloned().unwrap_or_else(|| Self::connection(cause)),
            None => client::of_grpc(&status).into(),
        }
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            Self::Exit(1)
        } else {
            Self::Message(error.to_string())
        }
    }
}

impl From<api::jsonpath::BadPath> for Error {
    fn from(error: api::jsonpath::BadPath) -> Self {
        Self::message(error.to_string())
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Self::Message(format!("unable to decode: {error}"))
    }
}

impl From<client::kubeconfig::KubeconfigError> for Error {
    fn from(error: client::kubeconfig::KubeconfigError) -> Self {
        Self::Message(api::text::chain(&error))
    }
}

impl std::error::Error for Error {}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server { doing, status } => write_status(f, doing, status),
            Self::Message(text) => write!(f, "error: {text}"),
            Self::Bare(text) => f.write_str(text),
            Self::Connection(cause) => write!(f, "Unable to connect to the server: {cause}"),
            Self::ConnectionRefused(server) => write!(
                f,
                "The connection to the server {server} was refused - did you specify the right host or port?"
            ),
            Self::Many(errors) => {
                let line = |error: &Self| match error {
                    Self::Message(text) => text.clone(),
                    Self::Server { doing, status } => server_message(doing, status),
                    other => other.to_string(),
                };
                f.write_str(
                    &errors.iter().map(line).filter(|line| !line.is_empty()).collect::<Vec<_>>().join("\n"),
                )
            }
            Self::Ended(code) => write!(f, "command terminated with exit code {code}"),
            Self::Exit(_) => Ok(()),
        }
    }
}

fn server_message(doing: &str, status: &Status) -> String {
    let reason = if status.reason == Reason::Unknown {
        String::new()
    } else {
        format!(" ({})", status.reason.as_str())
    };
    format!(
        "Error from server{reason}: {doing}{}{}",
        if doing.is_empty() { "" } else { ": " },
        status.message
    )
}

fn write_status(f: &mut fmt::Formatter<'_>, doing: &str, status: &Status) -> fmt::Result {
    let details = status.details.as_deref();
    match (status.reason, details) {
        (Reason::Unauthorized, _) => {
            write!(f, "error: You must be logged in to the server ({})", status.message)
        }
        (Reason::Invalid, Some(details)) if !details.causes.is_empty() => {
            if details.kind.is_empty() && details.name.is_empty() {
                f.write_str("The request is invalid")?;
            } else {
                write!(f, "The {} {:?} is invalid", details.kind, details.name)?;
            }
            let line = |cause: &api::status::Cause| {
                if cause.field.is_empty() {
                    cause.message.clone()
                } else {
                    format!("{}: {}", cause.field, cause.message)
                }
            };
            match details.causes.as_slice() {
                [only] => write!(f, ": {}", line(only)),
                several => {
                    writeln!(f, ": ")?;
                    let lines: Vec<_> = several.iter().map(|cause| format!("* {}", line(cause))).collect();
                    f.write_str(&lines.join("\n"))
                }
            }
        }
        (Reason::Invalid, _) => write!(f, "The request is invalid: {}", status.message),
        _ => f.write_str(&server_message(doing, status)),
    }
}

impl From<kustomize::BuildError> for Error {
    fn from(error: kustomize::BuildError) -> Self {
        Self::message(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_read_as_kubectls() {
        let missing = Error::from(Status::not_found("", "pods", "x"));
        assert_eq!(missing.to_string(), r#"Error from server (NotFound): pods "x" not found"#);
        assert_eq!(
            missing.while_doing(r#"error when deleting "f""#).to_string(),
            r#"Error from server (NotFound): error when deleting "f": pods "x" not found"#
        );
        assert_eq!(
            Error::from(Status::unauthorized()).to_string(),
            "error: You must be logged in to the server (Unauthorized)"
        );
        let path = api::Path::new("spec");
        let invalid = Status::invalid("", "Pod", "p", &[api::FieldError::required(&path.child("x"), "say")]);
        assert_eq!(
            Error::from(invalid).to_string(),
            r#"The Pod "p" is invalid: spec.x: Required value: say"#
        );
    }
}
