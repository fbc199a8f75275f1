//! The messages of a gRPC list response.

use std::sync::Arc;

use api::Status;
use bytes::Bytes;
use futures::Stream;
use serde_json::json;
use wire::objects::ListPage;

use crate::registry::{Listed, Registry, View};
use crate::server::list_pacing;
use crate::service::ApiService;
use crate::storage::stored::Entry;

/// Bytes of objects in one message.
const PAGE: usize = 256 << 10;

/// Encodes each message when the client reads it; there is always one.
pub(super) fn pages(
    api_service: Arc<ApiService>,
    mut view: View,
    mut listed: Listed<Entry>,
) -> impl Stream<Item = Result<ListPage, Status>> {
    let is_large = list_pacing::is_large(&listed.objects);
    let mut rest = Some(std::mem::take(&mut listed.objects).into_iter());
    let pages = std::iter::from_fn(move || {
        let (mut entries, mut items, mut size) = (rest.take()?, Vec::new(), 0);
        while size < PAGE
            && let Some(entry) = entries.next()
        {
            size += entry.size();
            items.push(view.object(api_service.registry(), &entry.object()));
        }
        rest = (entries.len() > 0).then_some(entries);
        Some(items.into_iter().collect::<Result<_, _>>().map(|items| page(items, &listed)))
    });
    list_pacing::paced(pages, 1, is_large)
}

/// A Table is the only item of one message.
pub(super) async fn table_page(
    registry: &Registry,
    view: &View,
    listed: &Listed<Entry>,
) -> Result<ListPage, Status> {
    let mut table = view.list_head(registry, &json!({"resourceVersion": listed.revision.to_string()}));
    for (index, entry) in listed.objects.iter().enumerate() {
        table.extend((index > 0).then_some(b','));
        view.append_item(registry, &mut table, &entry.object())?;
        tokio::task::coop::consume_budget().await;
    }
    table.extend_from_slice(b"]}");
    Ok(page(vec![table.into()], listed))
}

fn page(items: Vec<Bytes>, listed: &Listed<Entry>) -> ListPage {
    ListPage {
        items,
        revision: listed.revision,
        continue_token: listed.continue_token.clone(),
        remaining: listed.remaining.and_then(|count| i64::try_from(count).ok()),
    }
}
