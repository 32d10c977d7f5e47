//! Telemetry exporters: a Prometheus endpoint, and OTLP to a collector.

mod families;
#[cfg(not(feature = "otlp"))]
mod no_otlp;
mod otel_variables;
#[cfg(feature = "otlp")]
mod otlp;
#[cfg_attr(not(feature = "otlp"), allow(dead_code, reason = "only the exporter reads them"))]
mod otlp_settings;
mod page;
mod prometheus;

pub(crate) use self::families::MetricSources;
pub(crate) use self::families::{counters, families};

#[cfg(not(feature = "otlp"))]
pub(crate) use self::no_otlp::Exporter;
pub use self::otel_variables::OtelVariables;
#[cfg(feature = "otlp")]
pub(crate) use self::otlp::Exporter;
pub(crate) use self::otlp_settings::OtlpSettings;
pub use self::otlp_settings::{OtlpFlags, OtlpTarget};
pub(crate) use self::page::MetricsPage;
pub(crate) use self::prometheus::{CONTENT_TYPE, page};
