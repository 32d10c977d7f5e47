#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| wattle_fuzz::node::sqlite_log::holds(data));
