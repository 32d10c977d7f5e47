//! Metrics in the messages of OTLP.

use std::time::SystemTime;

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint,
    ResourceMetrics, ScopeMetrics, Sum, metric, number_data_point,
};
use prost::Message as _;
use wattle_runtime::LatencyHistogram;

use super::messages::{NodeResource, nanos, scope, text};
use crate::exporters::families::{Family, Kind, Sample, Value};

/// Encodes the export request for `families` of a node that has `started` then. Also returns the number of points.
pub(super) fn metrics(
    resource: &NodeResource,
    families: &[Family],
    started: SystemTime,
) -> (Vec<u8>, u64) {
    let time = Time { started: nanos(started), now: nanos(SystemTime::now()) };
    let count = families.iter().map(|family| family.samples.len() as u64).sum();
    // Prometheus and Mimir reject a request that has a metric without points.
    let families = families.iter().filter(|family| !family.samples.is_empty());
    let metrics = families.map(|family| time.metric(family)).collect();
    let scope_metrics = ScopeMetrics { scope: Some(scope()), metrics, ..ScopeMetrics::default() };
    let resource_metrics = ResourceMetrics {
        resource: Some(resource.message()),
        scope_metrics: vec![scope_metrics],
        ..ResourceMetrics::default()
    };
    let request = ExportMetricsServiceRequest { resource_metrics: vec![resource_metrics] };
    (request.encode_to_vec(), count)
}

/// In nanoseconds since the Unix epoch.
#[derive(Clone, Copy)]
struct Time {
    started: u64,
    now: u64,
}

impl Time {
    /// Uses the Prometheus name without `_total`, which a collector adds.
    fn metric(self, Family { name, kind, help, samples, .. }: &Family) -> Metric {
        let aggregation_temporality = AggregationTemporality::Cumulative.into();
        let numbers = || samples.iter().map(|sample| self.number(sample)).collect();
        let data = match kind {
            Kind::Counter => metric::Data::Sum(Sum {
                data_points: numbers(),
                aggregation_temporality,
                is_monotonic: true,
            }),
            Kind::Gauge => metric::Data::Gauge(Gauge { data_points: numbers() }),
            Kind::Histogram => metric::Data::Histogram(Histogram {
                data_points: samples.iter().filter_map(|sample| self.histogram(sample)).collect(),
                aggregation_temporality,
            }),
        };
        Metric {
            name: format!("wattle_{name}"),
            description: (*help).into(),
            data: Some(data),
            ..Metric::default()
        }
    }

    /// The start time of a series. It is never after the point, even if the clock was set back.
    fn start(self, since: Option<SystemTime>) -> u64 {
        since.map_or(self.started, nanos).min(self.now)
    }

    fn number(self, Sample { labels, value, since }: &Sample) -> NumberDataPoint {
        let value = match value {
            Value::Whole(number) => {
                number_data_point::Value::AsInt(i64::try_from(*number).unwrap_or(i64::MAX))
            }
            Value::Seconds(seconds) => number_data_point::Value::AsDouble(*seconds),
            Value::Latency(latency) => {
                number_data_point::Value::AsDouble(latency.sum.as_secs_f64())
            }
        };
        NumberDataPoint {
            attributes: attributes(labels),
            start_time_unix_nano: self.start(*since),
            time_unix_nano: self.now,
            value: Some(value),
            ..NumberDataPoint::default()
        }
    }

    fn histogram(self, Sample { labels, value, since }: &Sample) -> Option<HistogramDataPoint> {
        let Value::Latency(latency) = value else { return None };
        let LatencyHistogram { buckets, longer, sum } = latency;
        let counts = buckets.iter().map(|(_, count)| *count);
        Some(HistogramDataPoint {
            attributes: attributes(labels),
            start_time_unix_nano: self.start(*since),
            time_unix_nano: self.now,
            count: latency.count(),
            sum: Some(sum.as_secs_f64()),
            bucket_counts: counts.chain([*longer]).collect(),
            explicit_bounds: buckets.iter().map(|(limit, _)| limit.as_secs_f64()).collect(),
            ..HistogramDataPoint::default()
        })
    }
}

fn attributes(labels: &[(&'static str, String)]) -> Vec<KeyValue> {
    labels.iter().map(|(name, value)| text(name, value)).collect()
}
