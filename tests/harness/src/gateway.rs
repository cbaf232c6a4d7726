//! A host of the database that has faults: a Unix socket that passes everything on to a PostgreSQL, and understands enough of
//! its protocol (version 3, manual chapter 55) to answer chosen statements wrongly, late, or not at all.

use std::collections::HashMap;
use std::io::{self, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

/// What happens to a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// It is not carried out; the answer is an error with this SQLSTATE.
    Refused(&'static str),
    /// It is not carried out, and the connection breaks.
    Before,
    /// It is carried out, and the connection breaks before its answer comes back.
    After,
    /// It is carried out, and no answer comes, while the connection stays.
    Silence,
    /// It does not get through, while the connection stays: its range has no leaseholder.
    Hangs,
    /// The gateway stops at this moment, and carries it out when it goes on ([`Gateway::set_silent`]).
    Freezes,
}

/// Statements that contain `pattern`, in their text or a parameter, suffer `fault`, so many `times`.
#[derive(Debug)]
struct Armed {
    pattern: Vec<u8>,
    fault: Fault,
    times: usize,
}

#[derive(Debug, Default)]
struct State {
    armed: Vec<Armed>,
    struck: usize,
    /// Statements that got through.
    passed: u64,
    /// Bytes of the longest statement with its parameters.
    longest: usize,
    /// New connections are closed at once.
    closed: bool,
    /// Connections stay, and nothing gets through them.
    silent: bool,
    /// How far away it is, one way.
    delay: Duration,
    open: Vec<UnixStream>,
}

#[derive(Debug)]
struct Shared {
    to: PathBuf,
    state: Mutex<State>,
    changed: Condvar,
}

/// The gateway. Passes on until the process ends.
#[derive(Debug, Clone)]
pub struct Gateway {
    directory: PathBuf,
    shared: Arc<Shared>,
}

/// The file name PostgreSQL clients look for in a socket directory.
const SOCKET: &str = ".s.PGSQL.5432";

impl Gateway {
    /// Listen in `directory` (made here) and pass on to the socket file `to`.
    pub fn start(directory: &Path, to: &Path) -> Gateway {
        std::fs::create_dir_all(directory).unwrap();
        let listener = UnixListener::bind(directory.join(SOCKET)).unwrap();
        let gateway = Gateway {
            directory: directory.to_owned(),
            shared: Arc::new(Shared {
                to: to.to_owned(),
                state: Mutex::default(),
                changed: Condvar::new(),
            }),
        };
        let shared = Arc::clone(&gateway.shared);
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let _ = shared.pass_on(client); // refused: the client sees its connection closed
            }
        });
        gateway
    }

    /// The database through these gateways, as through several hosts of it.
    pub fn url<'a>(gateways: impl IntoIterator<Item = &'a Gateway>) -> String {
        let hosts = gateways
            .into_iter()
            .map(|gateway| format!("host={}&", gateway.directory.display()));
        format!(
            "postgresql:///postgres?{}port=5432&user=postgres",
            hosts.collect::<String>()
        )
    }

    /// The next so many statements that contain `pattern`, in their text or a parameter, suffer `fault`.
    pub fn arm(&self, fault: Fault, pattern: &[u8], times: usize) {
        let pattern = pattern.to_vec();
        self.state().armed.push(Armed { pattern, fault, times });
    }

    /// No statement suffers any more.
    pub fn disarm(&self) {
        self.state().armed.clear();
    }

    /// How many statements suffered.
    pub fn struck(&self) -> usize {
        self.state().struck
    }

    /// How many statements got through.
    pub fn passed(&self) -> u64 {
        self.state().passed
    }

    /// The bytes of the longest message that carried a statement's parameters.
    pub fn longest_message(&self) -> usize {
        self.state().longest
    }

    /// New connections are closed at once, or not any more.
    pub fn set_closed(&self, closed: bool) {
        self.state().closed = closed;
    }

    /// All connections are closed, and new ones at once; or mend it.
    pub fn set_cut(&self, cut: bool) {
        let mut state = self.state();
        state.closed = cut;
        if cut {
            for stream in state.open.drain(..) {
                let _ = stream.shutdown(Shutdown::Both); // closed already: as wanted
            }
        }
    }

    /// Connections are taken and stay, and nothing gets through them; or mend it.
    pub fn set_silent(&self, silent: bool) {
        self.state().silent = silent;
        self.shared.changed.notify_all();
    }

    /// Everything takes so long, one way.
    pub fn set_delay(&self, delay: Duration) {
        self.state().delay = delay;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().unwrap()
    }
}

impl Shared {
    fn pass_on(self: &Arc<Self>, client: UnixStream) -> io::Result<()> {
        let server = UnixStream::connect(&self.to)?;
        let mut state = self.state.lock().unwrap();
        if state.closed {
            return Ok(());
        }
        let connection = Connection {
            shared: Arc::clone(self),
            answers: Arc::new(Mutex::new(client.try_clone()?)),
            lost: Arc::default(),
        };
        let (requests, answers) = (connection.clone(), connection);
        let (from, to) = (client.try_clone()?, server.try_clone()?);
        let (back, end) = (server.try_clone()?, client.try_clone()?);
        thread::spawn(move || {
            let _ = requests.requests(&from, &to); // either end closed: close the other
            let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
        });
        thread::spawn(move || {
            let _ = answers.answers(&back);
            let _ = (back.shutdown(Shutdown::Both), end.shutdown(Shutdown::Both));
        });
        state.open.extend([client, server]);
        Ok(())
    }

