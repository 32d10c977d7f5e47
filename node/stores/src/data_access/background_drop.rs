//! Frees large temporary files without stalling the node's network thread.

use std::ops::Deref;

use tokio::runtime::Handle;

/// A folder or a file that is dropped on a blocking thread.
///
/// Deleting a gigabyte takes about a second, and so does closing a deleted file. That is longer than an election timeout.
pub(crate) struct BackgroundDrop<T: Send + 'static>(Option<T>);

impl<T: Send> From<T> for BackgroundDrop<T> {
    fn from(value: T) -> Self {
        Self(Some(value))
    }
}

impl<T: Send> Deref for BackgroundDrop<T> {
    type Target = T;

    #[expect(clippy::expect_used, reason = "only `drop` takes the value")]
    fn deref(&self) -> &T {
        self.0.as_ref().expect("the value is not dropped yet")
    }
}

impl<T: Send> Drop for BackgroundDrop<T> {
    fn drop(&mut self) {
        if let Ok(runtime) = Handle::try_current() {
            let value = self.0.take();
            runtime.spawn_blocking(move || drop(value));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};
    use std::thread::{self, ThreadId};

    use super::*;

    struct Witness(Sender<ThreadId>);

    impl Drop for Witness {
        fn drop(&mut self) {
            self.0.send(thread::current().id()).unwrap();
        }
    }

    #[tokio::test]
    async fn the_thread_that_sends_heartbeats_does_not_drop_the_value() {
        let (sender, dropper) = channel();
        drop(BackgroundDrop::from(Witness(sender)));
        assert_ne!(dropper.recv().unwrap(), thread::current().id());
    }
}
