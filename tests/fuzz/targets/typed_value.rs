//! A size or a database's connection string: the clean form of one is clean.
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| {
    use quorate_store::postgres::url;
    let _ = (quorate_guest::settings::spelling::mebibytes(text), url::shown(text)); // an error is an answer
    if let Ok(clean) = url::canonical(text) {
        assert_eq!(url::canonical(&clean), Ok(clean));
    }
});
