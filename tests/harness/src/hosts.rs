//! Three hosts, each with a systemd of its own, on which the package is installed as docs/tutorial/install.md says.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, setns, unshare};
use quorate_demo::topology::isolate;
use quorate_node::admin::Status;
use quorate_protocol::replica::Readiness;
use quorate_store::etcd::status::spare;

use crate::network::{self, ANYCAST, FLOATING, HOSTS, Layout, OF_PROVIDER, PREFIX};
use crate::postgres::{Options, Postgres};
use crate::shell::{output, sh, unwrapped};
use crate::{echo, skip};

/// Patience for what takes seconds at most on two busy cores.
pub const TIMEOUT: Duration = Duration::from_secs(150);

/// Trees of control groups, by how the outer system mounts them.
const CGROUPS: [&str; 2] = ["/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified"];

/// The lab; dropped, nothing of it is left.
pub struct Lab {
    pub folder: tempfile::TempDir,
    layout: Layout,
    /// `None`: the hosts have the built-in store.
    postgres: Option<Postgres>,
    /// Each that was ever booted, and its first process while it is on.
    hosts: BTreeMap<String, Option<Child>>,
    routers: Vec<Child>,
    package: PathBuf,
    /// The hosts' root folder, as they are made from it.
    image: String,

    /// The first hosts. [`Lab::install`] makes a further one the witness.
    pub nodes: &'static [&'static str],
    /// Of [`Lab::wait`].
    pub timeout: Duration,
}

impl Lab {
    /// Three installed hosts with the built-in store; `None`: not possible here, and said so.
    pub fn start(layout: Layout) -> Option<Lab> {
        let mut lab = Lab::boot_all(layout)?;
        lab.install();
        Some(lab)
    }

    /// The same beside a PostgreSQL server, with floating addresses.
    pub fn start_beside_database() -> Option<Lab> {
        let mut lab = Lab::boot_all(Layout::Floating)?;
        let options = Options {
            listen: vec!["10.9.0.254".into()],
            prefix: ["ip", "netns", "exec", "switch"].map(String::from).to_vec(),
            ..Options::default()
        };
        lab.postgres = Some(Postgres::start_or_skip(options)?);
        lab.install();
        Some(lab)
    }

    /// Hosts that have /root/quorate.deb, and on `a` /root/guest.toml; nothing is installed.
    pub fn boot_all(layout: Layout) -> Option<Lab> {
        Lab::boot_with(layout, "")
    }

    /// The same with further Debian `packages`, which are separated by commas.
    pub fn boot_with(layout: Layout, packages: &str) -> Option<Lab> {
        Lab::boot_release(layout, packages, "bookworm")
    }

    /// The same with the `release` of Debian that has this code name.
    pub fn boot_release(layout: Layout, packages: &str, release: &str) -> Option<Lab> {
        if !nix::unistd::Uid::effective().is_root() {
            skip("containers need root");
            return None;
        }
        // While there is a way to Debian's packages.
        let image = output(Command::new(crate::source("tests/lab/image")).args([packages, release])).unwrap();
        isolate().unwrap();
        let folder = tempfile::Builder::new()
            .prefix("quorate-lab-")
            .tempdir_in("/var/tmp")
            .unwrap();
        let mut routers = Vec::new();
        if layout == Layout::Anycast {
            network::build(folder.path());
            routers.extend([1, 2].map(|n| network::start_router(folder.path(), n)));
            HOSTS.into_iter().for_each(network::add_host);
        } else {
            network::build_switch(layout);
        }
        // As udev makes it on a host; here it may be root's alone.
        sh(&format!("mknod -m 666 {}/tun c 10 200", folder.path().display()));
        let package = package(&crate::program(), None);
        let mut lab = Lab {
            folder,
            layout,
            postgres: None,
            hosts: BTreeMap::new(),
            routers,
            package,
            image: image.trim().to_owned(),

            nodes: &HOSTS,
            timeout: TIMEOUT,
        };
        for host in HOSTS {
            lab.boot(host);
        }
        HOSTS.iter().for_each(|host| lab.receive(host));
        let firmware = output(&mut Command::new(crate::source("tests/guests/freertos/build"))).unwrap();
        lab.copy("a", Path::new(firmware.lines().last().unwrap()), "freertos.elf");
        let guest = "board = 'mps2-an385'\nfirmware = 'freertos.elf'\nmac = '02:77:00:00:00:02'\n";
        std::fs::write(lab.root("a").join("root/guest.toml"), guest).unwrap();
        Some(lab)
    }

