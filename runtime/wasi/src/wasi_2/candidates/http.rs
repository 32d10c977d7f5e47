//! The functions in which the release candidates of `wasi:http` differ from 0.2.
//!
//! Several of the first candidate's functions can't return an error. They trap instead, with the reason.

use std::time::Duration;

use wasmtime::component::{ComponentNamedList, ComponentType, Lift, Lower, Resource};
use wasmtime::{Result, format_err};
use wasmtime_wasi_http::p2::HeaderError;
use wasmtime_wasi_http::p2::bindings::http::types::{
    ErrorCode, Fields, FutureTrailers, HostFields, HostFutureIncomingResponse, HostFutureTrailers,
    HostOutgoingBody, HostOutgoingRequest, HostOutgoingResponse, HostResponseOutparam, Method,
    OutgoingRequest, OutgoingResponse, RequestOptions, ResponseOutparam, Scheme,
};
use wasmtime_wasi_http::{WasiHttpCtxView, WasiHttpView as _};

use crate::http::{send, set_method};
use crate::wasi_2::Functions;

type Http<'a> = WasiHttpCtxView<'a>;

/// `error`, the predecessor of `error-code`.
#[derive(ComponentType, Lift, Lower)]
#[component(variant)]
enum Failure {
    #[component(name = "invalid-url")]
    InvalidUrl(String),
    #[component(name = "timeout-error")]
    Timeout(String),
    #[component(name = "protocol-error")]
    Protocol(String),
    #[component(name = "unexpected-error")]
    Unexpected(String),
}

/// `request-options`, when it was a record.
#[derive(Default, ComponentType, Lift)]
#[component(record)]
struct Timeouts {
    #[component(name = "connect-timeout-ms")]
    connect: Option<u32>,
    #[component(name = "first-byte-timeout-ms")]
    first_byte: Option<u32>,
    #[component(name = "between-bytes-timeout-ms")]
    between_bytes: Option<u32>,
}

pub(super) fn add_october_types(functions: &mut Functions<'_>) -> Result<()> {
    define(functions, "[constructor]fields", |http, (entries,)| {
        Ok((http.from_list(entries).map_err(invalid_header)?,))
    })?;
    define(functions, "[method]fields.set", |http, (fields, name, values)| {
        HostFields::set(http, fields, name, values).map_err(invalid_header)
    })?;
    define(functions, "[method]fields.append", |http, (fields, name, value)| {
        http.append(fields, name, value).map_err(invalid_header)
    })?;
    define(functions, "[method]fields.delete", |http, (fields, name)| {
        http.delete(fields, name).map_err(invalid_header)
    })?;
    define(functions, "[constructor]outgoing-request", new_request)?;
    define(functions, "[method]outgoing-request.write", |http, (request,)| {
        Ok((HostOutgoingRequest::body(http, request)?,))
    })?;
    define(functions, "[constructor]outgoing-response", |http, (status, headers)| {
        let headers = HostFields::clone(http, headers)?;
        let response = HostOutgoingResponse::new(http, headers)?;
        accepted("status", http.set_status_code(Resource::new_borrow(response.rep()), status))?;
        Ok((response,))
    })?;
    define(functions, "[method]outgoing-response.write", |http, (response,)| {
        Ok((HostOutgoingResponse::body(http, response)?,))
    })?;
    define(functions, "[static]response-outparam.set", set_response)?;
    define(functions, "[static]outgoing-body.finish", |http, (body, trailers)| {
        let finished = HostOutgoingBody::finish(http, body, trailers);
        finished.map_err(|error| format_err!("an HTTP body can't be finished: {error}"))
    })?;
    define(functions, "[method]future-incoming-response.get", |http, (response,)| {
        let outcome = HostFutureIncomingResponse::get(http, response)?;
        Ok((outcome.map(|once| once.map(|response| response.map_err(Failure::from))),))
    })?;
    define(functions, "[method]future-trailers.get", |http, (future,)| {
        Ok((match trailers(http, future)? {
            Some(Ok(Some(trailers))) => Some(Ok(trailers)),
            Some(Ok(None)) => Some(Ok(HostFields::new(http)?)),
            Some(Err(code)) => Some(Err(Failure::from(code))),
            None => None,
        },))
    })
}

pub(super) fn add_october_handler(functions: &mut Functions<'_>) -> Result<()> {
    define(functions, "handle", |http, (request, timeouts): (_, Option<Timeouts>)| {
        let Timeouts { connect, first_byte, between_bytes } = timeouts.unwrap_or_default();
        let duration = |millis: u32| Duration::from_millis(millis.into());
        let options = http.table.push(RequestOptions {
            connect_timeout: connect.map(duration),
            first_byte_timeout: first_byte.map(duration),
            between_bytes_timeout: between_bytes.map(duration),
        })?;
        Ok((send(http, request, Some(options))?.map_err(Failure::from),))
    })
}

