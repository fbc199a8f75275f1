//! Content negotiation by `Accept` and `Content-Type`.

use api::{Reason, Status};
use http::{HeaderMap, HeaderValue, header};

use super::protobuf;
use crate::registry::{MediaType, MetaVersion};
use crate::server::openapi::wire;

const ACCEPTED: &str = "only the following media types are accepted: application/json, application/yaml";

/// What an answer is made of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Form {
    /// The object as it is.
    #[default]
    Object,
    /// `meta.k8s.io` `Table`.
    Table(MetaVersion),
    /// `meta.k8s.io` `PartialObjectMetadata`, or the list of it.
    Metadata(MetaVersion),
    /// `apidiscovery.k8s.io` `APIGroupDiscoveryList`.
    Discovery,
}

/// What the client accepts, of what the server has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Accept {
    /// The encoding.
    pub media: MediaType,
    /// What it is made of.
    pub form: Form,
    /// Whether large answers may be compressed.
    pub gzip: bool,
}

/// What a request can be answered with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Offer {
    /// Objects in any form, or discovery.
    Any,
    /// The same, of built-in kinds: they have a protobuf encoding.
    BuiltIn,
    /// The same, of custom resources: only their metadata has a protobuf encoding.
    Custom,
    /// Built-in objects that are never stored, as they are.
    Bare,
    /// An OpenAPI document.
    Document,
}

impl Accept {
    /// Chooses the best of what the client lists.
    ///
    /// # Errors
    /// The client accepts nothing that the server has.
    pub(crate) fn parse(headers: &HeaderMap, offer: Offer) -> Result<Self, Status> {
        let gzip = headers
            .get_all(header::ACCEPT_ENCODING)
            .iter()
            .filter_map(|value| value.to_str().ok())
            .any(|value| value.split(',').any(|one| one.trim().starts_with("gzip")));
        let mut best: Option<(Self, f32)> = None;
        let mut any = false;
        for value in headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok()) {
            for range in value.split(',') {
                any = true;
                let Some((accept, quality)) = Self::one(range, offer) else { continue };
                if best.is_none_or(|(_, so_far)| quality > so_far) {
                    best = Some((accept, quality));
                }
            }
        }
        match best {
            Some((accept, _)) => Ok(Self { gzip, ..accept }),
            None if !any => Ok(Self { gzip, ..Self::default() }),
            None => Err(Status::new(
                Reason::NotAcceptable,
                match offer {
                    Offer::BuiltIn | Offer::Bare => format!("{ACCEPTED}, {}", protobuf::MEDIA_TYPE),
                    Offer::Any | Offer::Custom | Offer::Document => ACCEPTED.to_owned(),
                },
            )),
        }
    }

    fn one(range: &str, offer: Offer) -> Option<(Self, f32)> {
        let mut parts = range.split(';').map(str::trim);
        let media = match parts.next()? {
            "application/json" | "application/*" | "*/*" | "" | "text/plain" => MediaType::Json,
            "application/yaml" | "text/yaml" => MediaType::Yaml,
            protobuf::MEDIA_TYPE if matches!(offer, Offer::BuiltIn | Offer::Custom | Offer::Bare) => {
                MediaType::Protobuf
            }
            wire::MEDIA_TYPE | wire::OLD_MEDIA_TYPE | wire::v2::MEDIA_TYPE | wire::v2::OLD_MEDIA_TYPE
                if offer == Offer::Document =>
            {
                MediaType::Protobuf
            }
            _ => return None,
        };
        let (mut kind, mut group, mut version, mut quality) = ("", "", "", 1.0);
        for part in parts {
            match part.split_once('=')? {
                ("as", value) => kind = value,
                ("g", value) => group = value,
                ("v", value) => version = value,
                ("q", value) => quality = value.parse().ok()?,
                _ => {}
            }
        }
        let meta = match version {
            "v1" => Some(MetaVersion::V1),
            "v1beta1" => Some(MetaVersion::V1beta1),
            _ => None,
        };
        let form = match (kind, group, version) {
            ("", "", "") => Form::Object,
            ("Table", "meta.k8s.io", _) => Form::Table(meta?),
            ("PartialObjectMetadata" | "PartialObjectMetadataList", "meta.k8s.io", _) => {
                Form::Metadata(meta?)
            }
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2") => Form::Discovery,
            _ => return None,
        };
        let has_protobuf = match form {
            Form::Object => offer != Offer::Custom,
            Form::Metadata(_) => true,
            Form::Table(_) | Form::Discovery => false,
        };
        if (media == MediaType::Protobuf && !has_protobuf) || (offer == Offer::Bare && form != Form::Object) {
            return None;
        }
        Some((Self { media, form, gzip: false }, quality))
    }
}

