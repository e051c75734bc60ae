//! A list of metric families, and its encoding in the Prometheus text format, version 0.0.4.

use std::fmt;
use std::time::Duration;

use peerage_core::wire::stats::Distribution;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

/// The labels of one sample.
pub(super) type Labels = Vec<(&'static str, String)>;

/// The metrics of one scrape.
#[derive(Debug, Default)]
pub(super) struct Exposition(Vec<Family>);

/// The value of one sample.
#[derive(Debug)]
pub(super) enum Sample {
    Count(u64),
    Seconds(f64),
    Histogram(Distribution),
}

#[derive(Debug)]
struct Family {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    samples: Vec<(Labels, Sample)>,
}

impl Exposition {
    /// Adds a counter. Its name ends in `_total`.
    pub(super) fn counter(&mut self, name: &'static str, help: &'static str, count: u64) {
        self.family(MetricType::Counter, name, help, [(Labels::new(), Sample::Count(count))]);
    }

    pub(super) fn gauge(&mut self, name: &'static str, help: &'static str, now: impl Into<Sample>) {
        self.family(MetricType::Gauge, name, help, [(Labels::new(), now.into())]);
    }

    /// Adds a metric with labels.
    pub(super) fn family(
        &mut self,
        kind: MetricType,
        name: &'static str,
        help: &'static str,
        samples: impl IntoIterator<Item = (Labels, Sample)>,
    ) {
        self.0.push(Family { name, help, kind, samples: samples.into_iter().collect() });
    }

    pub(super) fn into_text(self) -> String {
        let (mut registry, mut out) = (Registry::default(), String::new());
        registry.register_collector(Box::new(self));
        text::encode_registry(&mut out, &registry).expect("a string takes any text");
        out
    }
}

impl Collector for Exposition {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for Family { name, help, kind, samples } in &self.0 {
            let mut metric = encoder.encode_descriptor(name, help, None, *kind)?;
            for (labels, sample) in samples {
                if labels.is_empty() {
                    sample.encode(&mut metric)?;
                } else {
                    sample.encode(&mut metric.encode_family(labels)?)?;
                }
            }
        }
        Ok(())
    }
}

impl Sample {
    /// Counters are written like gauges, because the library would append a second `_total`. It
    /// follows `OpenMetrics`, in which the family's name lacks the suffix; `promtool` rejects that.
    fn encode(&self, metric: &mut MetricEncoder<'_>) -> fmt::Result {
        let seconds = |us| Duration::from_micros(us).as_secs_f64();
        match self {
            Self::Count(count) => metric.encode_gauge(count),
            Self::Seconds(seconds) => metric.encode_gauge(seconds),
            Self::Histogram(distribution) => {
                let buckets = distribution.buckets();
                let buckets: Vec<(f64, u64)> =
                    buckets.map(|(us, count)| (us.map_or(f64::INFINITY, seconds), count)).collect();
                let (sum, count) = (seconds(distribution.sum_us), buckets.iter().map(|it| it.1));
                metric.encode_histogram::<NoLabelSet>(sum, count.sum(), &buckets, None)
            }
        }
    }

    /// Milliseconds as seconds, or a ratio.
    pub(super) fn thousandths(ms: i64) -> Self {
        let seconds = Duration::from_millis(ms.unsigned_abs()).as_secs_f64();
        Self::Seconds(if ms < 0 { -seconds } else { seconds })
    }
}

impl From<u64> for Sample {
    fn from(count: u64) -> Self {
        Self::Count(count)
    }
}

impl From<usize> for Sample {
    fn from(count: usize) -> Self {
        Self::Count(count as u64)
    }
}

impl From<bool> for Sample {
    fn from(is_true: bool) -> Self {
        Self::Count(is_true.into())
    }
}
