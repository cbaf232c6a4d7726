//! `quorate web`: turns the browser console on, and prints its tokens and its page.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use nix::sys::statvfs::statvfs;
use quorate_guest::checkpoint::Trust;
use quorate_guest::files::checks::Checks;
use quorate_guest::files::images::GuestFiles;
use quorate_guest::replay::{Moment, ReplayError, Seeker, Source};
use quorate_guest::settings::Config;
use quorate_guest::settings::web::origin;
use quorate_host::clock;
use quorate_manage::change::{Change, ChangeOptions};
use quorate_manage::neighbours::free_web_port;
use quorate_node::admin::{Authority, Client, Status, WebSite};
use quorate_node::node::{free_bytes, log_id};
use quorate_node::screen::png;
use quorate_node::web::past::{Answer, Question};
use quorate_node::web::{page, token};
use quorate_protocol::log::AgreedTime;
use quorate_protocol::log::pass::{Rights, Terms};
use quorate_protocol::log::signing::NodeKey;
use toml::{Table, Value};

use super::admin::SocketArgs;
use super::operator::{OperatorArgs, name_or_user};
use super::{Exit, Failure};
use crate::output::print;

/// A token that somebody lost must end by itself.
const VALID_MAX: Duration = Duration::from_secs(30 * 86_400);
/// Clocks differ by less.
const AHEAD_NS_MAX: u64 = 300_000_000_000;
/// How long time travel waits for the database.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What `quorate web` can do.
#[derive(Debug, Subcommand)]
pub(super) enum WebCommand {
    /// Enable the browser console on all hosts, and print its URLs and a login token with all rights
    Enable(EnableArgs),
    /// Print a login token that is valid on every node; treat it like a password
    Token(TokenArgs),
    /// Print the browser console's HTML page, so that you can open it as a local file; a compromised node then cannot
    /// modify the page to steal your token
    Page(SocketArgs),
    /// Rebuild past screens; the node starts this process
    #[command(hide = true)]
    Past {
        /// Free memory required, if that is more than the guest boots with
        ram_bytes: u64,
        /// Free space required in state_dir
        disk_bytes: u64,
    },
}

/// Arguments of `web enable`.
#[derive(Debug, Args)]
pub(super) struct EnableArgs {
    /// The port on which each node serves the browser console [default: the first free port from 8443 upwards]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1024..))]
    port: Option<u16>,
    #[command(flatten)]
    token: TokenArgs,
}

/// Arguments of `web token`.
#[derive(Debug, Clone, Args)]
pub(super) struct TokenArgs {
    /// The name of the token's user, which the replicated log records with each keystroke [default: your user name]
    #[arg(long)]
    name: Option<String>,
    /// How long the token is valid, at most 30 days
    #[arg(long = "for", value_name = "TIME", default_value = "8h", value_parser = validity)]
    valid: Duration,
    /// Let the token's user only watch, and not send any input
    #[arg(long)]
    view_only: bool,
    /// Also let the token's user operate the power buttons or manage snapshots; may be repeated
    #[arg(long, value_name = "RIGHT", value_delimiter = ',', value_parser = ["power", "snapshots"], conflicts_with = "view_only")]
    allow: Vec<String>,
    /// Hide information from the token's user: ages (of the newest checkpoint and backup) or graphs; may be repeated
    #[arg(long, value_name = "RIGHT", value_delimiter = ',', value_parser = ["ages", "graphs"])]
    deny: Vec<String>,
    /// Generate the token even if the node reports a time that is far ahead of this computer's clock
    #[arg(long)]
    time_is_ahead: bool,
    #[command(flatten)]
    socket: SocketArgs,
    #[command(flatten)]
    operator: OperatorArgs,
}

impl TokenArgs {
    fn rights(&self) -> Rights {
        let names = |all: &[String], right: &str| all.iter().any(|name| name == right);
        Rights {
            power: names(&self.allow, "power"),
            snapshots: names(&self.allow, "snapshots"),
            ages: !names(&self.deny, "ages"),
            graphs: !names(&self.deny, "graphs"),
        }
    }
}

fn validity(text: &str) -> Result<Duration, String> {
    let valid = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    let fits = (Duration::from_secs(1)..=VALID_MAX).contains(&valid);
    fits.then_some(valid)
        .ok_or_else(|| "give a duration from 1s to 30d".to_owned())
}

