//! `--raw`: a request to any path of the API server.

use futures::TryStreamExt as _;
use http::Method;

use crate::connection::rest::request;
use crate::error::Error;
use crate::input::{self, Files};
use crate::kube::Kube;
use crate::printers;

/// Sends the file, if there is one, and prints the response as it arrives.
pub(crate) async fn send(kube: &Kube, method: Method, path: &str, files: &Files) -> Result<(), Error> {
    let url = path.parse::<http::Uri>().ok();
    let path = url.as_ref().and_then(http::Uri::path_and_query).ok_or_else(|| {
        Error::message(format!("--raw must be a valid URL path, such as /version: {path:?}"))
    })?;
    let content = match files.filenames.as_slice() {
        [] => Vec::new(),
        [name] if !kustomize::download::is_url(name) => input::read_bytes(name)?,
        _ => return Err(Error::message("--raw can only use a single local file or stdin")),
    };
    let request = request(method, "application/json, */*").map(|_| content.into());
    kube.with_timeout(async {
        let mut chunks = kube.rest()?.stream(path.as_str(), request).await?;
        while let Some(chunk) = chunks.try_next().await? {
            printers::write_bytes(&chunk)?;
        }
        Ok(())
    })
    .await
}
