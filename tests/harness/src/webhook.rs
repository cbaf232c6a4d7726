//! An HTTP server that keeps what is posted to it, and how tests name events.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::Value;

#[derive(Debug, Clone)]
pub struct Posted {
    pub head: String,
    pub body: String,
}

/// It never answers at `/hangs`, redirects `/moved`, and wants ten minutes of rest at `/busy`.
pub struct Webhook {
    pub address: SocketAddr,
    posted: Arc<Mutex<Vec<Posted>>>,
}

fn read(stream: &TcpStream) -> Option<Posted> {
    let (mut reader, mut body) = (BufReader::new(stream), String::new());
    let head = Vec::from_iter(
        (&mut reader)
            .lines()
            .map_while(Result::ok)
            .take_while(|it| !it.is_empty()),
    )
    .join("\n");
    let length = head
        .lines()
        .find_map(|it| it.strip_prefix("content-length: ")?.parse().ok())?;
    reader.take(length).read_to_string(&mut body).ok()?;
    Some(Posted { head, body })
}

impl Webhook {
    pub fn serve(listener: TcpListener) -> Webhook {
        let (address, posted) = (listener.local_addr().unwrap(), Arc::<Mutex<Vec<Posted>>>::default());
        let (kept, mut hanging) = (Arc::clone(&posted), Vec::new());
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                stream
                    .set_read_timeout(Some(std::time::Duration::from_secs(3)))
                    .unwrap();
                let Some(new) = read(&stream) else { continue };
                kept.lock().unwrap().push(new.clone());
                match new.head.split(' ').nth(1) {
                    Some("/hangs") => hanging.push(stream),
                    Some("/busy") => {
                        let busy = b"HTTP/1.1 429 Busy\r\nRetry-After: 600\r\nContent-Length: 9\r\n\r\nslow down";
                        drop(stream.write_all(busy))
                    }
                    Some("/moved") => {
                        drop(stream.write_all(b"HTTP/1.1 301 Moved\r\nLocation: /\r\nContent-Length: 0\r\n\r\n"))
                    }
                    _ => drop(stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")),
                }
            }
        });
        Webhook { address, posted }
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.address)
    }

    pub fn posted(&self, path: &str) -> Vec<Posted> {
        self.posted
            .lock()
            .unwrap()
            .iter()
            .filter(|it| it.head.split([' ', '?']).nth(1) == Some(&format!("/{path}")))
            .cloned()
            .collect()
    }

    /// Those in JSON, without tests.
    pub fn messages(&self, path: &str) -> Vec<Value> {
        let all = self
            .posted(path)
            .into_iter()
            .map(|it| serde_json::from_str::<Value>(&it.body).unwrap());
        all.filter(|it| it["occasion"] != "test").collect()
    }

    /// Whether one of these has an `event`, as [`named`].
    pub fn has_told(&self, path: &str, event: &str) -> bool {
        self.messages(path)
            .iter()
            .flat_map(|it| it["events"].as_array().unwrap())
            .any(|it| named(it) == event)
    }
}

/// Its kind, and then its host.
pub fn named(event: &Value) -> String {
    Vec::from_iter(["kind", "host"].iter().filter_map(|key| event[key].as_str())).join(" ")
}

/// What `quorate events --json` has `printed` of this `event`.
pub fn events(printed: &str, event: &str) -> Vec<Value> {
    printed
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .filter(|it| named(it) == event)
        .collect()
}