pub(super) fn web(
    command: &WebCommand,
    machine: Option<&str>,
    file: impl Fn() -> Result<PathBuf, Failure>,
) -> Result<(), Failure> {
    let config = || Ok(Config::in_force(&file()?)?);
    match command {
        WebCommand::Enable(EnableArgs { port, token }) => {
            enable(*port, token, &file)?;
            let mut token = token.clone();
            if token.allow.is_empty() && !token.view_only {
                token.allow = vec!["power".to_owned(), "snapshots".to_owned()];
            }
            new_token(&token, machine, config)
        }
        WebCommand::Token(arguments) => new_token(arguments, machine, config),
        WebCommand::Past { ram_bytes, disk_bytes } => past(&config()?, *ram_bytes, *disk_bytes),
        WebCommand::Page(socket) => {
            let site = served(Client::connect(&socket.path(config)?)?.operators()?.web)?;
            print(page::for_nodes(&site.urls).ok_or_else(no_page)?.as_bytes())
        }
    }
}

/// A short form of a change of the settings. Standard output is left to the token.
fn enable(
    port: Option<u16>,
    token: &TokenArgs,
    file: impl FnOnce() -> Result<PathBuf, Failure>,
) -> Result<(), Failure> {
    let quiet = ChangeOptions {
        quiet: true,
        socket: token.socket.socket.clone(),
        ..ChangeOptions::by(&token.operator.key())
    };
    let mut change = Change::begin(&quiet, file)?;
    let mut wanted = change.present.clone();
    let port = port.or_else(|| free_web_port(&change.host.as_ref()?.config.cluster.machine, &wanted));
    if let Value::Table(web) = wanted.0.entry("web").or_insert(Table::new().into()) {
        web.extend(port.map(|port| ("port".to_owned(), i64::from(port).into())));
    }
    let web = wanted.cluster()?.web;
    let port = web
        .iter()
        .flat_map(|web| web.nodes.values())
        .next()
        .map_or(0, |node| node.listen.port());
    change.likely_cause = Some(format!("if port {port} is in use there, name another with --port"));
    change.make(wanted, Path::new(""))?;
    if web.is_some_and(|web| web.certificate.is_none()) {
        eprintln!(
            "The console is on. Open each of its addresses once and accept the certificate, so that the page can move between hosts.\n\
             `quorate check` on a host shows the fingerprint of its certificate.\n"
        );
    }
    Ok(())
}

fn no_page() -> Failure {
    Failure::new(Exit::Config, page::MISSING, page::HOW_TO_BUILD)
}

fn served(site: Option<WebSite>) -> Result<WebSite, Failure> {
    let fix = "`quorate web enable` turns it on";
    let site = site.ok_or_else(|| Failure::new(Exit::Config, "the node serves no browser console", fix))?;
    site.has_page.then_some(site).ok_or_else(no_page)
}

/// The time of the newest entry, which a node that lags has yet to execute.
fn agreed_ns(status: &Status) -> u64 {
    status
        .agreed_time_ns
        .saturating_add(status.lag_ms.saturating_mul(1_000_000))
}

/// A node that lies would like a token for another machine, or one that never ends.
fn check_claims(status: &Status, machine: Option<&str>, may_be_ahead: bool) -> Result<(), Failure> {
    if let Some(wanted) = machine.filter(|wanted| *wanted != status.machine) {
        let what = format!(
            "the node says that it runs machine {:?}, not {wanted:?}",
            status.machine
        );
        return Err(Failure::new(Exit::Data, what, "check --socket, or ask another node"));
    }
    if !may_be_ahead && agreed_ns(status).saturating_sub(clock::wall_ns()) > AHEAD_NS_MAX {
        let what = "the node says that the machine's time is far ahead of this computer's clock";
        return Err(Failure::new(
            Exit::Data,
            what,
            "check the clock; if other nodes say the same, use --time-is-ahead",
        ));
    }
    Ok(())
}

