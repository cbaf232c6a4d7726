//! The few messages of etcd's API v3 that the store needs. The field numbers are those of its `rpc.proto` and `kv.proto`.

use bytes::Bytes;
use quick_protobuf::{BytesReader, Writer};

use crate::rpc::channel::{CallError, framed};

const WRITES: &str = "a vector takes all bytes";
/// Wire types of protobuf.
const NUMBER: u32 = 0;
const BYTES: u32 = 2;

/// A message that is being written.
#[derive(Debug, Clone, Default)]
pub(crate) struct Message(Vec<u8>);

impl Message {
    pub(crate) fn number(mut self, field: u32, value: u64) -> Message {
        let written = Writer::new(&mut self.0).write_with_tag(field << 3 | NUMBER, |to| to.write_uint64(value));
        written.expect(WRITES);
        self
    }

    pub(crate) fn bytes(mut self, field: u32, value: impl AsRef<[u8]>) -> Message {
        let written = Writer::new(&mut self.0).write_with_tag(field << 3 | BYTES, |to| to.write_bytes(value.as_ref()));
        written.expect(WRITES);
        self
    }

    pub(crate) fn framed(&self) -> Bytes {
        framed(&self.0)
    }
}

impl AsRef<[u8]> for Message {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// A message that was read. As in protobuf, a missing field is zero or empty.
#[derive(Debug, Default)]
pub(crate) struct Fields(Vec<(u32, u64, Bytes)>);

impl Fields {
    pub(crate) fn parse(message: &Bytes) -> Result<Fields, CallError> {
        let read = || {
            let (mut reader, mut fields) = (BytesReader::from_bytes(message), Vec::new());
            while !reader.is_eof() {
                let tag = reader.next_tag(message)?;
                match tag & 7 {
                    NUMBER => fields.push((tag >> 3, reader.read_uint64(message)?, Bytes::new())),
                    BYTES => fields.push((tag >> 3, 0, message.slice_ref(reader.read_bytes(message)?))),
                    _ => return Err(quick_protobuf::Error::UnknownWireType((tag & 7) as u8)),
                }
            }
            Ok(Fields(fields))
        };
        read().map_err(|error| CallError::passing(format!("etcd's answer cannot be read: {error}")))
    }

    pub(crate) fn number(&self, field: u32) -> u64 {
        self.0.iter().find(|it| it.0 == field).map_or(0, |it| it.1)
    }

    pub(crate) fn bytes(&self, field: u32) -> Bytes {
        self.all(field).next().cloned().unwrap_or_default()
    }

    pub(crate) fn text(&self, field: u32) -> String {
        String::from_utf8_lossy(&self.bytes(field)).into_owned()
    }

    pub(crate) fn message(&self, field: u32) -> Result<Fields, CallError> {
        Fields::parse(&self.bytes(field))
    }

    pub(crate) fn messages(&self, field: u32) -> Result<Vec<Fields>, CallError> {
        self.all(field).map(Fields::parse).collect()
    }

    fn all(&self, field: u32) -> impl Iterator<Item = &Bytes> {
        self.0.iter().filter(move |it| it.0 == field).map(|it| &it.2)
    }
}

/// Who has answered, and in which state.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Origin {
    pub cluster: u64,
    pub member: u64,
    pub revision: u64,
    pub term: u64,
}

impl Origin {
    pub(crate) fn of(answer: &Fields) -> Result<Origin, CallError> {
        let header = answer.message(1)?;
        Ok(Origin {
            cluster: header.number(1),
            member: header.number(2),
            revision: header.number(3),
            term: header.number(4),
        })
    }
}

/// What one etcd says of itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct EtcdStatus {
    pub origin: Origin,
    pub version: String,
    pub file_bytes: u64,
    pub used_bytes: u64,
    /// 0: it knows none.
    pub leader: u64,
    pub is_learner: bool,
    pub has_alarm: bool,
    /// The last entry of Raft that it knows to be committed.
    pub committed: u64,
    /// Of the entries that it knows to be committed.
    pub has_applied_all: bool,
}

impl EtcdStatus {
    pub(crate) fn of(answer: &Fields) -> Result<EtcdStatus, CallError> {
        let (origin, term) = (Origin::of(answer)?, answer.number(6));
        Ok(EtcdStatus {
            origin: Origin { term, ..origin },
            version: answer.text(2),
            file_bytes: answer.number(3),
            used_bytes: answer.number(9),
            leader: answer.number(4),
            is_learner: answer.number(10) != 0,
            committed: answer.number(5),
            has_applied_all: answer.number(7) >= answer.number(5),
            has_alarm: answer
                .all(8)
                .any(|error| String::from_utf8_lossy(error).contains("alarm:")),
        })
    }

    pub(crate) fn leads(&self) -> bool {
        self.leader == self.origin.member
    }
}

