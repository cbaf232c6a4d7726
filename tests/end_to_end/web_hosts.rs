//! The browser console of hosts with the package: the verdict, the witness, the history, the graphs and another machine.

use harness::hosts::Lab;
use harness::network::Layout;
use quorate_demo::topology::PEERS;
use serde_json::json;

use crate::browser::Browser;
use crate::web::log_in;

/// A browser on the lab's switch that trusts these hosts.
pub fn browser_for(lab: &Lab, hosts: &[&str]) -> Browser {
    harness::shell::sh(&format!("ln -s switch /run/netns/{PEERS}"));
    let certificate = |host: &&str| {
        lab.root(host)
            .join(&lab.on(host, "ls /var/lib/quorate/door/*.crt").trim()[1..])
    };
    Browser::start(&Vec::from_iter(hosts.iter().map(certificate)))
}

#[test]
#[ignore = "make test-all"]
fn the_first_line_says_whether_the_machine_is_protected() {
    let Some(mut lab) = Lab::boot_all(Layout::Floating) else {
        return;
    };
    lab.nodes = &["a", "b"];
    lab.install();
    lab.on(
        "a",
        "quorate init gate --node a=10.9.0.11:7101 --external 10.9.0.51 --guest /root/guest.toml",
    );
    lab.wait("the other console", |lab| {
        lab.try_on("a", "quorate -m gate web enable --port 8444").is_ok()
    });
    let token = lab.on(
        "a",
        "quorate -m door web enable && ping -qc 50 -i 0.2 10.9.0.50 >/dev/null",
    );
    lab.on(
        "b",
        "SUDO_USER='<b>ann' quorate snapshot create before-update; quorate wait; systemctl restart quorate-recorder@door",
    );
    let browser = browser_for(&lab, &["a"]);
    let page = browser.open("https://10.9.0.11:8443");
    log_in(&page, token.trim());
    page.shows("#console > :first-child.good", "Protected");
    page.shows("#events", "<b>ann runs `quorate snapshot create` on b");
    for (at, scale) in (1..).zip(["hour", "day", "week"]) {
        page.click(&format!("#scales > :nth-child({at})"), 0.5, 0.5);
        page.shows("#disk .span", scale);
        assert_eq!(
            page.value("$$('#graphs path').filter(it => /^M\\d/.test(it.getAttribute('d'))).length"),
            5
        );
    }
    assert!(!page.text("#network output.sent").starts_with("0 "));
    page.shows("#facts", "10.9.0.50, 2001:db8:a::50");
    page.shows("#nodes > :nth-child(3)", "witness");
    page.shows("#machines a[href='https://10.9.0.11:8444']", "gate");
    page.shows("#machines", "Not protected");
    assert!(!page.text("aside").contains("term "));
    page.click("#scales > :first-child", 0.5, 0.5);
    page.click("#serial", 0.5, 0.5);
    page.type_in("help\r");
    page.shows("#serial", "echo");
    page.shows("#events", "types at the console");
    page.photograph("protected");
    lab.power_off("c");
    page.shows("#verdict.warn", "On c, the store member is unreachable");
    page.shows("#nodes > :nth-child(3)", "lost");
    page.shows("#events", "host c does not answer");
    page.call(
        "Emulation.setDeviceMetricsOverride",
        json!({ "width": 390, "height": 1900, "deviceScaleFactor": 1, "mobile": true }),
    );
    page.wait_for("a phone's width", || page.value("document.body.scrollWidth") == 390);
    page.photograph("exposed");
    lab.power_off("b");
    page.shows("#verdict.bad", "Paused");
    assert_eq!(*browser.exceptions.borrow(), [""; 0]);
}
