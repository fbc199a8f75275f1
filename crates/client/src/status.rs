//! Conversion between Kubernetes and gRPC statuses.

use api::{Reason, Status};
use http::StatusCode;
use tonic::Code;

/// A Kubernetes status as a gRPC one.
#[must_use]
pub fn to_grpc(status: &Status) -> tonic::Status {
    let code = match status.reason {
        Reason::Unauthorized => Code::Unauthenticated,
        Reason::Forbidden => Code::PermissionDenied,
        Reason::NotFound => Code::NotFound,
        Reason::AlreadyExists => Code::AlreadyExists,
        Reason::Conflict => Code::Aborted,
        Reason::Gone | Reason::Expired => Code::OutOfRange,
        Reason::BadRequest | Reason::Invalid | Reason::NotAcceptable | Reason::UnsupportedMediaType => {
            Code::InvalidArgument
        }
        Reason::RequestEntityTooLarge | Reason::TooManyRequests => Code::ResourceExhausted,
        Reason::MethodNotAllowed => Code::Unimplemented,
        Reason::Timeout => Code::DeadlineExceeded,
        Reason::ServiceUnavailable | Reason::ServerTimeout => Code::Unavailable,
        _ => Code::Internal,
    };
    // The details carry all; the message is for people who see only gRPC.
    let message: String = status.message.chars().take(1024).collect();
    tonic::Status::with_details(code, message, status.to_bytes().into())
}

/// The Kubernetes status inside a gRPC one; transport errors become what REST
/// clients would see.
#[must_use]
pub fn of_grpc(status: &tonic::Status) -> Status {
    if !status.details().is_empty()
        && let Some(found) =
            serde_json::from_slice(status.details()).ok().as_ref().and_then(Status::from_json)
    {
        return found;
    }
    if let Some(code) = http_status(status) {
        return of_http(code);
    }
    let reason = match status.code() {
        Code::Unauthenticated => Reason::Unauthorized,
        Code::PermissionDenied => Reason::Forbidden,
        Code::Unavailable => Reason::ServiceUnavailable,
        Code::DeadlineExceeded | Code::Cancelled => Reason::Timeout,
        Code::ResourceExhausted => Reason::TooManyRequests,
        Code::Unimplemented => Reason::MethodNotAllowed,
        _ => Reason::Unknown,
    };
    let mut message = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        let text = error.to_string();
        if !message.contains(&text) {
            message = format!("{message}: {text}");
        }
        source = error.source();
    }
    Status::new(reason, message)
}

/// The HTTP status of a response that was not gRPC, such as a load balancer's error page. tonic
/// reports it only in the text of its decoding error.
fn http_status(status: &tonic::Status) -> Option<StatusCode> {
    let markers = ["while receiving response with status: ", "mapped from HTTP status code "];
    let (_, rest) = markers.iter().find_map(|marker| status.message().split_once(marker))?;
    rest.get(..3)?.parse().ok()
}

fn of_http(code: StatusCode) -> Status {
    let reason = match code.as_u16() {
        400 => Reason::BadRequest,
        401 => Reason::Unauthorized,
        403 => Reason::Forbidden,
        // Not NotFound, which callers take to mean that the object is gone.
        404 | 405 | 415 | 501 => Reason::MethodNotAllowed,
        408 | 504 => Reason::Timeout,
        413 => Reason::RequestEntityTooLarge,
        429 => Reason::TooManyRequests,
        502 | 503 => Reason::ServiceUnavailable,
        _ => Reason::Unknown,
    };
    Status::new(reason, format!("the server answered with HTTP {code} instead of gRPC"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_survives_grpc() {
        let status = Status::not_found("apps", "deployments", "web");
        assert_eq!(of_grpc(&to_grpc(&status)), status);
    }

    #[test]
    fn a_transport_error_becomes_unavailable() {
        assert_eq!(of_grpc(&tonic::Status::unavailable("down")).reason, Reason::ServiceUnavailable);
    }
}
