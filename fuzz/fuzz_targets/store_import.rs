#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| wattle_fuzz::contracts::store_import::holds(data));
