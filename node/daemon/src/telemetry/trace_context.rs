//! Trace propagation in incoming and outgoing HTTP requests (W3C Trace Context, section 3.2).

use http::{HeaderMap, HeaderName, HeaderValue};
use wattle_contracts::call::TraceContext;

static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// The trace context that a client has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ClientTrace {
    /// The default if the client sent none.
    pub(crate) context: TraceContext,
    /// Whether it is recorded, where the client decides that.
    pub(crate) is_sampled: Option<bool>,
}

/// Parses the trace in `headers`. A missing or malformed header gives no trace.
pub(crate) fn of(headers: &HeaderMap) -> ClientTrace {
    let value = headers.get(&TRACEPARENT).and_then(|value| value.to_str().ok());
    let Some((text, context)) = value.and_then(|text| Some((text, parse(text)?))) else {
        return ClientTrace::default();
    };
    // The last bit of the flags. The others are reserved for later versions.
    let flags = text.split('-').nth(3).and_then(|flags| u8::from_str_radix(flags, 16).ok());
    ClientTrace { context, is_sampled: flags.map(|flags| flags & 1 == 1) }
}

/// Writes `trace` to `headers`, if it is sampled.
pub(crate) fn put(headers: &mut HeaderMap, trace: &TraceContext) {
    if !trace.is_recorded() {
        return;
    }
    let text = format!("00-{:032x}-{:016x}-01", trace.trace_id, trace.parent_span);
    if let Ok(value) = HeaderValue::try_from(text) {
        headers.insert(&TRACEPARENT, value);
    }
}

/// Whether `headers` name a trace.
pub(crate) fn is_in(headers: &HeaderMap) -> bool {
    headers.contains_key(&TRACEPARENT)
}

fn parse(text: &str) -> Option<TraceContext> {
    let mut parts = text.split('-');
    let (version, trace, parent) = (parts.next()?, parts.next()?, parts.next()?);
    let lower = |text: &str| text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    let sizes = version.len() == 2 && trace.len() == 32 && parent.len() == 16;
    if !sizes || version == "ff" || !lower(version) || !lower(trace) || !lower(parent) {
        return None;
    }
    let trace_id = u128::from_str_radix(trace, 16).ok().filter(|id| *id != 0)?;
    let parent_span = u64::from_str_radix(parent, 16).ok().filter(|id| *id != 0)?;
    Some(TraceContext { trace_id, parent_span })
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_traceparent_is_parsed_and_a_bad_one_is_ignored() {
        let good = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let read = parse(good).unwrap();
        assert_eq!(format!("{:x}", read.trace_id), "4bf92f3577b34da6a3ce929d0e0e4736");
        assert_eq!(read.parent_span, 0x00f0_67aa_0ba9_02b7);
        let zero = "00-00000000000000000000000000000000-00f067aa0ba902b7-01";
        for bad in ["", "00-1-2-3", zero, &good.to_uppercase(), &good.replacen("00", "ff", 1)] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_recorded_context_is_propagated_and_an_unrecorded_one_is_not() {
        let (mut headers, context) =
            (HeaderMap::new(), TraceContext { trace_id: 5, parent_span: 6 });
        put(&mut headers, &TraceContext { parent_span: 0, ..context });
        assert!(!is_in(&headers));
        put(&mut headers, &context);
        assert_eq!(of(&headers), ClientTrace { context, is_sampled: Some(true) });
        let unsampled = headers["traceparent"].to_str().unwrap().replace("-01", "-00");
        headers.insert("traceparent", unsampled.parse().unwrap());
        assert_eq!(of(&headers).is_sampled, Some(false));
    }

    /// As the specification writes it.
    fn written(version: u8, context: &TraceContext, rest: &str) -> String {
        format!("{version:02x}-{:032x}-{:016x}{rest}", context.trace_id, context.parent_span)
    }

    proptest! {
        #[test]
        fn a_header_round_trips(
            version in 0u8..0xff,
            trace_id in 1u128..,
            parent_span in 1u64..,
            rest in prop::sample::select(vec!["", "-00", "-01", "-01-later"]),
        ) {
            let context = TraceContext { trace_id, parent_span };
            prop_assert_eq!(parse(&written(version, &context, rest)), Some(context));
        }

        /// The header is untrusted input: parsing must return only what it contains.
        #[test]
        fn no_header_is_misread(
            text in "[0-9a-fA-F+-]{0,8}-[0-9a-f]{30,34}-[0-9a-fg+]{14,18}(-.{0,4})?",
            bytes in prop::collection::vec(any::<u8>(), 0..80),
        ) {
            for bytes in [text.as_bytes(), &bytes] {
                let Ok(value) = HeaderValue::from_bytes(bytes) else { continue };
                let mut headers = HeaderMap::new();
                headers.insert("traceparent", value);
                let read = of(&headers).context;
                if read != TraceContext::default() {
                    let text = str::from_utf8(bytes).unwrap();
                    let version = u8::from_str_radix(&text[..2], 16).unwrap();
                    let start = written(version, &read, "");
                    prop_assert!(text.starts_with(&start), "{} in {}", start, text);
                    prop_assert!(read.trace_id != 0 && read.parent_span != 0);
                }
            }
        }
    }
}