    /// Wait for as long as this is far away, and while it is silent.
    fn travel(&self) {
        let state = self.state.lock().unwrap();
        let delay = self.changed.wait_while(state, |state| state.silent).unwrap().delay;
        thread::sleep(delay);
    }

    fn strikes(&self, parts: [&[u8]; 2]) -> Option<Fault> {
        let mut state = self.state.lock().unwrap();
        state.longest = state.longest.max(parts[1].len());
        let contains = |armed: &Armed| {
            let pattern = &armed.pattern;
            parts
                .iter()
                .any(|part| pattern.is_empty() || part.windows(pattern.len()).any(|bytes| bytes == pattern))
        };
        let Some(armed) = state.armed.iter_mut().find(|armed| armed.times > 0 && contains(armed)) else {
            state.passed += 1;
            return None;
        };
        armed.times -= 1;
        let fault = armed.fault;
        state.struck += 1;
        Some(fault)
    }
}

/// One client's connection, as both of its threads know it.
#[derive(Clone)]
struct Connection {
    shared: Arc<Shared>,
    answers: Arc<Mutex<UnixStream>>,
    /// What becomes of the next answer.
    lost: Arc<Mutex<Option<Fault>>>,
}

/// Requests for encryption come before the first message and look like it.
const ENCRYPTION_REQUESTS: [[u8; 4]; 2] = [[4, 210, 22, 47], [4, 210, 22, 48]];

impl Connection {
    fn requests(&self, from: &UnixStream, mut to: &UnixStream) -> io::Result<()> {
        let mut from = BufReader::with_capacity(1 << 16, from);
        let mut texts = HashMap::new();
        let mut refused = None;
        let mut begun = false;
        let mut ready = Vec::new();
        loop {
            if from.buffer().is_empty() && !ready.is_empty() {
                self.shared.travel();
                to.write_all(&ready)?;
                ready.clear();
            }
            let mut kind = [0];
            if begun {
                from.read_exact(&mut kind)?;
            }
            let mut length = [0; 4];
            from.read_exact(&mut length)?;
            let mut body = vec![0; u32::from_be_bytes(length) as usize - length.len()];
            from.read_exact(&mut body)?;
            let fault = match kind[0] {
                b'P' => {
                    let mut parts = body.split(|byte| *byte == 0);
                    let (name, text) = (parts.next().unwrap().to_vec(), parts.next().unwrap().to_vec());
                    texts.insert(name, text);
                    None
                }
                b'B' => {
                    let statement = body.split(|byte| *byte == 0).nth(1).unwrap();
                    let text = texts.get(statement).map_or(&[][..], Vec::as_slice);
                    self.shared.strikes([text, &body])
                }
                b'Q' => self.shared.strikes([&body, &[]]),
                _ => None,
            };
            match fault {
                Some(Fault::Refused(code)) => refused = Some(code),
                Some(Fault::Before) => return Ok(()),
                Some(Fault::Hangs) => return io::copy(&mut from, &mut io::sink()).map(drop), // until the client gives up
                Some(Fault::Freezes) => self.shared.state.lock().unwrap().silent = true,
                Some(fault) => *self.lost.lock().unwrap() = Some(fault),
                None => {}
            }
            // The rest of what belongs to a refused statement, up to the message that asks for the answer.
            if let Some(code) = refused {
                if matches!(kind[0], b'S' | b'Q') {
                    self.answers.lock().unwrap().write_all(&error(code))?;
                    refused = None;
                }
                continue;
            }
            ready.extend(if begun { &kind[..] } else { &[] });
            ready.extend(length);
            ready.extend(&body);
            begun |= !ENCRYPTION_REQUESTS.iter().any(|request| body == request);
        }
    }

    fn answers(&self, mut from: &UnixStream) -> io::Result<()> {
        let mut buffer = vec![0; 1 << 16];
        loop {
            let length = from.read(&mut buffer)?;
            if length == 0 {
                return Ok(());
            }
            self.shared.travel();
            match *self.lost.lock().unwrap() {
                Some(Fault::Silence) => return io::copy(&mut from, &mut io::sink()).map(drop),
                Some(_) => return Ok(()),
                None => self.answers.lock().unwrap().write_all(&buffer[..length])?,
            }
        }
    }
}

/// An ErrorResponse, and a ReadyForQuery outside of a transaction.
fn error(code: &str) -> Vec<u8> {
    let fields = format!("SERROR\0VERROR\0C{code}\0Mthe test's gateway refuses\0\0");
    let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
    [b"E", &length[..], fields.as_bytes(), b"Z\0\0\0\x05I"].concat()
}