fn new_token(
    arguments: &TokenArgs,
    machine: Option<&str>,
    config: impl Fn() -> Result<Config, Failure>,
) -> Result<(), Failure> {
    let name = name_or_user(arguments.name.as_ref(), "visitor")?;
    let socket = arguments.socket.path(&config)?;
    let status = Client::connect(&socket)?.status()?;
    check_claims(&status, machine, arguments.time_is_ahead)?;
    let Authority { operators, web, .. } = Client::connect(&socket)?.operators()?;
    let site = served(web)?;
    let early = || {
        Failure::new(
            Exit::Temporary,
            "the machine has not started yet",
            "try again when the node is ready",
        )
    };
    let log = site.log.ok_or_else(early)?;
    let (issuer, key) = match operators.is_empty() {
        true => (token::ROOT.to_owned(), token::root_key(&config()?.cluster.key()?)),
        false => arguments.operator.key().one_of(&operators)?,
    };
    let mut secret = [0; 32];
    getrandom::fill(&mut secret)
        .map_err(|error| Failure::new(Exit::Temporary, format!("cannot get random bytes: {error}"), ""))?;
    let expires = Duration::from_nanos(clock::wall_ns()) + arguments.valid;
    let terms = Terms {
        issuer,
        name,
        holder: NodeKey::new(secret).public(),
        log,
        expires_s: expires.as_secs(),
        expires_agreed_s: (Duration::from_nanos(agreed_ns(&status)) + arguments.valid).as_secs(),
        machine: status.machine,
        may_type: !arguments.view_only,
        rights: arguments.rights(),
    };
    let pass = terms.sign(&key);
    let until = humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + expires);
    let urls: Vec<String> = site.urls.values().filter_map(|url| origin(url)).collect();
    let (id, name, urls) = (pass.id(), &pass.terms.name, urls.join("\n  "));
    // Standard output has only the token, for scripts.
    let _ = writeln!(
        io::stderr(),
        "Token {id} lets {name} use machine {:?} until {until}. Paste it at one of\n  {urls}\n",
        pass.terms.machine
    );
    print(format!("{}\n", token::text(&secret, &pass)).as_bytes())
}

/// Answers the node's questions until it closes the pipe: see [`quorate_node::web::past`].
fn past(config: &Config, ram_bytes: u64, disk_bytes: u64) -> Result<(), Failure> {
    // The node comes first, for memory and for processors.
    let yields = std::fs::write("/proc/self/oom_score_adj", "1000").and_then(|()| Ok(rustix::process::nice(10)?));
    yields.map_err(|error| Failure::io(&error, format!("time travel cannot lower its priority: {error}"), ""))?;
    let cluster = &config.cluster;
    let files = GuestFiles::checked(&Checks::new(config, false), cluster, &config.state_dir)?;
    let source = Source::of(config, &cluster.store.url(), TIMEOUT)?;
    let ram_bytes = ram_bytes.max(files.definition(cluster, &source.first()?).ram_bytes);
    let disk = statvfs(&config.state_dir).map_or(0, |disk| disk.blocks_available() * disk.fragment_size());
    check_room("memory", ram_bytes, free_bytes().unwrap_or(u64::MAX))?;
    check_room("disk space", disk_bytes, disk)?;
    let file = log_id::file(&config.state_dir, &cluster.machine);
    let log = log_id::read(&file).and_then(|log| log.ok_or(io::ErrorKind::NotFound.into()));
    let log = log.map_err(|error| Failure::io(&error, format!("{}: {error}", file.display()), "restart the node"))?;
    let (keys, inviter) = (
        &config.keys(log)?,
        config.invited_by.as_deref().and_then(|name| cluster.node_id(name)),
    );
    let mut seeker = Seeker::new(source, cluster, &files, Trust { keys, inviter });
    for Question { seat, time_ms } in io::stdin()
        .lines()
        .map_while(|line| serde_json::from_str(&line.ok()?).ok())
    {
        let answer: Answer = match seeker.go_to(Moment::At(AgreedTime(time_ms.saturating_mul(1_000_000)))) {
            Err(ReplayError::BeforeRetained { .. }) => None,
            machine => machine?.picture(seat, None).as_ref().map(png),
        };
        let bytes = postcard::to_stdvec(&answer).expect("bytes can be encoded");
        print(&u32::try_from(bytes.len()).expect("screens are smaller").to_le_bytes())?;
        print(&bytes)?;
    }
    Ok(())
}

fn check_room(of: &str, needed: u64, free: u64) -> Result<(), Failure> {
    if needed <= free {
        return Ok(());
    }
    let what = format!(
        "time travel needs {} MB of {of}, and {} MB are free",
        needed >> 20,
        free >> 20
    );
    Err(Failure::new(
        Exit::Temporary,
        what,
        "use another node, or set past_s = 0 in [web]",
    ))
}