    /// What an operator does.
    pub fn install(&mut self) {
        self.init_and_join();
        self.wait_answering(self.layout.address());

        if self.layout == Layout::Anycast {
            self.name_providers();
        }
        self.settle();
    }

    /// The same without waiting for the guest. One node gets no witness.
    pub fn init_and_join(&self) {
        let hosts = if self.nodes.len() == 1 { self.nodes } else { &HOSTS };
        self.on("a", "dpkg -i /root/quorate.deb");
        let url = |port| format!(" --store 'postgresql://postgres@10.9.0.254:{port}/postgres?sslmode=disable'");
        let store = self.postgres.as_ref().map(Postgres::port).map_or(String::new(), url);
        let role = |host| if self.nodes.contains(host) { "node" } else { "witness" };
        let nodes: String = hosts
            .iter()
            .map(|host| format!(" --{} {host}=10.9.0.{}", role(host), network::number(host)))
            .collect();
        let network = match self.layout {
            Layout::Floating => format!("--external {} --external {} --forward all", FLOATING[0], FLOATING[1]),
            Layout::Bridged => "--bridge br0".to_owned(),
            Layout::Anycast => format!(
                "--external {ANYCAST} --external {} --external {} --prefix {PREFIX} --forward all",
                OF_PROVIDER[0], OF_PROVIDER[1]
            ),
        };
        let init = format!("quorate init door{nodes}{store} {network} --guest /root/guest.toml");
        let said = self.on("a", &init);
        let mut invitations = said
            .lines()
            .filter_map(|line| Some(line).filter(|line| line.starts_with("quorate1-")));
        for host in &hosts[1..] {
            let invitation = invitations
                .next()
                .unwrap_or_else(|| panic!("no invitation for {host}:\n{said}"));
            self.on(
                host,
                &format!("dpkg -i /root/quorate.deb && echo {invitation} | quorate join"),
            );
        }
    }

    /// Wait until the guest answers the client's ping at `address`.
    pub fn wait_answering(&self, address: &str) {
        let ping = "netns exec client ping -c 1 -W 1".split(' ').chain([address]);
        self.wait("the guest to answer", |_| {
            output(Command::new("ip").args(ping.clone())).is_ok()
        });
    }

    fn name_providers(&self) {
        for host in HOSTS {
            let uplink = |n: usize| {
                format!(
                    "[[uplink]]\nlink = 'up{n}'\ngateway = '10.1.{n}.1'\nexternal = ['{}']\n",
                    OF_PROVIDER[n - 1]
                )
            };
            let uplinks = format!(
                "cat >>/etc/quorate/door/node.toml <<'END'\n{}{}END\n",
                uplink(1),
                uplink(2)
            );
            self.on(host, &format!("{uplinks}systemctl restart quorate-uplinks@door"));
        }
    }

    /// A host's root directory, as seen from outside.
    pub fn root(&self, host: &str) -> PathBuf {
        self.folder.path().join(host).join("root")
    }

    /// Put a file into a host's /root.
    pub fn copy(&self, host: &str, file: &Path, name: &str) {
        std::fs::copy(file, self.root(host).join("root").join(name)).unwrap();
    }

    /// A further host on the one switch, which has /root/quorate.deb.
    pub fn add_host(&mut self, host: &str) {
        network::plug(self.layout, host, network::number(host));
        self.boot(host);
        self.receive(host);
    }

    /// Another host takes the place of this one, and has nothing but /root/quorate.deb.
    pub fn exchange(&mut self, host: &str) {
        self.power_off(host);
        let folder = self.folder.path().join(host);
        sh(&format!("cd {}; umount -R root; rm -r root up work", folder.display()));
        self.power_on(host);
        self.receive(host);
    }

    /// Waits until a new host has booted, and gives it the package.
    fn receive(&self, host: &str) {
        let unit = match self.layout {
            Layout::Anycast => "bird",
            _ => "multi-user.target",
        };
        self.wait(&format!("{host} to boot"), |lab| {
            lab.try_on(host, &format!("systemctl is-active -q {unit}")).is_ok()
        });
        self.copy(host, &self.package, "quorate.deb");
    }

