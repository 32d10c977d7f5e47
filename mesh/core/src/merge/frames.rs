//! Lists of byte strings, each after its length. Their size is not limited by that of a message.

use super::{MergeError, malformed};

/// Appends one frame to `list`.
pub(super) fn push(list: &mut Vec<u8>, frame: &[u8]) {
    list.extend_from_slice(&u32::try_from(frame.len()).unwrap_or(u32::MAX).to_le_bytes());
    list.extend_from_slice(frame);
}

/// Takes the first frame from `list`.
pub(super) fn take<'a>(list: &mut &'a [u8]) -> Result<&'a [u8], MergeError> {
    let split = list.split_first_chunk().and_then(|(length, rest)| {
        rest.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)
    });
    let (frame, rest) = split.ok_or_else(|| malformed("it ends too early"))?;
    *list = rest;
    Ok(frame)
}
