//! Holds the model against real etcd: both get the same requests and faults, and must give the same answers.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::etcd::{Etcds, Op, Run};

/// What real etcd does at once in the model may take so long.
const PATIENCE: Duration = Duration::from_secs(60);
/// A request without an answer counts as refused after this time.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Three hosts, each twice.
struct Both {
    model: Etcds,
    real: [Option<Child>; 3],
    /// The ids that real etcd has given.
    ids: [String; 3],
    directory: tempfile::TempDir,
}

fn program() -> String {
    std::env::var("QUORATE_ETCD").unwrap_or_else(|_| "etcd".to_owned())
}

impl Both {
    fn new() -> Both {
        let (mut model, [x, y, ..]) = (Etcds::default(), std::process::id().to_le_bytes());
        (2..5).for_each(|last| _ = model.add_host(SocketAddr::from(([127, x | 1, y, last], 7250))));
        Both {
            model,
            real: [None, None, None],
            ids: Default::default(),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    fn peer_url(&self, at: usize) -> String {
        format!("http://{}:7350", self.model.servers[at].address.ip())
    }

    /// Through etcd's gateway for JSON. `None`: it refuses, or does not answer.
    fn post(&self, at: usize, path: &str, body: &Value) -> Option<Value> {
        let (mut stream, body) = (
            TcpStream::connect(self.model.servers[at].address).ok()?,
            body.to_string(),
        );
        stream.set_read_timeout(Some(ANSWER_WITHIN)).unwrap();
        write!(
            stream,
            "POST /v3/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
        .ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        let (head, body) = answer.split_once("\r\n\r\n")?;
        head.lines()
            .next()?
            .contains(" 200 ")
            .then(|| serde_json::from_str(body).unwrap())
    }

    /// Starts both beside the hosts of `cluster`. A host that is alone there begins a cluster, unless it has data.
    fn start(&mut self, at: usize, cluster: &[usize]) {
        let (client, peer) = (format!("http://{}", self.model.servers[at].address), self.peer_url(at));
        let members: Vec<String> = cluster
            .iter()
            .map(|it| format!("h{it}={}", self.peer_url(*it)))
            .collect();
        let mut etcd = Command::new(program());
        etcd.env_clear().env("PATH", std::env::var("PATH").unwrap()).envs([
            ("ETCD_NAME", format!("h{at}")),
            ("ETCD_LISTEN_CLIENT_URLS", client.clone()),
            ("ETCD_ADVERTISE_CLIENT_URLS", client),
            ("ETCD_LISTEN_PEER_URLS", peer.clone()),
            ("ETCD_INITIAL_ADVERTISE_PEER_URLS", peer),
            ("ETCD_INITIAL_CLUSTER", members.join(",")),
            (
                "ETCD_INITIAL_CLUSTER_STATE",
                if cluster == [at] { "new" } else { "existing" }.to_owned(),
            ),
            ("ETCD_STRICT_RECONFIG_CHECK", "false".to_owned()),
            ("ETCD_PRE_VOTE", "true".to_owned()),
            ("ETCD_HEARTBEAT_INTERVAL", "20".to_owned()),
            ("ETCD_ELECTION_TIMEOUT", "400".to_owned()),
            ("ETCD_UNSUPPORTED_ARCH", "arm64".to_owned()),
        ]);
        etcd.current_dir(self.directory.path())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        self.real[at] = Some(etcd.spawn().unwrap());
        match self.model.read(cluster[0]).map(|state| state.view.members.clone()) {
            Some(members) => self.model.join(at, &members),
            None => self.model.found(at),
        }
        self.compare("a start");
    }

    fn kill(&mut self, at: usize) {
        if let Some(mut child) = self.real[at].take() {
            child.kill().and_then(|()| child.wait()).unwrap();
        }
        self.model.stop(at);
    }

    fn empty(&mut self, at: usize) {
        self.kill(at);
        std::fs::remove_dir_all(self.directory.path().join(format!("h{at}.etcd"))).unwrap();
        self.model.servers[at].data = None;
    }

    /// Waits until the same hosts run, and the same ones read with a quorum and list the same voters and learners.
    fn compare(&mut self, after: &str) {
        for at in 0..3 {
            let counts = |learners: Vec<bool>| (learners.len(), learners.iter().filter(|it| **it).count());
            let listed = self
                .model
                .read(at)
                .map(|it| counts(it.view.members.iter().map(|it| it.is_learner).collect()));
            let (expected, begun) = ((self.model.servers[at].run == Run::Runs, listed), Instant::now());
            loop {
                let runs = self.real[at]
                    .as_mut()
                    .is_some_and(|child| child.try_wait().unwrap().is_none());
                let read = self.post(at, "kv/range", &json!({"key": "aw=="}));
                let list = read.and_then(|_| self.post(at, "cluster/member/list", &json!({})));
                let learners = |list: Value| {
                    list["members"]
                        .as_array()
                        .unwrap()
                        .iter()
                        .map(|it| it["isLearner"] == true)
                        .collect()
                };
                let found = (runs, list.map(learners).map(counts));
                if found == expected {
                    break;
                }
                assert!(
                    begun.elapsed() < PATIENCE,
                    "host {at} after {after}: {found:?}, not {expected:?}"
                );
                std::thread::sleep(Duration::from_millis(100));
            }
        }
    }

    /// Sends a request about host `of` to host `at`. Both must answer as `expected`.
    fn request(&mut self, at: usize, what: &str, of: usize, expected: bool) {
        let address = self.model.servers[of].address;
        let listed = self.model.running(at).and_then(|data| data.state.view.at(address));
        let (id, named) = (listed.map_or(0, |it| it.id), json!({"ID": self.ids[of]}));
        let alarm = |action| json!({"action": action, "memberID": self.ids[of], "alarm": "NOSPACE"});
        let (op, path, body) = match what {
            "add" => (
                Op::Add(address),
                "cluster/member/add",
                json!({"peerURLs": [self.peer_url(of)], "isLearner": true}),
            ),
            "promote" => (Op::Promote(id), "cluster/member/promote", named),
            "remove" => (Op::Remove(id), "cluster/member/remove", named),
            "alarm" => (Op::Alarm(true), "maintenance/alarm", alarm("ACTIVATE")),
            "disarm" => (Op::Alarm(false), "maintenance/alarm", alarm("DEACTIVATE")),
            _ => (Op::Append(0, None), "kv/put", json!({"key": "aw==", "value": "aw=="})),
        };
        assert_eq!(self.model.apply(at, op), expected, "the model: {what} {of} at {at}");
        let (mut answer, begun) = (self.post(at, path, &body), Instant::now());
        while expected && answer.is_none() && begun.elapsed() < PATIENCE {
            std::thread::sleep(Duration::from_millis(100));
            answer = self.post(at, path, &body);
        }
        assert_eq!(answer.is_some(), expected, "etcd: {what} {of} at {at}");
        if let Some(id) = answer.as_ref().and_then(|answer| answer["member"]["ID"].as_str()) {
            id.clone_into(&mut self.ids[of]);
        }
        self.compare(what);
    }
}

impl Drop for Both {
    fn drop(&mut self) {
        (0..3).for_each(|at| self.kill(at));
    }
}

#[test]
fn the_model_answers_as_etcd_does() {
    if Command::new(program())
        .env("ETCD_UNSUPPORTED_ARCH", "arm64")
        .arg("--version")
        .output()
        .is_err()
    {
        return skip::skip("etcd is not installed");
    }
    let mut both = Both::new();
    both.start(0, &[0]);
    both.request(0, "add", 1, true);
    both.request(0, "add", 2, false); // one learner at a time
    both.request(0, "promote", 1, false); // it has not caught up
    both.request(0, "write", 0, true); // a learner does not count
    both.start(1, &[0, 1]);
    both.request(1, "write", 0, false);
    both.request(0, "promote", 1, true);
    both.request(0, "add", 1, false); // the address is taken
    both.request(1, "add", 2, true);
    both.start(2, &[0, 1, 2]);
    both.request(1, "promote", 2, true);

    both.request(0, "alarm", 1, true);
    both.request(2, "write", 0, false);
    both.request(2, "disarm", 1, true);
    both.request(2, "write", 0, true);

    // An id that has lost its data cannot come back.
    both.empty(2);
    both.start(2, &[0, 1, 2]);
    both.request(0, "remove", 2, true);
    both.request(0, "add", 2, true);
    both.empty(2);
    both.start(2, &[0, 1, 2]);
    both.request(0, "promote", 2, true);

    // etcd lets a removal take the quorum away, and the removed member ends.
    both.kill(2);
    both.request(0, "remove", 1, true);
    both.request(0, "write", 0, false);
    both.start(2, &[2]);
    both.request(0, "write", 0, true);
    both.start(1, &[1]);
}
