#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| wattle_fuzz::node::backup_database::holds(data));