    /// Switch a host on. One that reboots comes back by itself.
    pub fn boot(&mut self, host: &str) {
        let folder = self.folder.path().join(host);
        let root = self.root(host);
        if !root.join("usr").exists() {
            let (image, folder) = (&self.image, folder.display());
            sh(&format!(
                "mkdir -p {folder}/up {folder}/work {folder}/root
                 mount -t overlay overlay -o lowerdir={image},upperdir={folder}/up,workdir={folder}/work {folder}/root"
            ));
            match self.layout {
                Layout::Anycast => configure_bird(host, &root),
                _ => sh(&format!(
                    "cd {folder}/root; rm -r etc/bird; ln -s /dev/null etc/systemd/system/bird.service"
                )),
            }
        }
        // The network namespace outlives a boot, which TAPs do not. BIRD's hosts keep theirs.
        let forget_taps = match self.layout {
            Layout::Anycast => String::new(),
            _ => format!("for tap in door door-up; do ip -n {host} link del $tap 2>/dev/null; done"),
        };
        let group = self.control_group(host);
        // Without a systemd outside, all containers would share one control group: each gets a parent of its own. With
        // --keep-unit, nspawn ends with 133 when the host inside reboots, and wants to be started again.
        let script = format!(
            "for tree in {}; do [ ! -d $tree ] || {{ mkdir -p $tree/{group}; echo $$ >$tree/{group}/cgroup.procs; }}; done
             export SYSTEMD_NSPAWN_API_VFS_WRITABLE=network
             while
               {forget_taps}
               systemd-nspawn --quiet --boot --machine={host} --directory={} --register=no --keep-unit --console=pipe \
                 --network-namespace-path=/run/netns/{host} --capability=CAP_NET_ADMIN --bind={}:/dev/net/tun
               [ $? = 133 ]
             do :; done",
            CGROUPS.join(" "),
            root.display(),
            self.folder.path().join("tun").display()
        );
        let console = std::fs::File::options()
            .create(true)
            .append(true)
            .open(folder.join("console"))
            .unwrap();
        // Its processes are a family of their own, which dies with the first one, and that with the test.
        let mut command = Command::new("setpriv");
        command.args("--pdeathsig KILL unshare --pid --mount --mount-proc --fork --kill-child bash -c".split(' '));
        command.arg(&script).stdin(Stdio::null());
        command.stdout(console.try_clone().unwrap()).stderr(console);
        self.hosts.insert(host.to_owned(), Some(command.spawn().unwrap()));
    }

    /// Labs that run side by side share none.
    fn control_group(&self, host: &str) -> String {
        format!("{}-{host}", self.folder.path().file_name().unwrap().display())
    }

    /// PID 1 of a host, as seen from outside.
    fn leader(&self, host: &str) -> Option<String> {
        let outer = self.hosts.get(host)?.as_ref()?.id();
        let child = |of: u32| {
            let children = std::fs::read_to_string(format!("/proc/{of}/task/{of}/children")).ok()?;
            children.trim().parse::<u32>().ok()
        };
        (0..3)
            .try_fold(outer, |process, _| child(process))
            .map(|it| it.to_string())
    }

    /// False once the host has shut down.
    pub fn is_on(&self, host: &str) -> bool {
        self.leader(host).is_some()
    }

    /// A script that runs its arguments on `host`, or a shell. It finds the host as `leader` does, also after a reboot.
    pub fn script_for(&self, host: &str) -> String {
        let outer = self.hosts[host].as_ref().expect("the host is on").id();
        format!(
            "#!/bin/bash\nleader={outer}\n\
             for _ in 1 2 3; do leader=$(pgrep -P \"$leader\") || {{ echo 'host {host} is off' >&2; exit 1; }}; done\n\
             [ \"$(cat \"/proc/$leader/comm\")\" = systemd ] || {{ echo 'host {host} is starting' >&2; exit 1; }}\n\
             exec nsenter -t \"$leader\" -m -u -i -n -p -r -w -- \"${{@:-bash}}\"\n"
        )
    }

    /// Reboot a host, and wait until it has another PID 1. No command runs on it meanwhile: systemd-shutdown would wait in vain to be told
    /// of the end of a process that is not its child.
    pub fn reboot(&self, host: &str) {
        let before = self.leader(host);
        drop(self.try_on(host, "systemctl reboot"));
        let is_new = |lab: &Lab| lab.leader(host).is_some_and(|leader| Some(leader) != before);
        self.wait(&format!("{host} to reboot"), is_new);
    }

