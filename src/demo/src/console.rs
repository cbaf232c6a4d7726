//! What the guest says on its console.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};

use quorate_node::admin::{AdminError, Client, Input};

/// A listener at the console of one node.
#[derive(Debug)]
pub(super) struct Console {
    said: Arc<Mutex<Vec<u8>>>,
    input: Input,
}

impl Console {
    /// Listen at the node that serves this admin socket.
    ///
    /// # Errors
    /// It does not answer.
    pub(super) fn listen(socket: &Path) -> Result<Console, AdminError> {
        let mut stream = Client::connect(socket)?.console()?;
        let input = stream.input().map_err(|error| AdminError::Io {
            path: socket.to_owned(),
            error,
        })?;
        let said = Arc::new(Mutex::new(Vec::new()));
        let heard = Arc::clone(&said);
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(length @ 1..) = stream.read(&mut bytes) {
                heard
                    .lock()
                    .expect("nobody panics with the lock")
                    .extend(&bytes[..length]);
            }
        });
        Ok(Console { said, input })
    }

    /// Types `text`.
    pub(super) fn type_in(&mut self, text: &str) -> io::Result<()> {
        self.input.write_all(text.as_bytes())
    }

    /// All that it said.
    pub(super) fn said(&self) -> String {
        String::from_utf8_lossy(&self.said.lock().expect("nobody panics with the lock")).into_owned()
    }

    /// What it said since the last time; that is then forgotten.
    pub(super) fn news(&self) -> Vec<u8> {
        std::mem::take(&mut self.said.lock().expect("nobody panics with the lock"))
    }

    /// How often it said `words`.
    pub(super) fn count(&self, words: &str) -> u64 {
        count(&self.said(), words)
    }
}

/// How often `words` are in what the console `said`.
pub(super) fn count(said: &str, words: &str) -> u64 {
    said.matches(words).count() as u64
}

impl Drop for Console {
    fn drop(&mut self) {
        self.input.close();
    }
}
