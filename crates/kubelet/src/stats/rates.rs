//! CPU usage rates from cumulative counters.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use container_runtime::time::monotonic;
use parking_lot::Mutex;

/// The shortest time over which a rate says something.
const LEAST: Duration = Duration::from_secs(5);
/// How long a counter is remembered that nobody asks about.
const FORGOTTEN: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    counter: u64,
    rate: Option<u64>,
}

/// Counters by name, as last seen.
#[derive(Default)]
pub struct Rates(Mutex<HashMap<String, Sample>>);

impl Rates {
    /// Notes a counter of nanoseconds; gives how many of them a second it grows by. Nothing
    /// the first time.
    pub fn take(&self, name: &str, counter: u64) -> Option<u64> {
        let now = monotonic();
        let mut samples = self.0.lock();
        let next = next(samples.get(name), counter, now);
        let rate = next.rate;
        samples.insert(name.to_owned(), next);
        rate
    }

    /// Forgets counters of what is no more.
    pub fn forget_old(&self) {
        self.0.lock().retain(|_, sample| sample.at.elapsed() < FORGOTTEN);
    }
}

/// The sample after `last`. Who asks too often gets the same answer again.
fn next(last: Option<&Sample>, counter: u64, now: Instant) -> Sample {
    let Some(last) = last else { return Sample { at: now, counter, rate: None } };
    let passed = now.saturating_duration_since(last.at);
    if passed < LEAST {
        return *last;
    }
    let grown = u128::from(counter.saturating_sub(last.counter)) * 1_000_000_000;
    let rate = u64::try_from(grown / passed.as_nanos().max(1)).ok();
    Sample { at: now, counter, rate }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_need_time() {
        let begun = monotonic();
        let after = |seconds| begun + Duration::from_secs(seconds);
        let first = next(None, 1_000_000_000, begun);
        assert_eq!(first.rate, None);
        let soon = next(Some(&first), 9_000_000_000, after(1));
        assert_eq!((soon.rate, soon.counter), (None, 1_000_000_000));
        let later = next(Some(&soon), 6_000_000_000, after(10));
        assert_eq!(later.rate, Some(500_000_000), "half a core");
        assert_eq!(next(Some(&later), 0, after(20)).rate, Some(0), "a counter that began anew");
    }
}
