//! Reads a host's files, and gives types to what [`Sources::resolve`] makes of them.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use toml::{Table, Value};
use tracing::warn;

use super::cluster_at::ClusterAt;
use super::error::Source;
use super::node::NodeFile;
use super::sources::{Edit, EditState, Resolved, Sources, with_keys_of};
use super::{Config, ConfigError, LoggedSettings, Moves, SharedSettings, Store, cluster, node};

/// The settings of a node's host.
#[derive(Debug, Clone)]
pub struct Settings {
    /// What the node runs with, or has run with last.
    pub in_force: Config,
    /// What the files say beyond that.
    pub pending: Pending,
}

/// See [`Settings`].
#[derive(Debug, Clone)]
pub struct Pending {
    /// What a start of the node or `quorate config apply` would put into force.
    pub next: Config,
    /// All edits that are not in force.
    pub edits: Vec<Edit>,
    /// The tables whose edits [`Settings::in_force`] has all the same, because the running ones do not fit this host's files.
    pub forced: Vec<String>,
    /// The store that the files name, if the machine has moved from there.
    pub former_store: Option<Store>,
}

/// A `node.toml` and its `cluster.toml`, as they were at one moment.
pub struct Files {
    node: Source,
    /// This is `node` again if that has the table `[cluster]`.
    cluster: Source,
    /// The cluster's keys as they are written.
    pub table: Table,
    /// The shared ones among them.
    pub(super) own: SharedSettings,
    pub(super) settings_from_log: bool,
    kept: LoggedSettings,
}

impl Files {
    /// Reads the `node.toml` at `path`, and the file that it names. An error names the file, the line and the key.
    pub fn read(path: &Path) -> Result<Files, ConfigError> {
        Files::of(Source::read(path)?)
    }

    pub(super) fn of(node: Source) -> Result<Files, ConfigError> {
        let file: NodeFile = node.parse()?;
        let (mut cluster, inside) = match &file.cluster {
            ClusterAt::File(name) => (Source::read(&node.relative(name))?, None),
            ClusterAt::Here(_) => (node.clone(), node.table()?.remove("cluster")),
        };
        let table = match inside {
            Some(Value::Table(table)) => table,
            _ => cluster.table()?,
        };
        let machine = table.get("machine").and_then(Value::as_str).unwrap_or_default();
        let kept = LoggedSettings::at(&node.relative(&file.state_dir), machine);
        cluster.fetched = kept.fetched();
        Ok(Files {
            own: SharedSettings::of(table.clone()),
            settings_from_log: file.settings_from_log != Some(false),
            node,
            cluster,
            table,
            kept,
        })
    }

    /// The file that has [`Files::table`].
    #[must_use]
    pub fn cluster_file(&self) -> &Path {
        &self.cluster.path
    }

    pub(super) fn beside(&self, name: &str) -> PathBuf {
        self.node.path.with_file_name(name)
    }

    pub(crate) fn sources(&self) -> Result<Sources, ConfigError> {
        self.kept.sources(&self.own)
    }

    /// The settings in force, and those that are pending.
    pub(crate) fn settings(&self) -> Result<Settings, ConfigError> {
        let Resolved { in_force, next, edits } = self.sources()?.resolve();
        let (next, former_store) = self.after_moves(self.with_written_store(&next)?)?;
        let (in_force, forced) = self.in_force(&in_force, &next);
        Ok(Settings {
            in_force,
            pending: Pending {
                next,
                edits,
                forced,
                former_store,
            },
        })
    }

    /// The `running` settings, and [`Pending::forced`]. An edit may follow a renamed file, or a change of `node.toml`. No command could
    /// work without such an edit, so its table comes from the `next` settings, with a warning. No other edit counts.
    fn in_force(&self, running: &SharedSettings, next: &Config) -> (Config, Vec<String>) {
        if *running == next.shared {
            return (next.clone(), Vec::new());
        }
        let next_files = Vec::from_iter(next.cluster.guest.clone().files_mut().map(|file| file.clone()));
        let usable = |shared: &SharedSettings| -> Result<Config, String> {
            let config = self.with(shared).map_err(|error| error.to_string())?;
            let mut guest = config.cluster.guest.clone();
            let lost = guest
                .files_mut()
                .find(|file| !next_files.contains(file) && !file.exists());
            lost.map_or(Ok(config), |file| Err(format!("{} does not exist", file.display())))
        };
        let why = match usable(running) {
            Ok(config) => return (config, Vec::new()),
            Err(why) => why,
        };
        let (mut config, mut forced) = (next.clone(), Vec::new());
        let keys = BTreeSet::from_iter(running.0.keys().chain(next.shared.0.keys()));
        for key in keys
            .into_iter()
            .filter(|key| running.0.get(*key) != next.shared.0.get(*key))
        {
            match usable(&with_keys_of(config.shared.clone(), running, &[key.as_str()])) {
                Ok(unedited) => config = unedited,
                Err(_) => forced.push(key.clone()),
            }
        }
        let tables = forced.join(", ");
        warn!(
            "the settings in force do not fit this host ({why}), so this command uses the pending edits of: {tables}"
        );
        (config, forced)
    }

