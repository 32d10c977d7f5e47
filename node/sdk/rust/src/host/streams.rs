//! `std::io` for the streams of `wasi:io`.

use std::io::{self, Read, Write};

use super::wasi::io::streams::{InputStream, OutputStream, StreamError};

impl Read for InputStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.blocking_read(buffer.len() as u64) {
                // To `Read`, an empty chunk would be the end.
                Ok(chunk) if chunk.is_empty() && !buffer.is_empty() => {}
                Ok(chunk) => return chunk.as_slice().read(buffer),
                Err(StreamError::Closed) => return Ok(0),
                Err(error) => return Err(convert(error)),
            }
        }
    }
}

impl Write for OutputStream {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        loop {
            let room = self.check_write().map_err(convert)?;
            if room > 0 {
                let chunk =
                    usize::try_from(room).ok().and_then(|room| data.get(..room)).unwrap_or(data);
                return OutputStream::write(self, chunk).map(|()| chunk.len()).map_err(convert);
            }
            self.subscribe().block();
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.blocking_flush().map_err(convert)
    }
}

fn convert(error: StreamError) -> io::Error {
    match error {
        StreamError::Closed => io::ErrorKind::BrokenPipe.into(),
        StreamError::LastOperationFailed(error) => io::Error::other(error.to_debug_string()),
    }
}
