//! Lets a diagnosis read the cluster as it was at an earlier revision.

use api::Status;
use bytes::Bytes;
use diagnosis::Source;
use futures::future::BoxFuture;
use serde_json::Value;

use crate::commands::why::ApiSource;

pub(super) struct Snapshot {
    pub(super) live: ApiSource,
    pub(super) revision: u64,
}

#[derive(Debug, PartialEq)]
enum PastRead {
    Whole(String),
    /// Only lists can be read at an exact revision, so an object is the only item of one.
    Item(String),
    /// Logs and other subresources have no history.
    Unavailable,
}

impl Source for Snapshot {
    fn get<'a>(&'a self, path: &'a str, accept: &'a str) -> BoxFuture<'a, Result<Bytes, Status>> {
        Box::pin(async move {
            match past_read(path, self.revision) {
                PastRead::Whole(path) => self.live.get(&path, accept).await,
                PastRead::Item(path) => {
                    let list: Value = serde_json::from_slice(&self.live.get(&path, accept).await?)
                        .map_err(Status::internal)?;
                    Ok(list.pointer("/items/0").ok_or_else(Status::no_such_resource)?.to_string().into())
                }
                PastRead::Unavailable => Err(Status::unavailable("not recorded for past moments")),
            }
        })
    }

    fn kubectl_flags(&self) -> Vec<String> {
        self.live.kubectl_flags()
    }
}

fn past_read(url: &str, revision: u64) -> PastRead {
    let (path, separator) = url.split_once('?').map_or((url, '?'), |(path, _)| (path, '&'));
    if path == change_history::CHANGES_PATH {
        return PastRead::Whole(format!("{url}{separator}maxRevision={revision}"));
    }
    let exact = format!("resourceVersion={revision}&resourceVersionMatch=Exact");
    let segments: Vec<&str> = path.trim_end_matches('/').split('/').collect();
    let below_version = match &segments[..] {
        ["", "api", _, rest @ ..] | ["", "apis", _, _, rest @ ..] => rest,
        ["", "api" | "apis", ..] => &[],
        _ => return PastRead::Unavailable,
    };
    match below_version {
        // Discovery.
        [] => PastRead::Whole(url.to_owned()),
        [_] | ["namespaces", _, _] => PastRead::Whole(format!("{url}{separator}{exact}")),
        [_, name] | ["namespaces", _, _, name] => {
            let collection = segments[..segments.len() - 1].join("/");
            PastRead::Item(format!("{collection}?fieldSelector=metadata.name%3D{name}&{exact}"))
        }
        _ => PastRead::Unavailable,
    }
}

#[cfg(test)]
mod tests {
    use super::PastRead::{Item, Unavailable, Whole};
    use super::*;

    #[test]
    fn only_discovery_is_read_from_the_present() {
        let exact = |url: &str| format!("{url}resourceVersion=7&resourceVersionMatch=Exact");
        for (url, expected) in [
            ("/apis/apps/v1", Whole("/apis/apps/v1".into())),
            ("/api/v1/namespaces", Whole(exact("/api/v1/namespaces?"))),
            ("/api/v1/namespaces/a/pods?x=y", Whole(exact("/api/v1/namespaces/a/pods?x=y&"))),
            ("/api/v1/namespaces/a", Item(exact("/api/v1/namespaces?fieldSelector=metadata.name%3Da&"))),
            (
                "/apis/batch/v1/namespaces/a/jobs/b",
                Item(exact("/apis/batch/v1/namespaces/a/jobs?fieldSelector=metadata.name%3Db&")),
            ),
            ("/api/v1/namespaces/a/pods/b/log", Unavailable),
            ("/corten/history/v1/changes?x=y", Whole("/corten/history/v1/changes?x=y&maxRevision=7".into())),
        ] {
            assert_eq!(past_read(url, 7), expected, "{url}");
        }
    }
}