/// The first key after all that begin with `prefix`, which ends with an ASCII character.
pub(crate) fn after_prefix(prefix: &str) -> String {
    let mut end = prefix.to_owned();
    let next = end.pop().map(|last| char::from(last as u8 + 1));
    end.extend(next);
    end
}

/// The keys from `from` on and before `end`, or only `from`. etcd takes an `end` that is there but empty for the end of all keys.
fn span(from: &str, end: &str) -> Message {
    let from = Message::default().bytes(1, from);
    if end.is_empty() { from } else { from.bytes(2, end) }
}

/// A transaction: conditions, and operations that run only if all conditions hold.
#[derive(Debug, Clone, Default)]
pub(crate) struct Txn {
    message: Message,
    is_local: bool,
}

impl Txn {
    /// One that a member answers from its own state, which may be old.
    pub(crate) fn local(is_local: bool) -> Txn {
        let message = Message::default();
        Txn { message, is_local }
    }

    /// `result`: 0 is equal, 1 greater, 2 less.
    fn compare(self, key: &str, result: u64, target: u64, with: impl FnOnce(Message) -> Message) -> Txn {
        self.add(
            1,
            with(Message::default().number(1, result).number(2, target).bytes(3, key)),
        )
    }

    fn add(mut self, field: u32, part: Message) -> Txn {
        self.message = self.message.bytes(field, part);
        self
    }

    fn then(self, kind: u32, operation: Message) -> Txn {
        self.add(2, Message::default().bytes(kind, operation))
    }

    /// `key` was last written at `revision`; 0: it does not exist.
    pub(crate) fn if_revision(self, key: &str, revision: u64) -> Txn {
        self.compare(key, 0, 2, |it| it.number(6, revision))
    }

    pub(crate) fn if_exists(self, key: &str) -> Txn {
        self.compare(key, 1, 2, |it| it.number(6, 0))
    }

    pub(crate) fn if_equal(self, key: &str, value: &[u8]) -> Txn {
        self.compare(key, 0, 3, |it| it.bytes(7, value))
    }

    pub(crate) fn if_above(self, key: &str, value: &[u8]) -> Txn {
        self.compare(key, 1, 3, |it| it.bytes(7, value))
    }

    pub(crate) fn if_below(self, key: &str, value: &[u8]) -> Txn {
        self.compare(key, 2, 3, |it| it.bytes(7, value))
    }

    pub(crate) fn get(self, key: &str) -> Txn {
        self.range(key, "", 0)
    }

    pub(crate) fn get_all(self, prefix: &str, limit: u64) -> Txn {
        self.range(prefix, &after_prefix(prefix), limit)
    }

    /// Reads the keys from `from` on and before `end`; a `limit` of 0 is none.
    pub(crate) fn range(self, from: &str, end: &str, limit: u64) -> Txn {
        let range = span(from, end).number(3, limit);
        let range = range.number(7, self.is_local.into());
        self.then(1, range)
    }

    pub(crate) fn put(self, key: &str, value: impl AsRef<[u8]>) -> Txn {
        self.then(2, Message::default().bytes(1, key).bytes(2, value))
    }

    /// Deletes the keys from `from` on and before `end`; without an `end`, only `from`.
    pub(crate) fn delete(self, from: &str, end: &str) -> Txn {
        self.then(3, span(from, end))
    }

    pub(crate) fn delete_all(self, prefix: &str) -> Txn {
        self.delete(prefix, &after_prefix(prefix))
    }

    pub(crate) fn message(&self) -> &Message {
        &self.message
    }
}

/// A key that was read.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pair {
    pub key: String,
    pub value: Bytes,
    /// Of its last write.
    pub revision: u64,
}

/// What a transaction has done.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub succeeded: bool,
    /// The keys of each operation, in the transaction's order.
    read: std::vec::IntoIter<Vec<Pair>>,
}

impl Outcome {
    pub(crate) fn of(answer: &Fields) -> Result<Outcome, CallError> {
        let pair = |pair: &Fields| Pair {
            key: pair.text(1),
            value: pair.bytes(5),
            revision: pair.number(3),
        };
        let pairs = |done: &Fields| Ok(done.message(1)?.messages(2)?.iter().map(pair).collect());
        let read: Result<Vec<_>, CallError> = answer.messages(3)?.iter().map(pairs).collect();
        Ok(Outcome {
            succeeded: answer.number(2) != 0,
            read: read?.into_iter(),
        })
    }

    /// The keys that the next operation has read.
    pub(crate) fn all(&mut self) -> Vec<Pair> {
        self.read.next().unwrap_or_default()
    }

    /// The key that the next operation has read.
    pub(crate) fn one(&mut self) -> Option<Pair> {
        self.all().pop()
    }
}
