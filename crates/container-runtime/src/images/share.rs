//! Serves image blobs to other nodes: all blobs of public and imported images, but only the layers of
//! private ones. Knowing a layer's digest proves access to the manifest, whereas manifest and config
//! digests appear in Pod statuses.

use std::collections::HashMap;

use bytes::Bytes;
use containerd_client::types::Descriptor;
use futures::Stream;
use serde_json::Value;

use super::access::Access;
use super::store::{Blob, ImageStore};
use crate::containerd::RuntimeError;

/// A blob that may be given away.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Part {
    media_type: String,
    size: u64,
    /// It is a layer, and not what describes them.
    is_layer: bool,
}

/// The parts that a manifest or list names, by digest.
fn parts(document: &Value) -> HashMap<String, Part> {
    let below = |key: &str| document[key].as_array().cloned().unwrap_or_default().into_iter();
    let layers = below("layers").map(|one| (one, true));
    let others = below("manifests").chain([document["config"].clone()]).map(|one| (one, false));
    let part = |(one, is_layer): (Value, bool)| {
        let media_type = one["mediaType"].as_str().unwrap_or_default().to_owned();
        Some((one["digest"].as_str()?.to_owned(), Part { media_type, size: one["size"].as_u64()?, is_layer }))
    };
    layers.chain(others).filter_map(part).collect()
}

impl ImageStore {
    /// What a name stands for here, or a digest under whatever name, and who may use it.
    async fn known(&self, image: &str) -> Result<Option<(Descriptor, Access)>, RuntimeError> {
        let Some((_, digest)) = image.split_once('@') else { return self.named(image).await };
        let mut found = None;
        for image in self.images().await? {
            if image.target.as_ref().is_some_and(|target| target.digest == digest) {
                found = self.named(&image.name).await?;
                if found.as_ref().is_some_and(|(_, access)| access.is_open()) {
                    break;
                }
            }
        }
        Ok(found)
    }

    /// A blob of an image for another node; without a digest the manifest that the name
    /// stands for. `None` if there is no such thing, or none for others.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn give_away(
        &self,
        image: &str,
        digest: &str,
    ) -> Result<Option<(Blob, impl Stream<Item = Result<Bytes, RuntimeError>> + Send + use<>)>, RuntimeError>
    {
        let Some((target, access)) = self.known(image).await? else { return Ok(None) };
        let digest = if digest.is_empty() { &target.digest } else { digest };
        let top = Part {
            media_type: target.media_type,
            size: u64::try_from(target.size).unwrap_or_default(),
            is_layer: false,
        };
        let mut known = HashMap::from([(target.digest.clone(), top)]);
        let mut unread = vec![target.digest.clone()];
        while !known.contains_key(digest) {
            let Some(next) = unread.pop() else { return Ok(None) };
            // Manifests for other machines are not here.
            if !self.has(&next).await? {
                continue;
            }
            let document = serde_json::from_slice(&self.read(&next).await?).unwrap_or_default();
            let named = parts(&document);
            if document["manifests"].is_array() {
                unread.extend(named.keys().cloned());
            }
            known.extend(named);
        }
        let Some(part) = known.remove(digest).filter(|part| part.is_layer || access.is_open()) else {
            return Ok(None);
        };
        if !self.has(digest).await? {
            return Ok(None);
        }
        let blob = Blob { media_type: part.media_type, digest: digest.to_owned(), size: part.size };
        Ok(Some((blob, self.stream(digest).await?)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn layers_are_told_from_descriptions() {
        let one = |digest: &str| json!({"digest": digest, "size": 7, "mediaType": "m"});
        let manifest = json!({"config": one("c"), "layers": [one("l"), {"digest": "without a size"}]});
        let part = |is_layer| Part { media_type: "m".to_owned(), size: 7, is_layer };
        assert_eq!(parts(&manifest), [("c".to_owned(), part(false)), ("l".to_owned(), part(true))].into());
        let list = json!({"manifests": [one("a"), one("b")]});
        assert!(parts(&list).values().all(|part| !part.is_layer) && parts(&list).len() == 2);
        assert!(parts(&Value::Null).is_empty());
    }
}
