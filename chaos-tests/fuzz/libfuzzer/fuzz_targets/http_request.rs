#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| guideway_fuzz::run("http_request", bytes));
