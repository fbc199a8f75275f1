//! Objects as they were: what a moment means, and what was there then.

use std::str::FromStr;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;
use wire::objects as pb;

use crate::clock::parse_duration;
use crate::connection::request_log::Asked;
use crate::error::Error;
use crate::kube::Kube;

/// A moment of the past, as people name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    /// So long ago.
    Ago(Duration),
    /// At a time of day.
    Time(Timestamp),
    /// At a resource version.
    Revision(u64),
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(revision) = text.parse() {
            return Ok(Self::Revision(revision));
        }
        if let Ok(time) = text.parse() {
            return Ok(Self::Time(time));
        }
        parse_duration(text)
            .map(Self::Ago)
            .map_err(|_| "a time ago (5m), a time (2026-01-31T14:05:00Z), or a resource version".to_owned())
    }
}

impl Moment {
    /// The revision that was the newest at that moment.
    pub(crate) async fn revision(self, kube: &Kube) -> Result<u64, Error> {
        let time = match self {
            Self::Revision(revision) => return Ok(revision),
            Self::Time(time) => time,
            Self::Ago(ago) => crate::clock::now() - jiff::SignedDuration::try_from(ago).unwrap_or_default(),
        };
        let millis = u64::try_from(time.as_millisecond()).unwrap_or(0);
        let client = kube.client().await?;
        kube.ask(&Asked::new("GET", "/revision"), client.revision_at(millis)).await
    }
}

/// What a target was at a revision: one object, or all that the selectors take.
pub(crate) async fn fetch(
    kube: &Kube,
    target: client::Target,
    (labels, fields): (&str, &str),
    (revision, form): (u64, pb::Form),
) -> Result<Vec<Value>, Error> {
    let name = target.name.clone();
    let fields = if name.is_empty() { fields.to_owned() } else { format!("metadata.name={name}") };
    let all = client::Target { name: String::new(), ..target.clone() };
    let exact = [("resourceVersion", &*revision.to_string()), ("resourceVersionMatch", "Exact")];
    let asked =
        Asked::of("GET", &all).with(&exact).with(&[("fieldSelector", &fields), ("labelSelector", labels)]);
    let request = pb::ListRequest {
        target: Some(all),
        label_selector: labels.to_owned(),
        field_selector: fields,
        resource_version: revision.to_string(),
        resource_version_match: "Exact".to_owned(),
        form: form.into(),
        ..Default::default()
    };
    let mut objects = kube.client().await?.objects();
    let list = async { objects.list(request).await.map_err(|error| client::of_grpc(&error)) };
    let mut pages = kube.ask(&asked, list).await?.into_inner();
    let mut found = Vec::new();
    while let Some(page) = pages.message().await? {
        for item in &page.items {
            found.push(api::nesting::decode(item)?);
        }
    }
    let is_nothing = found.iter().all(|one| one["rows"].as_array().is_some_and(Vec::is_empty));
    if !name.is_empty() && is_nothing {
        return Err(api::Status::not_found(&target.group, &target.resource, &name).into());
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments() {
        for (text, moment) in [
            ("5m", Moment::Ago(Duration::from_secs(300))),
            ("1h30m", Moment::Ago(Duration::from_secs(5400))),
            ("1234", Moment::Revision(1234)),
            ("2026-01-31T14:05:00Z", Moment::Time("2026-01-31T14:05:00Z".parse().expect("a time"))),
        ] {
            assert_eq!(text.parse(), Ok(moment), "{text}");
        }
        assert!("yesterday".parse::<Moment>().is_err());
    }
}