    /// This host's settings, if the `shared` ones were in force.
    fn with(&self, shared: &SharedSettings) -> Result<Config, ConfigError> {
        Ok(self.after_moves(self.with_written_store(shared)?)?.0)
    }

    /// `config` with the store that the machine is in, and the one that it has left.
    fn after_moves(&self, mut config: Config) -> Result<(Config, Option<Store>), ConfigError> {
        let (moves, written) = (Moves::of(&config), config.cluster.store.clone());
        let moved = moves
            .in_force(&written)?
            .map(|notice| moves.believed(&notice, self))
            .transpose()?;
        config.cluster.use_store(moved.clone().unwrap_or(written.clone()));
        Ok((config, moved.and(Some(written))))
    }

    pub(crate) fn with_written_store(&self, shared: &SharedSettings) -> Result<Config, ConfigError> {
        let (mut file, mut source) = (self.node.parse::<NodeFile>()?, self.cluster.clone());
        // The host's own file comes first: its mistakes have a line.
        let mut keys = match std::mem::take(&mut file.cluster) {
            ClusterAt::Here(inside) => Ok(*inside),
            ClusterAt::File(_) => source.parse(),
        };
        // The log may have removed a host whose name is gone.
        if *shared != self.own && keys.as_ref().err().is_none_or(ConfigError::is_unresolved) {
            source = source.revised(shared.on_host(&self.table).to_string());
            keys = source.parse();
        }
        let mut cluster = cluster::resolve(&source, keys?)?;
        if let Some(web) = &mut cluster.web {
            web.node_file.clone_from(&self.node.path);
        }
        node::resolve(&self.node, file, cluster, [shared.clone(), self.own.clone()])
    }
}

impl Settings {
    /// Those of the `node.toml` at `path`.
    pub fn load(path: &Path) -> Result<Settings, ConfigError> {
        Files::read(path)?.settings()
    }
}

impl Config {
    /// [`Settings::in_force`].
    pub fn in_force(path: &Path) -> Result<Config, ConfigError> {
        Ok(Settings::load(path)?.in_force)
    }

    /// [`Pending::next`], for a service that starts, and for a command that prepares its start.
    pub fn at_start(path: &Path) -> Result<Config, ConfigError> {
        let files = Files::read(path)?;
        files.with(&files.sources()?.resolve().next)
    }

    /// What would be in force with these `shared` settings, which somebody on this host has written.
    pub fn with(path: &Path, shared: &SharedSettings) -> Result<Config, ConfigError> {
        let config = Files::read(path)?.with(shared)?;
        config.cluster.check_members().map(|()| config)
    }

    /// The same for settings from another host, which must name no file that this one's do not. It has run with `self`.
    pub fn revised(&self, path: &Path, shared: &SharedSettings) -> Result<Config, ConfigError> {
        let config = Config::with(path, shared)?;
        let first = self.logged_settings().first().unwrap_or_default();
        SharedSettings(shared.on_host(&config.own.0)).check_paths(&[&config.own, &self.shared, &first])?;
        Ok(config)
    }

    /// What this host keeps of the settings in the log.
    #[must_use]
    pub fn logged_settings(&self) -> LoggedSettings {
        LoggedSettings::at(&self.state_dir, &self.cluster.machine)
    }

    /// The node is about to start with these settings. Edits count from now on.
    pub fn record_launch(&self) -> io::Result<()> {
        self.logged_settings()
            .record(&self.own, |sources| sources.run.settings = None)
    }

    /// The node runs with these settings now. Each edit that it does not use gets a warning.
    pub fn record_start(&self) -> io::Result<()> {
        self.logged_settings().record(&self.own, |sources| {
            sources.start(&self.shared);
            for Edit { key, state } in sources.resolve().edits {
                let why = match state {
                    EditState::Pending => "it is not applied",
                    EditState::Overruled => "a change through the log has overruled it",
                    EditState::LacksNodes => "the file lacks nodes of the log",
                };
                warn!(key, "an edit of cluster.toml is not in force: {why}");
            }
        })
    }

    /// The log has put these settings into force. The node has run with those `before`.
    pub fn record_cutover(&self, before: &Config) -> io::Result<()> {
        self.logged_settings().record(&self.own, |sources| {
            sources.cut_over(&before.own, &before.shared, &self.shared)
        })
    }
}
