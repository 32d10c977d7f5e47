//! Stores photos as objects in a blob store container. The data is spliced from stream to stream, and never enters
//! this component's memory.
//!
//! | request | response |
//! | --- | --- |
//! | `PUT /NAME` | stores the body under that name |
//! | `GET /NAME` | returns the photo |
//! | `DELETE /NAME` | deletes the photo |
//! | `GET /` | lists up to 100 names |

mod bindings {
    wit_bindgen::generate!({ path: "wit", world: "album", generate_all });
}
mod reply;

use bindings::exports::wasi::http::incoming_handler::{Guest, IncomingRequest, ResponseOutparam};
use bindings::wasi::blobstore::blobstore::{create_container, get_container};
use bindings::wasi::blobstore::container::Container;
use bindings::wasi::blobstore::types::OutgoingValue;
use bindings::wasi::http::types::Method;
use bindings::wasi::io::streams::{InputStream, OutputStream, StreamError};

use reply::Reply;

const CONTAINER: &str = "photos";

/// Maximum number of names in a listing.
const MAX_NAMES: u64 = 100;

/// Maximum size of one splice, in bytes.
const CHUNK: u64 = 64 * 1024;

struct Album;

impl Guest for Album {
    fn handle(request: IncomingRequest, outparam: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        let reply = route(&request, path.trim_start_matches('/'));
        reply::send(reply.unwrap_or_else(|why| Reply::Text(500, why)), outparam);
    }
}

fn route(request: &IncomingRequest, name: &str) -> Result<Reply, String> {
    let album = get_container(CONTAINER).or_else(|_| create_container(CONTAINER))?;
    match request.method() {
        Method::Get if name.is_empty() => {
            let (names, _) = album.list_objects()?.read_stream_object_names(MAX_NAMES)?;
            Ok(Reply::Text(200, names.join("\n")))
        }
        Method::Get if album.has_object(name)? => {
            Ok(Reply::Photo(album.get_data(name, 0, u64::MAX)?))
        }
        Method::Get => Ok(Reply::Text(404, format!("there is no photo {name}"))),
        Method::Put => {
            store(&album, name, request)?;
            Ok(Reply::Text(201, format!("kept {name}")))
        }
        Method::Delete => {
            album.delete_object(name)?;
            Ok(Reply::Text(200, format!("forgot {name}")))
        }
        _ => Ok(Reply::Text(405, "expected GET, PUT or DELETE".to_owned())),
    }
}

/// Stores the request body. After an error the value is dropped unfinished, so an existing photo is unchanged.
fn store(album: &Container, name: &str, request: &IncomingRequest) -> Result<(), String> {
    let value = OutgoingValue::new_outgoing_value();
    album.write_data(name, &value)?;
    let photo = value.outgoing_value_write_body().map_err(|()| "the data has no stream")?;
    let body = request.consume().map_err(|()| "the request has no body")?;
    let data = body.stream().map_err(|()| "the body has no data")?;
    splice_all(&data, &photo)?;
    drop(photo);
    OutgoingValue::finish(value)
}

/// Copies one stream to another, at the speed of the slower one.
fn splice_all(from: &InputStream, to: &OutputStream) -> Result<(), String> {
    loop {
        match to.blocking_splice(from, CHUNK) {
            Ok(_) => {}
            Err(StreamError::Closed) => return Ok(()),
            Err(StreamError::LastOperationFailed(error)) => return Err(error.to_debug_string()),
        }
    }
}

bindings::export!(Album with_types_in bindings);
