//! Numbers in a key-value store, as decimal text.

mod bindings {
    wit_bindgen::generate!({
        path: "../../../contracts/wit-draft2/wasi-keyvalue-0.2.0-draft2",
        inline: "package wattle:teller; world numbers { import wasi:keyvalue/atomics@0.2.0-draft2; }",
        generate_all,
    });
}

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use self::bindings::wasi::keyvalue::atomics::{self, Cas, CasError};
use self::bindings::wasi::keyvalue::store::{self, Bucket};
use crate::{describe, number};

pub(crate) fn get(key: &str) -> Result<String, String> {
    Ok(parse(bucket()?.get(key).map_err(describe)?)?.to_string())
}

pub(crate) fn set(key: &str, value: &str) -> Result<String, String> {
    bucket()?.set(key, value.as_bytes()).map_err(describe)?;
    Ok(String::new())
}

pub(crate) fn add(key: &str, delta: i64) -> Result<String, String> {
    Ok(atomics::increment(&bucket()?, key, delta).map_err(describe)?.to_string())
}

pub(crate) fn swap(key: &str, delta: i64) -> Result<String, String> {
    let bucket = bucket()?;
    let cas = Cas::new(&bucket, key).map_err(describe)?;
    let sum = (parse(cas.current().map_err(describe)?)? + delta).to_string();
    match atomics::swap(cas, sum.as_bytes()) {
        Ok(()) => Ok(sum),
        Err(CasError::CasFailed(cas)) => {
            Ok(format!("conflict {}", parse(cas.current().map_err(describe)?)?))
        }
        Err(CasError::StoreError(error)) => Err(describe(error)),
    }
}

fn bucket() -> Result<Bucket, String> {
    store::open("default").map_err(describe)
}

fn parse(value: Option<Vec<u8>>) -> Result<i64, String> {
    value.map_or(Ok(0), |value| number(&String::from_utf8_lossy(&value)))
}
