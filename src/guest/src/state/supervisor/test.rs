//! The agent's client and the wall clock, without a machine. `tests/end_to_end/agent.rs` has the real agent.

use machine::AgreedTime;
use nat::packet::ntp::{CLIENT, Message, PORT, Timestamp};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

const START: u64 = 1_700_000_000 * SECOND;

/// A client, and an agent whose clock is `error_ns` ahead.
struct Talk {
    client: Agent,
    clock: WallClock,
    moment: Moment,
    error_ns: i64,
    /// The commands that the client has sent, and the buttons that it has pressed.
    sent: Vec<String>,
}

impl Talk {
    fn new() -> Talk {
        let moment = Moment {
            now: START,
            ..Moment::default()
        };
        Talk {
            client: Agent::default(),
            clock: WallClock::default(),
            moment,
            error_ns: 0,
            sent: Vec::new(),
        }
    }

    /// A tenth of a second. Returns the request.
    fn step(&mut self, mut inputs: Vec<Input>) -> Option<Value> {
        self.moment.now += SECOND / 10;
        if self.clock.advance(self.moment) {
            self.client.note_pause();
        }
        self.client.begin(self.moment, &Supervision::default(), &mut inputs);
        let mut request = None;
        for input in inputs {
            let Input::Serial { bytes, .. } = input else {
                self.sent.push(format!("{input:?}"));
                continue;
            };
            let line: Value = serde_json::from_slice(bytes.strip_prefix(&[0xff]).unwrap_or(&bytes)).unwrap();
            self.sent.push(line["execute"].as_str().unwrap().to_owned());
            request = Some(line);
        }
        request
    }

    fn say(&mut self, bytes: &[u8]) {
        self.client.hear(bytes, self.moment.now, &mut self.clock);
    }

    /// The agent answers all for so long. `obeys`: it sets its clock, too.
    fn answer_s(&mut self, seconds: u64, obeys: bool) {
        for _ in 0..10 * seconds {
            let Some(request) = self.step(Vec::new()) else { continue };
            let answer = match request["execute"].as_str().unwrap() {
                "guest-sync-delimited" => {
                    self.say(b"what an earlier agent has left\n\xff");
                    request["arguments"]["id"].clone()
                }
                "guest-get-time" => self.moment.real().saturating_add_signed(self.error_ns).into(),
                "guest-set-time" if obeys => {
                    self.error_ns = request["arguments"]["time"].as_i64().unwrap() - self.moment.real().cast_signed();
                    json!({})
                }
                "guest-shutdown" => continue,
                "guest-get-host-name" => json!({ "host-name": format!("\u{1b}[2J{}", "é".repeat(1000)) }),
                "guest-network-get-interfaces" => {
                    json!([{ "ip-addresses": vec![json!({ "ip-address": "10.0.0.2" }); 999] }])
                }
                _ => json!({}),
            };
            self.say(format!("{}\n", json!({ "return": answer })).as_bytes());
        }
    }

    fn pause_s(&mut self, seconds: i64) {
        self.moment.ahead_ns += seconds * SECOND.cast_signed();
        self.error_ns -= seconds * SECOND.cast_signed();
    }

    fn count(&self, command: &str) -> usize {
        self.sent.iter().filter(|it| *it == command).count()
    }
}

#[test]
fn the_clock_is_set_after_a_pause_and_left_to_the_guest_otherwise() {
    let mut talk = Talk::new();
    talk.answer_s(5, true);
    talk.pause_s(420);
    talk.answer_s(1, true);
    assert_eq!(
        (talk.error_ns, talk.clock.error_ns(), talk.count("guest-set-time")),
        (0, 0, 1)
    );
    talk.error_ns = 900 * SECOND.cast_signed();
    talk.answer_s(60, true);
    assert_eq!(
        (talk.clock.error_ns(), talk.count("guest-set-time")),
        (talk.error_ns, 1)
    );
    talk.pause_s(30);
    talk.answer_s(600, false);
    assert_eq!(
        talk.count("guest-set-time"),
        4,
        "an agent that refuses is not asked for ever"
    );
}

#[test]
fn answers_are_cut_and_forgotten_when_the_agent_falls_silent() {
    let mut talk = Talk::new();
    talk.answer_s(5, true);
    let view = talk.client.view(talk.moment.now);
    let name = view.host_name.unwrap().to_string();
    assert!(view.is_running && view.addresses.len() == 16 && name.len() <= 128 && !name.contains('\u{1b}'));
    for _ in 0..400 {
        talk.step(Vec::new());
        talk.say(&[b'x'; 10_000]);
        assert!(talk.client.is_sound());
    }
    assert_eq!(talk.client.view(talk.moment.now), AgentView::default());
    talk.answer_s(11, true);
    assert!(talk.client.view(talk.moment.now).is_running);
}

#[test]
fn the_button_follows_the_agent_and_no_other_request_gets_through() {
    let mut talk = Talk::new();
    talk.step(vec![Input::PowerButton]);
    assert_eq!(talk.count("PowerButton"), 1, "a guest without an agent loses nothing");
    talk.answer_s(15, true);
    let bytes = b"{\"execute\":\"guest-exec\"}\n".to_vec();
    talk.step(vec![
        Input::Serial {
            port: AGENT_PORT,
            bytes,
        },
        Input::PowerButton,
    ]);
    talk.answer_s(9, true);
    assert_eq!(
        ["guest-shutdown", "PowerButton", "guest-exec"].map(|it| talk.count(it)),
        [1, 1, 0]
    );
    talk.answer_s(2, true);
    assert_eq!(talk.count("PowerButton"), 2);
}

#[test]
fn ntp_requests_show_the_clock_or_that_it_slews() {
    let request = |at: u64, transmit: Timestamp| {
        let (message, mut bytes) = (
            Message {
                version: 4,
                mode: CLIENT,
                transmit,
                ..Message::default()
            },
            Vec::new(),
        );
        let udp = etherparse::PacketBuilder::ethernet2([2; 6], [4; 6]).ipv4([10; 4], [11; 4], 64);
        udp.udp(4000, PORT).write(&mut bytes, &message.emit()).unwrap();
        FrameOut {
            nic: 0,
            at: AgreedTime(at),
            bytes,
        }
    };
    let (mut clock, ahead_ns) = (WallClock::default(), 600 * SECOND.cast_signed());
    let mut after = |seconds: u64, stamp: Option<Timestamp>| {
        let now = START + seconds * SECOND;
        clock.advance(Moment {
            now,
            ahead_ns,
            ..Moment::default()
        });
        stamp.into_iter().for_each(|it| clock.overhear(&request(now, it)));
        ((clock.error_ns() as f64 / 1e9).round() as i64, clock.is_measured())
    };
    let stamp = |seconds: u64| Some(Timestamp::from_unix_ns(START + seconds * SECOND));
    assert_eq!([after(0, None), after(1200, Some(Timestamp(7)))], [(-600, false); 2]);
    assert_eq!(after(2400, None), (-500, false));
    assert_eq!(after(2400, stamp(2550)), (-450, true));
    assert_eq!(after(3000, stamp(3600)), (0, true));
}

proptest! {
    #[test]
    fn no_answer_breaks_the_client(text in r#"\{"(return|error)": ?\[?\{"(host-name|desc|mountpoint|paths)":"(\PC|\\u001b|\\n){0,200}"\}\]?\}|.*"#) {
        fuzz_answers(text.as_bytes());
    }
}
