//! Debian's shell on the serial line of a machine that this process runs.

use quorate_guest::files::solo::Solo;

use crate::noise::process_s;

/// Ten minutes of the guest's time.
const STEPS_MAX: usize = 60_000;
const ENDED: &str = "status=0\r\n";

pub struct Shell {
    pub machine: Solo,
    /// What it gets in the next step.
    typed: Vec<u8>,
    /// What it printed since something was typed, and in how many steps.
    shown: String,
    steps: usize,
}

impl Shell {
    pub fn log_in(machine: Solo) -> Shell {
        let mut shell = Shell {
            machine,
            typed: Vec::new(),
            shown: String::new(),
            steps: 0,
        };
        for (text, answer) in [("", "login:"), ("root", "Password:"), ("quorate", "~# ")] {
            shell.type_in(text);
            while !shell.step_until(answer) {}
        }
        shell
    }

    /// Processor seconds of this process while the guest runs `command`.
    pub fn run(&mut self, command: &str) -> f64 {
        let seconds = || process_s(std::process::id()).expect("this process runs");
        let before = seconds();
        self.type_in(&script(command));
        self.finish();
        seconds() - before
    }

    /// Types `command` and starts its shell, so that the next step begins with the command itself.
    pub fn prepare(&mut self, command: &str) {
        self.type_in(&script(&format!("echo ready=$? >/dev/tty; read </dev/tty; {command}")));
        while !self.step_until("ready=0\r\n") {}
        self.type_in("");
    }

    /// Runs one step; whether the command has ended.
    pub fn step(&mut self) -> bool {
        self.step_until(ENDED)
    }

    /// Runs until the command has ended.
    pub fn finish(&mut self) {
        while !self.step() {}
    }

    fn type_in(&mut self, line: &str) {
        self.typed = format!("{line}\r").into_bytes();
        (self.shown, self.steps) = (String::new(), 0);
    }

    fn step_until(&mut self, answer: &str) -> bool {
        self.steps += 1;
        assert!(self.steps <= STEPS_MAX, "no {answer:?} in\n{}", self.shown);
        for output in self.machine.step(&std::mem::take(&mut self.typed)).serial {
            self.shown.push_str(&String::from_utf8_lossy(&output.bytes));
        }
        self.shown.contains(answer)
    }
}

/// A shell that nobody types at, as on this host. The echo of what is typed must not be taken for the end.
fn script(command: &str) -> String {
    format!("bash <<'END' >/dev/null 2>&1; echo status=$?\r{command}\rEND")
}
