//! A streaming parser for JSON lines.

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use serde::de::DeserializeOwned;

/// Maximum length of a line, in bytes. A line may contain a value of a store.
const MAX_LINE: usize = 64 << 20;

/// Parses the values in `parts`, which may be split anywhere. The stream ends after an error; `broken` creates the
/// error for an invalid line.
pub fn json_lines<T, E>(
    parts: impl Stream<Item = Result<Bytes, E>>,
    broken: fn(String) -> E,
) -> impl Stream<Item = Result<T, E>>
where
    T: DeserializeOwned,
{
    let begun = Some((Box::pin(parts), Vec::new()));
    futures::stream::unfold(begun, move |state| async move {
        let (mut parts, mut buffer) = state?;
        let mut searched = 0;
        loop {
            if let Some(end) = buffer.iter().skip(searched).position(|byte| *byte == b'\n') {
                let line: Vec<u8> = buffer.drain(..=searched + end).collect();
                return Some(match serde_json::from_slice(&line) {
                    Ok(value) => (Ok(value), Some((parts, buffer))),
                    Err(error) => (Err(broken(error.to_string())), None),
                });
            }
            searched = buffer.len();
            match parts.next().await? {
                Ok(part) if buffer.len() + part.len() > MAX_LINE => {
                    return Some((
                        Err(broken(format!("a line is longer than {MAX_LINE} bytes"))),
                        None,
                    ));
                }
                Ok(part) => buffer.extend_from_slice(&part),
                Err(error) => return Some((Err(error), None)),
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_line_may_arrive_in_parts_and_nothing_follows_an_error() {
        let read = async |parts: &[Result<&'static str, &str>]| -> Vec<Result<u32, String>> {
            let parts: Vec<Result<Bytes, String>> = parts
                .iter()
                .map(|part| part.map(|text| text.as_bytes().into()).map_err(String::from))
                .collect();
            json_lines(futures::stream::iter(parts), |why| why).collect().await
        };
        assert_eq!(read(&[Ok("1\n2"), Ok("3\n4")]).await, [Ok(1), Ok(23)]);
        assert_eq!(read(&[Ok("1\n"), Err("gone"), Ok("2\n")]).await, [Ok(1), Err("gone".into())]);
        let damaged = read(&[Ok("x\n2\n")]).await;
        assert!(damaged.len() == 1 && damaged[0].is_err(), "{damaged:?}");
    }
}
