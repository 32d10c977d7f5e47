//! A streaming parser for JSON lines.

use std::io::BufRead as _;

use bytes::{Buf as _, Bytes};
use futures::{Stream, TryStreamExt as _, stream};
use serde::de::DeserializeOwned;

use crate::{Base64Bytes, DataLine};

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
    let reader = Reader { parts: Box::pin(parts), rest: Bytes::new(), broken };
    stream::try_unfold(reader, |mut reader| async move {
        Ok(reader.line().await?.map(|value| (value, reader)))
    })
}

/// The same for a response with a store's data, which may have [unencoded bytes](DataLine::Raw) between its lines.
pub(crate) fn data_lines<E>(
    parts: impl Stream<Item = Result<Bytes, E>>,
    broken: fn(String) -> E,
) -> impl Stream<Item = Result<DataLine, E>> {
    let reader = Reader { parts: Box::pin(parts), rest: Bytes::new(), broken };
    stream::try_unfold(reader, |mut reader| async move {
        let mut line = reader.line().await?;
        if let Some(DataLine::Raw(size)) = line {
            line = reader.bytes(size).await?.map(Base64Bytes).map(DataLine::Value);
        }
        Ok(line.map(|line| (line, reader)))
    })
}

/// A position in a response. A read returns `None` if the response ends before it is complete.
struct Reader<S, E> {
    parts: S,
    /// The unread bytes of the last part.
    rest: Bytes,
    broken: fn(String) -> E,
}

impl<S: Stream<Item = Result<Bytes, E>> + Unpin, E> Reader<S, E> {
    async fn line<T: DeserializeOwned>(&mut self) -> Result<Option<T>, E> {
        let mut line = Vec::new();
        while !line.ends_with(b"\n") {
            if !self.fill().await? {
                return Ok(None);
            }
            let read = (&mut self.rest).reader().read_until(b'\n', &mut line);
            read.map_err(|error| (self.broken)(error.to_string()))?;
            self.check_size(line.len())?;
        }
        serde_json::from_slice(&line).map(Some).map_err(|error| (self.broken)(error.to_string()))
    }

    async fn bytes(&mut self, size: usize) -> Result<Option<Vec<u8>>, E> {
        self.check_size(size)?;

        let mut bytes = Vec::with_capacity(size);
        while bytes.len() < size {
            if !self.fill().await? {
                return Ok(None);
            }
            let count = self.rest.len().min(size - bytes.len());
            bytes.extend_from_slice(&self.rest.split_to(count));
        }
        Ok(Some(bytes))
    }

    /// Waits for unread bytes, and returns whether there are any.
    async fn fill(&mut self) -> Result<bool, E> {
        while self.rest.is_empty() {
            let Some(part) = self.parts.try_next().await? else { return Ok(false) };
            self.rest = part;
        }
        Ok(true)
    }

    fn check_size(&self, size: usize) -> Result<(), E> {
        if size > MAX_LINE {
            return Err((self.broken)(format!("a line is longer than {MAX_LINE} bytes")));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;

    #[tokio::test]
    async fn unencoded_bytes_become_a_value_wherever_the_response_is_split_or_cut() {
        const RESPONSE: &[u8] = b"{\"raw\":3}\na\nb{\"value\":\"YQ==\"}\n";
        let read = async |response: &'static [u8], size: usize| {
            let parts = stream::iter(response.chunks(size).map(Bytes::from_static).map(Ok));
            let lines =
                data_lines(parts, |why| why).map_ok(|line| serde_json::json!(line)["value"].take());
            lines.try_collect::<Vec<_>>().await
        };

        for size in 1..=RESPONSE.len() {
            assert_eq!(read(RESPONSE, size).await.unwrap(), ["YQpi", "YQ=="]);
            assert!(
                read(&RESPONSE[..size - 1], 2).await.unwrap().iter().all(|value| value == "YQpi")
            );
        }
        read(b"{\"raw\":999999999}\n", 4).await.unwrap_err();
    }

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
