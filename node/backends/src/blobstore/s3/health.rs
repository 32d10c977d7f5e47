//! The health check of S3. It changes no data.

use bytes::Bytes;
use parking_lot::Mutex;
use wattle_node_providers::error::BackendError;

use super::S3;
use super::client::{Failure, Repeat};
use super::place::ContainerLocation;

/// The container that is listed. It need not exist.
const PROBE_CONTAINER: &str = "wattle";

/// Appended to a written key: the same policies apply, and a server that ignored the upload id would overwrite nothing.
const PROBE_SUFFIX: &str = ".wattle-check";

/// No upload has this id. It has the form that Garage expects.
const UNKNOWN_UPLOAD: &str = "0000000000000000000000000000000000000000000000000000000000000000";

/// The need for the right to write. An app that only reads may have a read-only key.
#[derive(Clone, Default)]
enum Need {
    /// The app has not written, and the right has not been probed.
    #[default]
    Unknown,
    /// The app has not written, and the key was read-only from the start.
    ReadOnly,
    /// The app has tried to write this key, or a probe of it has passed.
    Write(Box<ContainerLocation>, String),
}

#[derive(Default)]
pub(super) struct WriteNeed(Mutex<Need>);

impl WriteNeed {
    /// Records that the app tries to write `object`.
    pub(super) fn set(&self, place: &ContainerLocation, object: &str) {
        *self.0.lock() = Need::Write(Box::new(place.clone()), place.key(object));
    }

    /// Records the outcome of the first probe, unless the app has written meanwhile.
    fn learn(&self, found: Need) {
        let mut need = self.0.lock();
        if matches!(*need, Need::Unknown) {
            *need = found;
        }
    }
}

impl S3 {
    /// Checks that the server accepts the credentials, and that the bucket exists if the settings name one.
    pub(super) async fn check_login(&self) -> Result<(), BackendError> {
        let place = self.places.of(PROBE_CONTAINER)?;
        match self.keys(&place, None, 1).await {
            Err(failure) if !self.places.are_shared() && proves_login(&failure) => Ok(()),
            outcome => outcome.map(drop).map_err(BackendError::from),
        }
    }

    /// Checks the right to write, if the app has tried to write or the key has had that right before.
    pub(super) async fn check_write_right(&self) -> Result<(), BackendError> {
        let need = self.write_need.0.lock().clone();
        match need {
            Need::Write(place, key) => match self.probe_write(&place, &key).await {
                Err(failure) if failure.code == "AccessDenied" => Err(BackendError::from(failure)
                    .context(format!(
                        "the key may not write to the bucket `{}`",
                        place.bucket.name()
                    ))),
                _ => Ok(()),
            },
            Need::Unknown if self.places.are_shared() => {
                let place = self.places.of(PROBE_CONTAINER)?;
                let key = place.prefix.clone();
                match self.probe_write(&place, &key).await {
                    Err(failure) if failure.code == "NoSuchUpload" => {
                        self.write_need.learn(Need::Write(Box::new(place), key));
                    }
                    Err(failure) if failure.code == "AccessDenied" && proves_login(&failure) => {
                        self.write_need.learn(Need::ReadOnly);
                    }
                    _ => {}
                }
                Ok(())
            }
            Need::Unknown | Need::ReadOnly => Ok(()),
        }
    }

    /// Sends an empty part of an upload that does not exist. That needs the same right as writing `key`, and fails with
    /// `NoSuchUpload` if it is granted.
    async fn probe_write(&self, place: &ContainerLocation, key: &str) -> Result<(), Failure> {
        let request = {
            let (credentials, key) = (Some(&self.client.credentials), [key, PROBE_SUFFIX].concat());
            let action = place.bucket.upload_part(credentials, &key, 1, UNKNOWN_UPLOAD);
            self.client.request(&action, &[], Bytes::new())?
        };
        self.client.send(request, Repeat::Read).await.map(drop)
    }
}

/// Whether a request has failed for a missing bucket or a missing right, and not for its credentials.
fn proves_login(failure: &Failure) -> bool {
    // Wrong keys on Garage, and a wrong clock on AWS and MinIO, have no code of their own.
    const LOGIN_REFUSALS: [&str; 4] = ["Invalid signature", "No such key", "expired", "valid yet"];
    match failure.code.as_str() {
        "NoSuchBucket" => true,
        "AccessDenied" => !LOGIN_REFUSALS.iter().any(|words| failure.why.contains(words)),
        _ => false,
    }
}
