#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| wattle_fuzz::node::tail::holds(data));
