//! The TTL cache of upstream responses.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use parking_lot::Mutex;

/// The limit of entries.
const CAPACITY: usize = 10_000;
/// The TTL limit in seconds, as in kubeadm's CoreDNS configuration.
const MAX_TTL: u32 = 30;

/// The name in lower case, the record type, and the DO bit.
pub type CacheKey = (Name, RecordType, bool);

struct Entry {
    message: Message,
    since: Instant,
    until: Instant,
}

/// Cached responses.
#[derive(Default)]
pub struct ResponseCache(Mutex<HashMap<CacheKey, Entry>>);

impl ResponseCache {
    /// An unexpired response, with its TTLs counted down.
    #[must_use]
    pub fn get(&self, key: &CacheKey, now: Instant) -> Option<Message> {
        let kept = self.0.lock();
        let found = kept.get(key).filter(|kept| kept.until > now)?;
        let mut message = found.message.clone();
        let age = u32::try_from(now.duration_since(found.since).as_secs()).unwrap_or(u32::MAX);
        let sections = [&mut message.answers, &mut message.authorities, &mut message.additionals];
        for record in sections.into_iter().flatten() {
            record.ttl = record.ttl.saturating_sub(age);
        }
        Some(message)
    }

    /// Drops the expired entries, and counts those of an [`entry_type`].
    pub(crate) fn count(&self, kind: &str, now: Instant) -> usize {
        let mut entries = self.0.lock();
        entries.retain(|_, entry| entry.until > now);
        entries.values().filter(|entry| entry_type(&entry.message) == kind).count()
    }

    /// Caches a response for its TTL.
    pub fn keep(&self, key: CacheKey, message: &Message, now: Instant) {
        let seconds = lifetime(message);
        if seconds == 0 {
            return;
        }
        let mut kept = self.0.lock();
        if kept.len() >= CAPACITY {
            kept.retain(|_, kept| kept.until > now);
        }
        if kept.len() >= CAPACITY {
            kept.clear();
        }
        let until = now + Duration::from_secs(u64::from(seconds));
        kept.insert(key, Entry { message: message.clone(), since: now, until });
    }
}

/// CoreDNS's name for a positive or a negative entry.
pub(crate) fn entry_type(message: &Message) -> &'static str {
    if message.answers.is_empty() { "denial" } else { "success" }
}

/// The cache lifetime in seconds; negative responses follow RFC 2308.
fn lifetime(message: &Message) -> u32 {
    let code = message.metadata.response_code;
    if message.metadata.truncation || !matches!(code, ResponseCode::NoError | ResponseCode::NXDomain) {
        return 0;
    }
    let shortest = if message.answers.is_empty() {
        message.authorities.iter().find_map(|record| match &record.data {
            RData::SOA(soa) => Some(soa.minimum.min(record.ttl)),
            _ => None,
        })
    } else {
        message.answers.iter().map(|record| record.ttl).min()
    };
    shortest.unwrap_or(0).min(MAX_TTL)
}

#[cfg(test)]
mod tests {
    use daemon::{Clock as _, SystemClock};
    use hickory_proto::op::{MessageType, OpCode};
    use hickory_proto::rr::Record;
    use hickory_proto::rr::rdata::A;

    use super::*;

    #[test]
    fn answers_age_and_end() {
        let (cache, now) = (ResponseCache::default(), SystemClock.monotonic());
        let name = Name::from_ascii("a.example.").expect("a name");
        let key = (name.clone(), RecordType::A, false);
        let mut message = Message::new(1, MessageType::Response, OpCode::Query);
        cache.keep(key.clone(), &message, now);
        assert!(cache.get(&key, now).is_none(), "nothing without an authority is not kept");
        message.add_answer(Record::from_rdata(name, 300, RData::A(A::new(1, 2, 3, 4))));
        cache.keep(key.clone(), &message, now);
        let later = cache.get(&key, now + Duration::from_secs(10)).expect("kept");
        assert_eq!(later.answers[0].ttl, 290);
        assert!(cache.get(&key, now + Duration::from_secs(30)).is_none());
        message.metadata.response_code = ResponseCode::ServFail;
        assert_eq!(lifetime(&message), 0);
    }
}
