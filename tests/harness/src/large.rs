//! A database with gigabytes of checkpoints and a long log, made directly in SQL.

use super::postgres::Postgres;

/// Bytes of the contents of a block as they are stored: of blocks that cannot be compressed.
pub const CONTENT_BYTES: u64 = 4000;
/// Bytes of an entry.
pub(crate) const ENTRY_BYTES: u64 = 2000;
/// The checkpoints in it. The log ends behind the last one.
pub const CHECKPOINTS: [u64; 2] = [20_000, 40_000];

/// How much there is.
#[derive(Debug, Clone, Copy)]
pub struct Size {
    /// Blocks of the first checkpoint, each with contents of its own.
    pub blocks: u64,
    /// How many of them the second one changed.
    pub changed: u64,
}

/// Settings of a server that need not outlive its test: filling it is quick.
pub fn settings() -> Vec<String> {
    ["fsync = off", "full_page_writes = off", "autovacuum = off"]
        .map(str::to_owned)
        .to_vec()
}

/// Fill `machine`, which has its first entry and no checkpoint: with two of them, and an entry for each index.
pub fn fill(postgres: &Postgres, machine: &str, size: Size) {
    let ([first, second], Size { blocks, changed }) = (CHECKPOINTS, size);
    let me = format!("(SELECT machine FROM machine WHERE name = '{machine}')");
    let hash = "decode(lpad(to_hex(i + 1), 64, '0'), 'hex')";
    let pos = format!("CASE WHEN i < {blocks} THEN {first} ELSE {second} END");
    let all = format!("generate_series(0, {}) AS i", blocks + changed - 1);
    // Stored as they are: PostgreSQL would compress them.
    let bytes = |count: u64| format!("decode(repeat(md5(i::TEXT), {}), 'hex')", count / 16);
    for statement in [
        "ALTER TABLE content ALTER COLUMN data SET STORAGE EXTERNAL".to_owned(),
        "ALTER TABLE log ALTER COLUMN entry SET STORAGE EXTERNAL".to_owned(),
        "ALTER TABLE content SET UNLOGGED; ALTER TABLE block SET UNLOGGED; ALTER TABLE content_use SET UNLOGGED"
            .to_owned(),
        format!(
            "INSERT INTO content (machine, hash, pos, data) SELECT {me}, {hash}, {pos}, {} FROM {all}",
            bytes(CONTENT_BYTES)
        ),
        format!("INSERT INTO content_use (machine, hash, pos) SELECT {me}, {hash}, {pos} FROM {all}"),
        format!(
            "INSERT INTO block (machine, space, number, pos, hash) SELECT {me}, -1, i % {blocks}, {pos}, {hash} FROM {all}"
        ),
        format!(
            "INSERT INTO checkpoint (machine, pos, state, uploader, at_ns, digest, description, blocks, bytes)
             SELECT {me}, i, 2, 0, i, decode(repeat('00', 32), 'hex'), '', {blocks}, 0
             FROM unnest(ARRAY[{first}, {second}]) AS i"
        ),
        format!(
            "INSERT INTO log (machine, pos, term, id, entry) SELECT {me}, i, 1, gen_random_uuid(), {}
             FROM generate_series(2, {}) AS i",
            bytes(ENTRY_BYTES),
            second + 10
        ),
        "ANALYZE".to_owned(),
    ] {
        postgres.psql(&statement).unwrap();
    }
}
