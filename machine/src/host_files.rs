//! What a machine needs from the kernel's files. Each is opened once, because a process that runs a guest may open nothing later.

use std::sync::LazyLock;

/// After this, the process can make machines without opening a file.
pub fn open_host_files() {
    LazyLock::force(&crate::ram::PAGEMAP);
    LazyLock::force(&crate::ram::HUGE_PAGES_ON_REQUEST);
    LazyLock::force(&crate::cpu::MEMORY_LIMIT);
}