    /// Pull a host's plug: nothing of it is heard any more, and no process of it ends in order.
    pub fn power_off(&mut self, host: &str) {
        network::set_silent(self.layout, host, true);
        self.end(host);
    }

    fn end(&mut self, host: &str) {
        if let Some(mut outer) = self.hosts.get_mut(host).and_then(Option::take) {
            let _ = outer.kill();
            let _ = outer.wait();
        }
    }

    /// Router `n` loses its power.
    pub fn lose_router(&mut self, n: usize) {
        network::set_router(n, false);
        let router = &mut self.routers[n - 1];
        router.kill().unwrap();
        router.wait().unwrap();
    }

    /// And has it again.
    pub fn mend_router(&mut self, n: usize) {
        network::set_router(n, true);
        self.routers[n - 1] = network::start_router(self.folder.path(), n);
    }

    /// Plug it in again.
    pub fn power_on(&mut self, host: &str) {
        network::set_silent(self.layout, host, false);
        self.boot(host);
    }

    /// What a command on a host prints; why it did not succeed. The table of a check is [`unwrapped`].
    pub fn try_on(&self, host: &str, command: &str) -> Result<String, String> {
        let leader = self.leader(host).ok_or("the host is off")?;
        let mut enter = Command::new("timeout");
        enter
            .args(["300", "nsenter", "-t", &leader])
            .args("-m -u -i -n -p -r -w -- env -i PATH=/usr/sbin:/usr/bin HOME=/root sh -c".split(' '));
        let said = output(enter.arg(command).stdin(Stdio::null()));
        match command.contains("check") {
            true => said.map(|text| unwrapped(&text)).map_err(|text| unwrapped(&text)),
            false => said,
        }
    }

    /// The same, where it must.
    pub fn on(&self, host: &str, command: &str) -> String {
        self.try_on(host, command)
            .unwrap_or_else(|why| panic!("on {host}: {command}: {why}\n{}", self.describe()))
    }

    /// Runs `work` on a thread that has the files and the network of `host`.
    pub fn inside(&self, host: &str, work: impl FnOnce() + Send) {
        let leader = PathBuf::from("/proc").join(self.leader(host).unwrap());
        let enter = || {
            unshare(CloneFlags::CLONE_FS).unwrap();
            setns(
                std::fs::File::open(leader.join("ns/net")).unwrap(),
                CloneFlags::CLONE_NEWNET,
            )
            .unwrap();
            std::os::unix::fs::chroot(leader.join("root")).unwrap();
            work();
        };
        std::thread::scope(|scope| scope.spawn(enter).join().unwrap());
    }

    /// What a host's node says of itself.
    pub fn status(&self, host: &str) -> Option<Status> {
        let text = self.try_on(host, "quorate status --json").ok()?;
        serde_json::from_str(&text).ok()
    }

    /// Wait until `condition` holds.
    pub fn wait(&self, what: &str, condition: impl Fn(&Lab) -> bool) {
        let begun = Instant::now();
        while !condition(self) {
            assert!(begun.elapsed() < self.timeout, "waited for {what}\n{}", self.describe());
            std::thread::sleep((begun.elapsed() / 4).clamp(Duration::from_millis(50), Duration::from_millis(500)));
        }
    }

    /// Wait until all nodes serve, and the routers, if any, send to all of them.
    pub fn settle(&self) {
        let routes = |router: &str, to: &str| {
            let family = if to.contains(':') { "-6" } else { "-4" };
            let routes = output(Command::new("ip").args([family, "-n", router, "route", "show", to]));
            routes.is_ok_and(|text| text.matches("nexthop").count() == HOSTS.len())
        };
        let all = |router: &str, of_provider| [ANYCAST, of_provider, PREFIX].iter().all(|to| routes(router, to));
        let both = |_: &Lab| all("r1", OF_PROVIDER[0]) && all("r2", OF_PROVIDER[1]);
        if self.layout == Layout::Anycast {
            self.wait("both routers to send to all hosts", both);
        }
        for host in self.nodes {
            let ready = |lab: &Lab| {
                lab.status(host)
                    .is_some_and(|status| status.readiness == Readiness::Ready)
            };
            self.wait(&format!("{host} to serve"), ready);
        }
        self.wait("the store to withstand a failure", |lab| {
            let members = lab.status("a").map(|status| status.store_members);
            lab.postgres.is_some() || members.is_some_and(|members| spare(&members) == 1)
        });
    }

