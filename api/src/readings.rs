//! The metrics of what the program around a node knows: its files and its log.

use baton_security::Expiration;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};
use std::{fmt, path::PathBuf, sync::Arc};

/// The state of a node's files and log at the time of a scrape.
#[derive(Clone, Debug, Default)]
pub struct Readings {
    /// When the certificates expire.
    pub certificates: Vec<Expiration>,
    /// Files that have changed, and whose new content is not in use.
    pub refused_files: Vec<PathBuf>,
    pub dropped_log_lines: u64,
}

/// Is called for each scrape.
pub type TakeReadings = Arc<dyn Fn() -> Readings + Send + Sync>;

pub struct ReadingMetrics(pub TakeReadings);

impl fmt::Debug for ReadingMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReadingMetrics")
    }
}

impl Collector for ReadingMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Readings { certificates, refused_files, dropped_log_lines } = (self.0)();
        let mut by_file = |name, help, values: Vec<(PathBuf, i64)>| {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            values.into_iter().try_for_each(|(file, value)| {
                let labels = [("file", file.display().to_string())];
                ConstGauge::new(value).encode(metric.encode_family(&labels)?)
            })
        };
        by_file(
            "baton_certificate_expiration_timestamp_seconds",
            "Unix time at which the certificate in a file expires. Nodes and clients reject it \
             from then on. In a file with several CAs, the one that signed the node's certificate \
             counts.",
            certificates.into_iter().map(|c| (c.file, c.ends_at)).collect(),
        )?;
        by_file(
            "baton_file_refused",
            "1 for each changed file that this node failed to reload. The previous content stays \
             in use.",
            refused_files.into_iter().map(|file| (file, 1)).collect(),
        )?;
        ConstCounter::new(dropped_log_lines).encode(encoder.encode_descriptor(
            "baton_log_dropped_lines",
            "Log lines dropped by this node because its output was stalled or closed.",
            None,
            MetricType::Counter,
        )?)
    }
}
