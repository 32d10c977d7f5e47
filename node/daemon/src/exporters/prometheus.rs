//! Prometheus's text exposition format, version 0.0.4.

use std::fmt::Write as _;

use wattle_runtime::LatencyHistogram;

use super::families::{Family, Kind, Sample, Value};

/// The content type of the page.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The page with all of `families`.
pub(crate) fn page(families: &[Family]) -> String {
    let mut page = String::with_capacity(32 * 1024);
    for Family { name, kind, help, samples, .. } in families {
        let (kind, end) = match kind {
            Kind::Counter => ("counter", "_total"),
            Kind::Gauge => ("gauge", ""),
            Kind::Histogram => ("histogram", ""),
        };
        let name = format!("wattle_{name}{end}");
        let help = help.replace('\\', r"\\").replace('\n', r"\n");
        // Writing to a string can't fail.
        _ = writeln!(page, "# HELP {name} {help}\n# TYPE {name} {kind}");
        samples.iter().for_each(|sample| add(&mut page, &name, sample));
    }
    page
}

fn add(page: &mut String, name: &str, Sample { labels: own, value, .. }: &Sample) {
    match value {
        Value::Whole(number) => _ = writeln!(page, "{name}{} {number}", labels(own)),
        Value::Seconds(seconds) => _ = writeln!(page, "{name}{} {seconds}", labels(own)),
        Value::Latency(latency) => add_histogram(page, name, own, latency),
    }
}

fn add_histogram(
    page: &mut String,
    name: &str,
    own: &[(&'static str, String)],
    latency: &LatencyHistogram,
) {
    // Buckets are cumulative.
    let mut count = 0;
    let limits =
        latency.buckets.iter().map(|(limit, calls)| (limit.as_secs_f64().to_string(), calls));
    for (limit, calls) in limits.chain([("+Inf".into(), &latency.longer)]) {
        count += calls;
        let with_limit: Vec<_> = own.iter().cloned().chain([("le", limit)]).collect();
        _ = writeln!(page, "{name}_bucket{} {count}", labels(&with_limit));
    }
    _ = writeln!(page, "{name}_sum{} {}", labels(own), latency.sum.as_secs_f64());
    _ = writeln!(page, "{name}_count{} {count}", labels(own));
}

/// Formats labels to follow a metric name; empty if there are none. Values may be any text.
pub(super) fn labels(labels: &[(&'static str, String)]) -> String {
    if labels.is_empty() {
        return String::new();
    }
    let escaped =
        |value: &str| value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    let labels: Vec<String> =
        labels.iter().map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).collect();
    format!("{{{}}}", labels.join(","))
}

#[cfg(test)]
mod tests {
    use super::super::families::tests::all;
    use super::*;

    #[test]
    fn a_histogram_counts_up_to_all_of_its_calls() {
        let page = page(&all());
        let of = r#"app="shop",component="shop/basket""#;
        for line in [
            "# TYPE wattle_component_call_seconds histogram".to_owned(),
            format!("wattle_component_call_seconds_bucket{{{of},le=\"0.00005\"}} 1"),
            format!("wattle_component_call_seconds_bucket{{{of},le=\"0.001\"}} 3"),
            format!("wattle_component_call_seconds_bucket{{{of},le=\"+Inf\"}} 4"),
            format!("wattle_component_call_seconds_sum{{{of}}} 2.5"),
            format!("wattle_component_call_seconds_count{{{of}}} 4"),
            "wattle_uptime_seconds 60".to_owned(),
            "wattle_calls_denied_out_total{rule=\"host\"} 3".to_owned(),
            "wattle_outbox_oldest_seconds{group=\"shop/books\"} 1.5".to_owned(),
        ] {
            assert!(page.lines().any(|other| other == line), "{line} is not in\n{page}");
        }
        let is_sum = |line: &str| line.starts_with("wattle_calls_denied_out_total ");
        assert!(!page.lines().any(is_sum), "a sum would be counted twice");
    }

    #[test]
    fn a_label_may_be_any_text() {
        let text = labels(&[("subject", "a\"b\\c\nd".into())]);
        assert_eq!(text, r#"{subject="a\"b\\c\nd"}"#);
    }
}