    /// One connection to the guest at `address` lives while `strike` hits the host, and the NIC, that the client reaches.
    pub fn survives(&mut self, address: &str, what: &str, strike: impl FnOnce(&mut Lab, &'static str, &'static str)) {
        let conversation = echo::stream((address.parse::<IpAddr>().unwrap(), 7));
        let (host, nic) = self.path();
        eprintln!("{what} ({host})");
        strike(self, host, nic);
        let enough = conversation.echoes() + echo::GOING_ON;
        self.wait("the connection to go on", |lab| {
            assert!(
                conversation.alive(),
                "{what}: the connection is lost\n{}",
                lab.describe()
            );
            conversation.echoes() > enough
        });
        echo::assert_whole(conversation);
    }

    /// The host that the client reaches loses its power under a connection to `address`. Returns when it serves again.
    pub fn survives_power_cut(&mut self, address: &str) {
        let mut off = HOSTS[0];
        let asking = echo::ask_and_wait((address.parse::<IpAddr>().unwrap(), 7));
        self.survives(address, "powered off", |lab, host, _| {
            lab.power_off(host);
            off = host;
        });
        echo::assert_whole(asking);
        self.power_on(off);
        self.settle();
    }

    /// The host, and its NIC, through which the client reaches the guest now.
    fn path(&self) -> (&'static str, &'static str) {
        let role = match self.layout {
            Layout::Anycast => return network::path(),
            Layout::Floating => "speaker",
            Layout::Bridged => "sequencer",
        };
        let status: serde_json::Value = serde_json::from_str(&self.on("a", "quorate status --json")).unwrap();
        let host = HOSTS.into_iter().chain(["d"]).find(|host| status[role] == *host);
        (host.unwrap_or_else(|| panic!("no {role}: {status}")), "m0")
    }

    /// Another version of the package.
    pub fn next_package(&self) -> PathBuf {
        package(&crate::program(), Some("9.9"))
    }

    /// What the hosts say.
    pub fn describe(&self) -> String {
        let say = |host: &String| {
            let log = "systemctl --no-pager status 'quorate*' | tail -n 90; journalctl --no-pager -n 15 -u bird
                       systemctl --no-pager list-jobs; ps -e -o pid,stat,args";
            format!("--- {host}\n{}\n", self.try_on(host, log).unwrap_or_else(|why| why))
        };
        self.hosts.keys().map(say).collect()
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for host in &self.hosts.keys().cloned().collect::<Vec<_>>() {
            self.end(host);
            let (root, group) = (self.root(host), self.control_group(host));
            let _ = output(Command::new("umount").arg("-R").arg(&root));
            for tree in CGROUPS {
                let groups =
                    format!("[ ! -d {tree}/{group} ] || find {tree}/{group} -depth -type d -exec rmdir {{}} \\;");
                let _ = output(Command::new("sh").args(["-c", &groups]));
            }
        }
        for router in &mut self.routers {
            let _ = router.kill();
            let _ = router.wait();
        }
    }
}

/// The example's settings, and the addresses that only one provider routes.
fn configure_bird(host: &str, root: &Path) {
    let number = network::number(host);
    let id = format!(
        "router id 10.9.0.{number};\ndefine R1 = 10.1.1.1;\ndefine R2 = 10.1.2.1;\n\
         define R1V6 = 2001:db8:1:1::1;\ndefine R2V6 = 2001:db8:1:2::1;\n"
    );
    std::fs::write(root.join("etc/bird/id.conf"), id).unwrap();
    let route = |address: &str| format!("route {address}/32 via \"door-up\";");
    let routes = [ANYCAST, OF_PROVIDER[0], OF_PROVIDER[1]].map(route).join(" ");
    let settings = include_str!("../../../systemd/examples/bird.conf").replace(&route(ANYCAST), &routes);
    std::fs::write(root.join("etc/bird/bird.conf"), settings).unwrap();
}

/// The package of a `program`. All labs share it.
pub fn package(program: &Path, version: Option<&str>) -> PathBuf {
    let mut command = Command::new(crate::source("tests/lab/package"));
    output(command.arg(program).args(version)).unwrap().trim().into()
}
