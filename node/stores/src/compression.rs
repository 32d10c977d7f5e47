//! Compresses the segments of histories.

const ZSTD_LEVEL: i32 = 3;

/// One zstd frame, which states the size of `data`.
pub(crate) fn compress(data: &[u8]) -> std::io::Result<Vec<u8>> {
    zstd::bulk::compress(data, ZSTD_LEVEL)
}

/// Reverses [`compress`]; `None` if the frame is malformed, or its data has more than `max_bytes`.
pub(crate) fn decompress(compressed: &[u8], max_bytes: usize) -> Option<Vec<u8>> {
    let size = zstd::zstd_safe::get_frame_content_size(compressed).ok()??;
    let size = usize::try_from(size).ok().filter(|size| *size <= max_bytes)?;
    zstd::bulk::decompress(compressed, size).ok()
}
