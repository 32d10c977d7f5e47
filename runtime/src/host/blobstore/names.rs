//! The names of a container's objects, page by page.

use std::sync::Arc;
use std::vec::IntoIter;

use futures::StreamExt as _;
use wasmtime::component::Resource;
use wattle_contracts::provider::{BlobOperation as Op, BlobReply, BlobRequest};
use wattle_runtime_wasi::StoreData;

use super::wasi::blobstore::container::HostStreamObjectNames;
use super::{Outcome, TOO_MANY, unexpected_reply};
use crate::host_services::{BlobAnswer, BlobData};
use crate::state::State;

/// A component's position in the listing of a container.
#[expect(unreachable_pub, reason = "the generated code exports it again, inside this crate")]
pub struct ObjectNames {
    container: Arc<str>,
    /// The rest of the current page.
    page: IntoIter<String>,
    next: Next,
}

enum Next {
    First,
    /// The page that starts at this cursor.
    From(String),
    /// A component that serves as the store streams all names, as fast as they are read.
    Lines(Lines),
    /// The listing failed, for this reason.
    Broken(String),
    Nothing,
}

struct Lines {
    data: BlobData,
    /// The start of an incomplete name.
    begun: Vec<u8>,
    _place: Arc<()>,
}

impl Lines {
    /// The names that the next part completes. `None` at the end.
    async fn next(&mut self) -> Result<Option<Vec<String>>, String> {
        let Some(part) = self.data.next().await else {
            return if self.begun.is_empty() { Ok(None) } else { Err(unexpected_reply()) };
        };
        self.begun.extend_from_slice(&part?);
        let end = self.begun.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let rest = self.begun.split_off(end);
        let whole = String::from_utf8(std::mem::replace(&mut self.begun, rest));
        match whole {
            Ok(whole) if self.begun.len() <= BlobRequest::MAX_OBJECT => {
                Ok(Some(whole.lines().map(str::to_owned).collect()))
            }
            _ => Err(unexpected_reply()),
        }
    }
}

impl ObjectNames {
    pub(super) fn of(container: Arc<str>) -> Self {
        Self { container, page: Vec::new().into_iter(), next: Next::First }
    }

    /// Fetches the next non-empty page, if the current one is used up and there is another.
    pub(super) async fn fetch(&mut self, state: &mut State) -> Outcome<()> {
        while self.page.as_slice().is_empty() {
            let from = match &mut self.next {
                Next::First => None,
                Next::From(place) => Some(place.clone()),
                Next::Lines(lines) => {
                    match lines.next().await {
                        Ok(Some(names)) => self.page = names.into_iter(),
                        Ok(None) => self.next = Next::Nothing,
                        Err(why) => self.next = Next::Broken(why),
                    }
                    continue;
                }
                Next::Broken(why) => return Ok(Err(why.clone())),
                Next::Nothing => break,
            };
            match state.ask_blobs(&self.container, Op::ListObjects(from)).await? {
                Ok(BlobAnswer { reply: BlobReply::Objects(names, next), data }) => {
                    self.next = match data.map(|data| (data, state.under_way())) {
                        None => next.map_or(Next::Nothing, Next::From),
                        Some((_, None)) => return Ok(Err(TOO_MANY.into())),
                        Some((data, Some(place))) => {
                            Next::Lines(Lines { data, begun: Vec::new(), _place: place })
                        }
                    };
                    self.page = names.into_iter();
                }
                Ok(_) => return Ok(Err(unexpected_reply())),
                Err(why) => return Ok(Err(why)),
            }
        }
        Ok(Ok(()))
    }

    fn is_at_end(&self) -> bool {
        self.page.as_slice().is_empty() && matches!(self.next, Next::Nothing)
    }
}

impl State {
    /// Takes at most `count` names, fetching one more page if none is buffered. Also returns
    /// whether these were the last.
    async fn take_names(
        &mut self,
        stream: &Resource<ObjectNames>,
        count: u64,
    ) -> Outcome<(Vec<String>, bool)> {
        // Take the value out of the table during the fetch, so that both it and the state can be borrowed.
        let known = self.table().get_mut(stream)?;
        let other = ObjectNames::of(Arc::clone(&known.container));
        let mut names = std::mem::replace(known, other);
        let fetched = names.fetch(self).await?;
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let taken = names.page.by_ref().take(count).collect();
        let is_at_end = names.is_at_end();
        *self.table().get_mut(stream)? = names;
        Ok(fetched.map(|()| (taken, is_at_end)))
    }
}

impl HostStreamObjectNames for StoreData {
    async fn read_stream_object_names(
        &mut self,
        stream: Resource<ObjectNames>,
        count: u64,
    ) -> Outcome<(Vec<String>, bool)> {
        State::of(self)?.take_names(&stream, count).await
    }

    async fn skip_stream_object_names(
        &mut self,
        stream: Resource<ObjectNames>,
        count: u64,
    ) -> Outcome<(u64, bool)> {
        let mut skipped = 0;
        loop {
            match State::of(self)?.take_names(&stream, count - skipped).await? {
                Ok((names, is_at_end)) => {
                    skipped += names.len() as u64;
                    if is_at_end || skipped == count {
                        return Ok(Ok((skipped, is_at_end)));
                    }
                }
                Err(why) => return Ok(Err(why)),
            }
        }
    }

    async fn drop(&mut self, stream: Resource<ObjectNames>) -> wasmtime::Result<()> {
        self.table().delete(stream)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn names(parts: &[&[u8]]) -> Result<Vec<String>, String> {
        let parts: Vec<_> = parts.iter().map(|part| Ok(part.to_vec().into())).collect();
        let data = futures::stream::iter(parts).boxed();
        let (mut lines, mut all) =
            (Lines { data, begun: Vec::new(), _place: Arc::default() }, vec![]);
        while let Some(names) = lines.next().await? {
            all.extend(names);
        }
        Ok(all)
    }

    #[tokio::test]
    async fn names_are_intact_however_their_body_is_split() {
        let body = "a\né b\nc\n".as_bytes();
        for cut in 0..body.len() {
            assert_eq!(names(&[&body[..cut], &body[cut..]]).await.unwrap(), ["a", "é b", "c"]);
        }
        names(&[b"a\nb"]).await.unwrap_err();
        names(&[&[b'a'; 961], b"\n"]).await.unwrap_err();
    }
}
