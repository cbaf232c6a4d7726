//! What a machine needs from the kernel's files. Each is opened once, because a process that runs a guest may open nothing later.

use std::fs::{self, File};
use std::sync::LazyLock;

/// Which pages this process has.
pub(crate) static PAGEMAP: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/pagemap").ok());

/// Whether the host gives huge pages only on request.
pub(crate) static HUGE_PAGES_ON_REQUEST: LazyLock<bool> = LazyLock::new(|| {
    fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled").is_ok_and(|it| it.contains("[madvise]"))
});

/// The bytes that the control groups of this process allow.
pub(crate) static MEMORY_LIMIT: LazyLock<Option<u64>> = LazyLock::new(crate::cpu::memory_limit);

/// After this, the process can make machines without opening a file.
pub fn open_host_files() {
    LazyLock::force(&PAGEMAP);
    LazyLock::force(&HUGE_PAGES_ON_REQUEST);
    LazyLock::force(&MEMORY_LIMIT);
}
