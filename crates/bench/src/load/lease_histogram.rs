//! The latency of Lease updates as the API servers measure it, which is how upstream defines its SLOs.
//! Unlike the nodes' own figure, it leaves out TLS handshakes and queueing in the load generator.

use std::collections::BTreeMap;

/// Cumulative counts of `apiserver_request_duration_seconds`, by upper bound in microseconds.
#[derive(Debug, Default)]
pub(super) struct LeaseHistogram(BTreeMap<u64, f64>);

impl LeaseHistogram {
    /// Adds the buckets of one server's `/metrics`.
    pub(super) fn add(&mut self, metrics: &str) {
        for (bound, count) in metrics.lines().filter_map(bucket) {
            *self.0.entry(bound).or_default() += count;
        }
    }

    /// The upper bound, in milliseconds, of the bucket with the p99 of the updates after `earlier`.
    pub(super) fn p99_since(&self, earlier: &Self) -> Option<f64> {
        let added = |(bound, count): (&u64, &f64)| count - earlier.0.get(bound).unwrap_or(&0.0);
        let total = self.0.last_key_value().map(added).filter(|total| *total > 0.0)?;
        let (bound, _) = self.0.iter().find(|bucket| added(*bucket) >= total * 0.99)?;
        Some(if *bound == u64::MAX { f64::INFINITY } else { *bound as f64 / 1e3 })
    }
}

fn bucket(line: &str) -> Option<(u64, f64)> {
    let (labels, count) =
        line.strip_prefix("apiserver_request_duration_seconds_bucket{")?.split_once("} ")?;
    let label = |name: &str| {
        labels.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'))
    };
    let seconds: f64 = label("le")?.parse().ok()?;
    (label("resource")? == "leases" && label("verb")? == "PUT")
        .then_some(((seconds * 1e6).round() as u64, count.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram(counts: [u32; 3]) -> LeaseHistogram {
        let mut histogram = LeaseHistogram::default();
        for (bound, count) in ["0.2", "1.0", "+Inf"].into_iter().zip(counts) {
            for verb in ["PUT", "WATCH"] {
                let labels = format!(r#"le="{bound}",verb="{verb}",resource="leases",subresource="""#);
                histogram.add(&format!("apiserver_request_duration_seconds_bucket{{{labels}}} {count}\n"));
            }
        }
        histogram
    }

    #[test]
    fn the_p99_counts_only_updates_since_the_earlier_sample() {
        let earlier = histogram([10_000; 3]);
        assert_eq!(histogram([10_099, 10_100, 10_100]).p99_since(&earlier), Some(200.0));
        assert_eq!(histogram([10_098, 10_100, 10_100]).p99_since(&earlier), Some(1000.0));
        assert_eq!(histogram([10_000, 10_000, 10_100]).p99_since(&earlier), Some(f64::INFINITY));
        assert_eq!(earlier.p99_since(&earlier), None);
    }
}
