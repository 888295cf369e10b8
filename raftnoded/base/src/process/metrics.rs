//! Metrics in the text format of Prometheus, version 0.0.4.
//!
//! Nothing is registered. When Prometheus asks, `service::reports::metrics` reads the counters that exist anyway,
//! and writes each of them with [`Metrics`].
//!
//! Histograms have a bucket for each power of two. Their sums are estimates with an error of 3 %, because
//! the member counts latencies in buckets and does not add them up.
//!
//! The crate `prometheus-client` does not fit, because it writes the released label `le="0.000064"` as
//! `le="6.4e-05"`, which is another time series to Prometheus 2.

use std::{
    fmt::{Display, Write},
    fs, io,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use common::types::Latencies;
use histogram::AtomicHistogram;
use rustix::{
    param::{clock_ticks_per_second, page_size},
    process::{Resource, getrlimit},
};

/// The media type of the text.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The exponents of the first and the last bucket: 64 µs and 17 s.
const BUCKETS: std::ops::RangeInclusive<u32> = 6..=24;

/// The labels of a sample.
type Labels<'a> = &'a [(&'a str, &'a str)];

/// Adds metrics with one sample each. Their comments are the help texts.
#[macro_export]
macro_rules! samples {
    ($metrics:ident.$kind:ident { $(#[doc = $help:literal] $name:ident = $value:expr;)+ }) => {
        $($metrics.$kind(stringify!($name), $help.trim()).add(&[], $value);)+
    };
}
pub use samples;

/// Counts durations. Recording one costs an atomic addition.
pub struct Durations(AtomicHistogram);

impl Default for Durations {
    fn default() -> Self {
        Self(AtomicHistogram::with_config(&Latencies::config()))
    }
}

impl Durations {
    /// Counts a duration.
    pub fn record(&self, duration: Duration) {
        self.record_many(duration, 1);
    }

    /// Counts a duration several times.
    pub fn record_many(&self, duration: Duration, count: usize) {
        // Never out of range: see `Latencies::value`.
        let _ = self.0.add(Latencies::value(duration), count as u64);
    }

    /// Returns the counts.
    pub fn load(&self) -> Latencies {
        Latencies::of(&self.0.load())
    }
}

/// The text with all metrics.
#[derive(Default)]
pub struct Metrics(String);

impl Metrics {
    /// Starts a metric that can rise and fall. Its samples follow.
    pub fn gauge(&mut self, name: &'static str, help: &str) -> Metric<'_> {
        self.metric(name, "gauge", help)
    }

    /// Starts a metric that only rises. Its samples follow.
    pub fn counter(&mut self, name: &'static str, help: &str) -> Metric<'_> {
        self.metric(name, "counter", help)
    }

    /// Starts a histogram in seconds. Its samples follow.
    pub fn histogram(&mut self, name: &'static str, help: &str) -> Metric<'_> {
        self.metric(name, "histogram", help)
    }

    fn metric(&mut self, name: &'static str, kind: &str, help: &str) -> Metric<'_> {
        let text = &mut self.0;
        // Writing to a string never fails.
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        Metric { text, name }
    }

    /// Adds the standard metrics of this process, as far as the system tells them.
    pub fn add_process(&mut self, uptime: Duration) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let started = now.unwrap_or_default().saturating_sub(uptime);
        samples!(self.gauge {
            /// When the process started, in seconds since 1970.
            process_start_time_seconds = started.as_secs();
        });
        let Ok(usage) = Usage::read() else {
            return;
        };
        samples!(self.counter {
            /// CPU time of the process, in seconds.
            process_cpu_seconds_total = usage.cpu_seconds;
        });
        samples!(self.gauge {
            /// Memory of the process, in bytes.
            process_resident_memory_bytes = usage.memory;
            /// Open files and connections.
            process_open_fds = usage.files;
        });
        if let Some(limit) = getrlimit(Resource::Nofile).current {
            samples!(self.gauge {
                /// Maximum number of open files and connections.
                process_max_fds = limit;
            });
        }
    }

    /// Returns the text.
    pub fn into_text(self) -> String {
        self.0
    }
}

/// A metric without its samples.
pub struct Metric<'a> {
    text: &'a mut String,
    name: &'static str,
}

impl Metric<'_> {
    /// Adds a sample.
    pub fn add(&mut self, labels: Labels<'_>, value: impl Display) -> &mut Self {
        self.sample("", labels, value)
    }

    /// Adds a histogram.
    pub fn add_latencies(&mut self, labels: Labels<'_>, latencies: &Latencies) -> &mut Self {
        let mut buckets = latencies.buckets().peekable();
        let (mut count, mut sum) = (0, 0.0);
        let mut count_below = |bound| {
            while let Some((range, more)) = buckets.next_if(|(range, _)| *range.end() < bound) {
                count += more;
                sum += (range.start() + range.end()) as f64 / 2.0 * more as f64;
            }
            count
        };
        for exponent in BUCKETS {
            let micros = 1 << exponent;
            let bound = Duration::from_micros(micros).as_secs_f64().to_string();
            let labels = [labels, &[("le", &bound)]].concat();
            self.sample("_bucket", &labels, count_below(micros));
        }
        let count = count_below(u64::MAX);
        let all = [labels, &[("le", "+Inf")]].concat();
        self.sample("_bucket", &all, count)
            .sample("_sum", labels, sum / 1e6)
            .sample("_count", labels, count)
    }

    fn sample(&mut self, suffix: &str, labels: Labels<'_>, value: impl Display) -> &mut Self {
        let _ = write!(self.text, "{}{suffix}", self.name);
        for (index, (label, text)) in labels.iter().enumerate() {
            let text = text
                .replace('\\', r"\\")
                .replace('"', "\\\"")
                .replace('\n', r"\n");
            let before = if index == 0 { '{' } else { ',' };
            let _ = write!(self.text, "{before}{label}=\"{text}\"");
        }
        let end = if labels.is_empty() { "" } else { "}" };
        let _ = writeln!(self.text, "{end} {value}");
        self
    }
}

/// The resource usage of this process.
struct Usage {
    cpu_seconds: f64,
    memory: u64,
    files: usize,
}

impl Usage {
    fn read() -> io::Result<Self> {
        let stat = fs::read_to_string("/proc/self/stat")?;
        // The second field is the name of the program in parentheses. It may contain spaces.
        let rest = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
        let fields: Vec<u64> = rest
            .split_whitespace()
            .map(|field| field.parse().unwrap_or(0))
            .collect();
        // The fields have numbers in proc_pid_stat(5), and `rest` starts with the third.
        let field = |number: usize| fields.get(number - 3).copied().unwrap_or(0);
        Ok(Self {
            cpu_seconds: (field(14) + field(15)) as f64 / clock_ticks_per_second() as f64,
            memory: field(24) * page_size() as u64,
            files: fs::read_dir("/proc/self/fd")?.count(),
        })
    }
}

#[cfg(test)]
mod tests {
    use histogram::Histogram;

    use super::*;

    #[test]
    fn a_bucket_has_everything_below_its_bound() {
        let mut counted = Histogram::with_config(&Latencies::config());
        for micros in [0, 63, 64, 127, 128, 60_000_000] {
            counted.increment(micros).unwrap();
        }
        let mut metrics = Metrics::default();
        let mut metric = metrics.histogram("h", "Help.");
        metric.add_latencies(&[("operation", "a \"b\"")], &Latencies::of(&counted));
        let text = metrics.into_text();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[..2], ["# HELP h Help.", "# TYPE h histogram"]);
        let begins = r#"h_bucket{operation="a \"b\"",le="#;
        for (bound, count) in [
            ("0.000064", 2),
            ("0.000128", 4),
            ("0.000256", 5),
            ("16.777216", 5),
            ("+Inf", 6),
        ] {
            let line = format!("{begins}\"{bound}\"}} {count}");
            assert!(lines.contains(&line.as_str()), "{line} is not in {text}");
        }
        assert_eq!(lines.last(), Some(&r#"h_count{operation="a \"b\""} 6"#));
    }
}
