//! `/metrics`: the metrics of the node, of its HTTP requests and of its process.

use crate::{
    backend::Backend,
    caller::Connection,
    error::ApiError,
    payload::Payload,
    reader::{ReadResult, Reader},
};
use axum::{Extension, extract::State};
use baton_api_types::code;
use baton_node::{MEDIUM_READ_MAX, Pool};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric, prometheus_text},
    metrics::{
        counter::ConstCounter,
        family::Family,
        gauge::{ConstGauge, Gauge},
        info::Info,
    },
    registry::{Metric, Registry},
};
use std::{fmt, sync::Arc};

/// A scrape looks at every group, but reports few of them.
const BYTES_PER_GROUP: usize = 64;

pub async fn get<B: Backend>(
    State(node): State<B>,
    Extension(registry): Extension<Arc<Registry>>,
    connection: Option<Extension<Connection>>,
    reader: Reader,
) -> ReadResult {
    let size = (node.estimated_groups() * BYTES_PER_GROUP).min(MEDIUM_READ_MAX);
    let read = async move {
        let connections = connection.and_then(|c| c.0.pool).map(|pool| connection_metrics(&pool));
        let mut text = String::new();
        for registry in connections.iter().chain([&*registry]) {
            prometheus_text::encode(&mut text, registry)
                .map_err(|_| ApiError::new(code::INTERNAL, "cannot encode the metrics"))?;
        }
        Ok(Payload::complete(prometheus_text::CONTENT_TYPE, vec![text.into()]))
    };
    reader.respond(size, read).await
}

/// All metrics. `requests` counts the HTTP requests.
pub fn registry(node: &impl Backend, requests: impl Metric) -> Registry {
    let mut registry = Registry::default();
    // Only a release knows its commit. Prometheus ignores an empty label.
    let commit = option_env!("BATON_COMMIT").unwrap_or_default();
    let version = Info::new([("version", env!("CARGO_PKG_VERSION")), ("commit", commit)]);
    registry.register("baton_build", "Version of this node", version);
    registry.register(
        "baton_http_requests",
        "HTTP requests served by this node, by API operation and status code",
        requests,
    );
    #[cfg(target_os = "linux")]
    registry.register_collector(Box::new(process::ProcessMetrics));
    registry.register_collector(Box::new(UpstreamProblems(node.clone())));
    node.register_metrics(&mut registry);
    registry
}

fn connection_metrics(pool: &Pool) -> Registry {
    let mut registry = Registry::default();
    let (max, free) = (pool.max as u64, pool.free.available_permits() as u64);
    let help = "Open HTTP connections on this node";
    registry.register("baton_http_connections", help, ConstGauge::new(max - free));
    let help = "Maximum number of HTTP connections on this node";
    registry.register("baton_http_connections_max", help, ConstGauge::new(max));
    let help = "Idle HTTP connections closed because this node reached its connection limit";
    registry.register("baton_http_connections_evicted", help, ConstCounter::new(pool.evictions()));
    let help = "HTTP requests refused because this node reached its connection limit";
    registry.register("baton_http_connections_refused", help, ConstCounter::new(pool.refusals()));
    let largest = Family::<[(&str, String); 1], Gauge>::default();
    if let Some((address, count)) = pool.largest_user() {
        largest.get_or_create(&[("client", address.to_string())]).set(count as i64);
    }
    let help = "Open HTTP connections from the client address with the most connections";
    registry.register("baton_http_largest_client_connections", help, largest);
    registry
}

/// Counts what keeps several groups from working at the Kafka cluster.
struct UpstreamProblems<B>(B);

impl<B> fmt::Debug for UpstreamProblems<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UpstreamProblems")
    }
}

impl<B: Backend> Collector for UpstreamProblems<B> {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let problems = self.0.cluster().problems;
        let metric = ConstGauge::new(problems.iter().filter(|p| p.group.is_none()).count() as u64);
        let help = "Kafka cluster problems that affect several groups, as seen by this node, for \
                    example that no broker is reachable.";
        let kind = EncodeMetric::metric_type(&metric);
        metric.encode(encoder.encode_descriptor("baton_upstream_problems", help, None, kind)?)
    }
}

/// The metrics of the process, which only Linux offers in `/proc`.
#[cfg(target_os = "linux")]
mod process {
    use procfs::{
        ProcResult, WithCurrentSystemInfo,
        process::{LimitValue, Process},
    };
    use prometheus_client::{
        collector::Collector,
        encoding::{DescriptorEncoder, EncodeMetric},
        metrics::{counter::ConstCounter, gauge::ConstGauge},
    };
    use std::fmt;

    /// The usual metrics of a process, under their usual names.
    #[derive(Debug)]
    pub struct ProcessMetrics;

    impl Collector for ProcessMetrics {
        fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
            // Without `/proc` these metrics are missing, and the others are still useful.
            for (name, help, metric) in read_process().into_iter().flatten() {
                let kind = metric.metric_type();
                metric.encode(encoder.encode_descriptor(name, help, None, kind)?)?;
            }
            Ok(())
        }
    }

    type NamedMetric = (&'static str, &'static str, Box<dyn EncodeMetric>);

    fn read_process() -> ProcResult<[NamedMetric; 6]> {
        let process = Process::myself()?;
        let (stat, ticks) = (process.stat()?, procfs::ticks_per_second() as f64);
        let cpu = (stat.utime + stat.stime) as f64 / ticks;
        let start = procfs::boot_time_secs()? as f64 + stat.starttime as f64 / ticks;
        let files_max = match process.limits()?.max_open_files.soft_limit {
            LimitValue::Value(limit) => limit as f64,
            LimitValue::Unlimited => f64::INFINITY,
        };
        let gauge = |value: f64| -> Box<dyn EncodeMetric> { Box::new(ConstGauge::new(value)) };
        Ok([
            (
                "process_cpu_seconds",
                "CPU time of this process in user and system mode.",
                Box::new(ConstCounter::new(cpu)),
            ),
            (
                "process_start_time_seconds",
                "Start time of this process since the Unix epoch.",
                gauge(start),
            ),
            (
                "process_resident_memory_bytes",
                "Resident memory of this process.",
                gauge(stat.rss_bytes().get() as f64),
            ),
            (
                "process_virtual_memory_bytes",
                "Virtual memory of this process.",
                gauge(stat.vsize as f64),
            ),
            (
                "process_open_fds",
                "Open file descriptors of this process.",
                gauge(process.fd_count()? as f64),
            ),
            ("process_max_fds", "Maximum number of open file descriptors.", gauge(files_max)),
        ])
    }
}
