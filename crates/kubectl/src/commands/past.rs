//! Reads at an earlier revision, for `get --at` and `history`.

use std::str::FromStr;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

use crate::clock::parse_duration;
use crate::connection::grpc::Grpc;
use crate::connection::transport::Query;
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
        parse_duration(text).map(Self::Ago).map_err(|_| {
            "expected a duration (5m), a timestamp (2026-01-31T14:05:00Z), or a resource version".to_owned()
        })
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
        kube.with_timeout(Grpc(kube.rest()?.http.clone()).revision_at(millis)).await
    }
}

/// Runs a get or list at an exact revision.
pub(crate) async fn fetch(kube: &Kube, query: Query, revision: u64) -> Result<Vec<Value>, Error> {
    let target = query.target.clone();
    let query = Query {
        resource_version: revision.to_string(),
        resource_version_match: "Exact",
        ..query.into_collection()
    };
    let found = kube.query(query).await?.items;
    let is_nothing = found.iter().all(|one| one["rows"].as_array().is_some_and(Vec::is_empty));
    if !target.name.is_empty() && is_nothing {
        return Err(api::Status::not_found(&target.group, &target.resource, &target.name).into());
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
