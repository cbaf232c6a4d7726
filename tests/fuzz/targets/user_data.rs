//! cloud-init's user data: accepted, or refused with a reason.
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| {
    let _ = quorate_guest::settings::cloud_init::check_user_data(text); // an error is an answer
    let _ = quorate_guest::settings::cloud_init::check_user_data(&format!("#cloud-config\n{text}"));
});
