//! Metrics that many threads add to without a lock.

use lictor_base::metrics::{BOUNDS, Histogram, Sample};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A [`Sample`] that many threads add to. It has a cache line of its own.
#[derive(Debug)]
#[repr(align(64))]
pub(crate) struct Recorder {
    count: AtomicU64,
    /// This and the next fields hold the bits of an `f64`. The values are never negative, so the bits sort like them.
    sum: AtomicU64,
    squares: AtomicU64,
    min: AtomicU64,
    max: AtomicU64,
}

impl Default for Recorder {
    fn default() -> Self {
        let zero = AtomicU64::default;
        Self { count: zero(), sum: zero(), squares: zero(), min: AtomicU64::new(u64::MAX), max: zero() }
    }
}

impl Recorder {
    /// Adds `count` equal values.
    pub(crate) fn add(&self, count: u64, value: f64) {
        let add_to = |sum: &AtomicU64, by: f64| {
            sum.update(Relaxed, Relaxed, |bits| (f64::from_bits(bits) + by).to_bits());
        };
        let times = count as f64;
        let bits = value.to_bits();
        self.count.fetch_add(count, Relaxed);
        add_to(&self.sum, value * times);
        add_to(&self.squares, value * value * times);
        if bits < self.min.load(Relaxed) {
            self.min.fetch_min(bits, Relaxed);
        }
        if bits > self.max.load(Relaxed) {
            self.max.fetch_max(bits, Relaxed);
        }
    }

    /// Takes what was added since the last call. A value that arrives during the call may be counted in this sample and
    /// summed in the next.
    pub(crate) fn take(&self) -> Sample {
        // Most recorders are idle, and a load is far cheaper than five swaps.
        if self.count.load(Relaxed) == 0 {
            return Sample::default();
        }
        Sample {
            count: self.count.swap(0, Relaxed),
            sum: f64::from_bits(self.sum.swap(0, Relaxed)),
            squares: f64::from_bits(self.squares.swap(0, Relaxed)),
            min: f64::from_bits(self.min.swap(u64::MAX, Relaxed)),
            max: f64::from_bits(self.max.swap(0, Relaxed)),
        }
    }
}

/// A [`Histogram`] that many threads add to.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(crate) struct Buckets {
    counts: [AtomicU64; BOUNDS.len() + 1],
    sum_us: AtomicU64,
}

impl Buckets {
    pub(crate) fn add(&self, times: u64, span: Duration) {
        let bucket = Histogram::bucket(span.as_secs_f64());
        self.counts[bucket].fetch_add(times, Relaxed);
        self.sum_us.fetch_add(u64::try_from(span.as_micros()).unwrap_or(u64::MAX).saturating_mul(times), Relaxed);
    }

    pub(crate) fn read(&self) -> Histogram {
        let buckets = self.counts.each_ref().map(|count| count.load(Relaxed));
        Histogram { buckets, sum: self.sum_us.load(Relaxed) as f64 / 1e6 }
    }
}
