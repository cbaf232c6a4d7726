//! The cryptography behind all TLS of the program, and files with certificates and keys.
//!
//! graviola is the faster provider, but it panics on a processor that lacks one of its [`INSTRUCTIONS`]. Such a host gets the portable one.

mod files;
mod portable;

use std::sync::{Arc, LazyLock};

pub use files::{FileError, certificates, identity};
use rustls::crypto::CryptoProvider;
use rustls::{ConfigBuilder, ServerConfig, WantsVersions};

/// With the value `portable`, a process does without graviola on any processor.
const VARIABLE: &str = "QUORATE_TLS";

/// What graviola needs (its README, "Limitations"). Without them, TLS uses portable code.
#[cfg(target_arch = "x86_64")]
pub const INSTRUCTIONS: &str = "AES, PCLMULQDQ, BMI1, BMI2, ADX and AVX2";
/// What graviola needs (its README, "Limitations"). Without them, TLS uses portable code.
#[cfg(not(target_arch = "x86_64"))]
pub const INSTRUCTIONS: &str = "NEON, AES, PMULL and SHA2";

/// Whether the host has these [`INSTRUCTIONS`].
#[cfg(target_arch = "x86_64")]
#[must_use]
pub fn processor_fits() -> bool {
    use std::arch::is_x86_feature_detected as has;
    has_aes() && has!("ssse3") && has!("bmi1") && has!("bmi2") && has!("adx") && has!("avx") && has!("avx2")
}

/// Whether the host has these [`INSTRUCTIONS`].
#[cfg(target_arch = "aarch64")]
#[must_use]
pub fn processor_fits() -> bool {
    use std::arch::is_aarch64_feature_detected as has;
    has_aes() && has!("neon") && has!("sha2")
}

/// Whether the processor has instructions for AES-GCM. Without them, ChaCha20-Poly1305 is several times as fast.
fn has_aes() -> bool {
    #[cfg(target_arch = "x86_64")]
    return is_x86_feature_detected!("aes") && is_x86_feature_detected!("pclmulqdq");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes") && std::arch::is_aarch64_feature_detected!("pmull");
}

/// Whether this process must not call graviola.
#[must_use]
pub fn is_portable() -> bool {
    !processor_fits() || std::env::var_os(VARIABLE).is_some_and(|value| value == "portable")
}

/// The cryptography for a client. A server begins with [`server`].
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        Arc::new(match is_portable() {
            true => portable::provider(has_aes()),
            false => rustls_graviola::default_provider(),
        })
    });
    Arc::clone(&PROVIDER)
}

/// The settings that `build` makes, for a server that chooses a cipher which is fast on both sides.
pub fn server<E>(
    build: impl FnOnce(ConfigBuilder<ServerConfig, WantsVersions>) -> Result<ServerConfig, E>,
) -> Result<ServerConfig, E> {
    let mut config = build(ServerConfig::builder_with_provider(provider()))?;
    config.ignore_client_order = !has_aes();
    Ok(config)
}