/// The encoding of an error for a client that accepts this; JSON if it accepts nothing
/// that errors come in.
pub(crate) fn of_failure(accept: Option<&HeaderValue>) -> MediaType {
    let text = accept.and_then(|value| value.to_str().ok()).unwrap_or_default();
    let known = text.split(',').filter_map(|range| Accept::one(range, Offer::Bare));
    let best = known.fold(None::<(MediaType, f32)>, |best, (accept, quality)| match best {
        Some((_, so_far)) if so_far >= quality => best,
        _ => Some((accept.media, quality)),
    });
    best.map_or(MediaType::Json, |(media, _)| media)
}

/// The encoding of a body.
///
/// # Errors
/// One that the server does not read.
pub(crate) fn body_media(headers: &HeaderMap) -> Result<MediaType, Status> {
    match content_type(headers) {
        "" | "application/json" => Ok(MediaType::Json),
        "application/yaml" | "text/yaml" => Ok(MediaType::Yaml),
        "application/vnd.kubernetes.protobuf" => Ok(MediaType::Protobuf),
        _ => Err(Status::new(
            Reason::UnsupportedMediaType,
            "the body of the request was in an unknown format - accepted media types include: application/json, application/yaml, application/vnd.kubernetes.protobuf",
        )),
    }
}

/// The media type without its parameters.
#[must_use]
pub(crate) fn content_type(headers: &HeaderMap) -> &str {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    value.split(';').next().unwrap_or_default().trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accept(text: &'static str) -> Option<Accept> {
        offered(text, Offer::Any)
    }

    fn offered(text: &'static str, offer: Offer) -> Option<Accept> {
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT, http::HeaderValue::from_static(text));
        Accept::parse(&headers, offer).ok()
    }

    #[test]
    fn choices() {
        let json = Some(Accept::default());
        let table = Some(Accept { form: Form::Table(MetaVersion::V1), ..Accept::default() });
        let both = "application/vnd.kubernetes.protobuf,application/json";
        assert_eq!(accept(both), json);
        let protobuf = Some(Accept { media: MediaType::Protobuf, ..Accept::default() });
        assert_eq!((offered(both, Offer::BuiltIn), offered(both, Offer::Bare)), (protobuf, protobuf));
        let as_table = "application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io";
        assert_eq!(offered(as_table, Offer::BuiltIn), None);
        assert_eq!(
            accept(
                "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json"
            ),
            table
        );
        assert_eq!(
            accept("application/json;q=0.1,application/yaml;q=0.9").map(|a| a.media),
            Some(MediaType::Yaml)
        );
        let old = accept("application/json;as=PartialObjectMetadataList;v=v1beta1;g=meta.k8s.io");
        assert_eq!(old.map(|a| a.form), Some(Form::Metadata(MetaVersion::V1beta1)));
        assert_eq!(accept("application/json;as=Table;v=v2;g=meta.k8s.io"), None);
        assert_eq!(accept("application/json;g=meta.k8s.io;v=v1"), None);
        assert_eq!(offered(both, Offer::Custom), json);
        let metadata = offered(
            "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;v=v1;g=meta.k8s.io",
            Offer::Custom,
        );
        assert_eq!(metadata.map(|a| a.media), Some(MediaType::Protobuf));
        assert_eq!(accept("*/*"), json);
        assert_eq!(accept("image/png"), None);
        let as_table = "application/json;as=Table;v=v1;g=meta.k8s.io";
        assert_eq!((accept(as_table), offered(as_table, Offer::Bare)), (table, None));
    }

    #[test]
    fn errors_come_in_what_the_client_reads() {
        for (accept, media) in [
            ("application/vnd.kubernetes.protobuf,application/json", MediaType::Protobuf),
            ("application/vnd.kubernetes.protobuf;q=0.5, application/json", MediaType::Json),
            ("application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io", MediaType::Json),
            ("application/json;as=Table;v=v1;g=meta.k8s.io,application/json", MediaType::Json),
            ("application/yaml", MediaType::Yaml),
            ("image/png", MediaType::Json),
        ] {
            assert_eq!(of_failure(Some(&HeaderValue::from_static(accept))), media, "{accept}");
        }
        assert_eq!(of_failure(None), MediaType::Json);
    }
}
