//! The features of this host's processor that the engine uses.

use crate::CpuModel;

/// What direct blocks need for the instructions of x86-64-v3.
const V3: &str = "avx avx2 bmi1 bmi2 f16c fma lzcnt movbe";

/// The architecture of this host, and which extensions of it the engine uses: with others it computes the same, at another
/// speed.
#[must_use]
pub fn host_processor() -> Vec<&'static str> {
    let extensions = extensions();
    let mut found = Vec::from_iter(extensions.iter().filter_map(|(name, here)| here.then_some(*name)));
    // The engine also obeys GLIBC_TUNABLES.
    if fastest_model(&found) == CpuModel::V3 && super::host_direct_level() == 2 {
        found.retain(|name| *name != "avx2");
    }
    std::iter::once(std::env::consts::ARCH).chain(found).collect()
}

/// The extensions of the model x86-64-v3 that this host does not have. It then emulates them, which is slow.
#[must_use]
pub fn host_lacks_for_v3() -> Vec<&'static str> {
    let (wanted, found) = (
        ["aes"].into_iter().chain(V3.split(' ')).chain(["pclmulqdq"]),
        host_processor(),
    );
    wanted.filter(|name| !found.contains(name)).collect()
}

/// The model whose programs run fastest on a host with these extensions, as [`host_processor`] names them.
#[must_use]
pub fn fastest_model(extensions: &[&str]) -> CpuModel {
    match V3.split(' ').all(|name| extensions.contains(&name)) {
        true => CpuModel::V3,
        false => CpuModel::V2,
    }
}

#[cfg(target_arch = "x86_64")]
fn extensions() -> [(&'static str, bool); 11] {
    macro_rules! known {
        ($($name:tt)*) => { [$(($name, std::arch::is_x86_feature_detected!($name))),*] };
    }
    known!("aes" "avx" "avx2" "bmi1" "bmi2" "f16c" "fma" "lzcnt" "movbe" "pclmulqdq" "sha")
}

#[cfg(not(target_arch = "x86_64"))]
fn extensions() -> [(&'static str, bool); 0] {
    []
}