pub(super) fn add_november_types(functions: &mut Functions<'_>) -> Result<()> {
    type Timeout = fn(&mut RequestOptions) -> &mut Option<Duration>;
    let timeouts: [(&str, Timeout); 3] = [
        ("connect", |options| &mut options.connect_timeout),
        ("first-byte", |options| &mut options.first_byte_timeout),
        ("between-bytes", |options| &mut options.between_bytes_timeout),
    ];
    // Their type is `duration`, but the hosts of that time counted milliseconds, as the names say.
    for (name, timeout) in timeouts {
        let getter = format!("[method]request-options.{name}-timeout-ms");
        define(functions, &getter, move |http, (options,)| {
            let timeout = *timeout(http.table.get_mut(&options)?);
            Ok((timeout.map(|timeout| u64::try_from(timeout.as_millis())).transpose()?,))
        })?;
        let setter = format!("[method]request-options.set-{name}-timeout-ms");
        define(functions, &setter, move |http, (options, millis): (_, Option<u64>)| {
            *timeout(http.table.get_mut(&options)?) = millis.map(Duration::from_millis);
            Ok((Ok::<(), ()>(()),))
        })?;
    }
    define(functions, "[method]future-trailers.get", |http, (future,)| {
        Ok((trailers(http, future)?,))
    })
}

fn define<P: ComponentNamedList + Lift + 'static, R: ComponentNamedList + Lower + 'static>(
    functions: &mut Functions<'_>,
    name: &str,
    function: impl Fn(&mut Http<'_>, P) -> Result<R> + Send + Sync + 'static,
) -> Result<()> {
    functions.func_wrap(name, move |mut store, arguments| {
        function(&mut store.data_mut().http(), arguments)
    })
}

/// A method, a path, a scheme, an authority and headers.
type RequestHead = (Method, Option<String>, Option<Scheme>, Option<String>, Resource<Fields>);

fn new_request(
    http: &mut Http<'_>,
    (method, path, scheme, authority, headers): RequestHead,
) -> Result<(Resource<OutgoingRequest>,)> {
    let headers = HostFields::clone(http, headers)?;
    let request = HostOutgoingRequest::new(http, headers)?;
    let borrowed = || Resource::new_borrow(request.rep());
    accepted("method", set_method(http, borrowed(), method))?;
    accepted("path", http.set_path_with_query(borrowed(), path))?;
    accepted("scheme", http.set_scheme(borrowed(), scheme))?;
    accepted("authority", http.set_authority(borrowed(), authority))?;
    Ok((request,))
}

type Outcome = (Resource<ResponseOutparam>, Result<Resource<OutgoingResponse>, Failure>);

fn set_response(http: &mut Http<'_>, (outparam, response): Outcome) -> Result<()> {
    use Failure::{InvalidUrl, Protocol, Timeout, Unexpected};
    let code = |(InvalidUrl(why) | Timeout(why) | Protocol(why) | Unexpected(why)): Failure| {
        ErrorCode::InternalError(Some(why))
    };
    HostResponseOutparam::set(http, outparam, response.map_err(code))
}

type Trailers = Result<Option<Resource<Fields>>, ErrorCode>;

/// The trailers of a body, once it has ended.
fn trailers(http: &mut Http<'_>, future: Resource<FutureTrailers>) -> Result<Option<Trailers>> {
    let outcome = HostFutureTrailers::get(http, future)?.transpose();
    outcome.map_err(|()| format_err!("the trailers of an HTTP body can be read only once"))
}

fn accepted(part: &str, outcome: Result<Result<(), ()>>) -> Result<()> {
    outcome?.map_err(|()| format_err!("the {part} of an HTTP message is invalid"))
}

fn invalid_header(error: HeaderError) -> wasmtime::Error {
    format_err!("an HTTP header can't be set or deleted: {error}")
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        let case = match code {
            ErrorCode::HttpRequestUriInvalid | ErrorCode::HttpRequestUriTooLong => Self::InvalidUrl,
            ErrorCode::DnsTimeout
            | ErrorCode::ConnectionTimeout
            | ErrorCode::ConnectionReadTimeout
            | ErrorCode::ConnectionWriteTimeout
            | ErrorCode::HttpResponseTimeout => Self::Timeout,
            ErrorCode::HttpProtocolError | ErrorCode::TlsProtocolError => Self::Protocol,
            _ => Self::Unexpected,
        };
        case(code.to_string())
    }
}
