//! How a guest gets another [`DeviceConfig`]. A trial proposes it, a switch makes it **due**, and the guest changes when the next entry
//! begins: only the process after the switch has the new images.
//!
//! Settings that an operator puts into the log may bring one that a running guest cannot take. Then the machine is **rebuilt**: it is made
//! anew, keeps its disks, and is off.
//!
//! An outline to which the guest cannot change comes to nothing, on all nodes alike. No honest node says that it could switch to one.

use machine::Definition;
use machine::disk::Disk;
use machine::{Machine, Revision};
use quorate_protocol::log::EncodedDeviceConfig;
use quorate_protocol::replica::cluster_state::ClusterEvent;
use serde::{Deserialize, Serialize};

use super::extension::Extension;
use super::network::Networks;
use super::{DeviceConfig, DeviceConfigError, Guest, GuestError, NetworkConfig};

/// What the log has said of outlines: replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DeviceConfigs {
    present: DeviceConfig,
    tried: Option<EncodedDeviceConfig>,
    due: Option<DeviceConfig>,
}

/// What the settings of this host have for a guest: no replicated state.
pub(super) struct Supply {
    device_config: DeviceConfig,
    disks: Vec<Disk>,
    cd: Option<Disk>,
    /// The machine of a rebuild that is due.
    next: Option<Box<Machine>>,
}

/// Both. The guest of a log that was begun without an outline has neither.
pub(super) struct Changes {
    pub(super) device_configs: DeviceConfigs,
    supply: Supply,
}

/// What a guest is made from at some moment of its log.
pub(super) struct Fitted {
    pub(super) definition: Definition,
    pub(super) networks: Vec<NetworkConfig>,
    pub(super) changes: Option<Changes>,
}

impl DeviceConfigs {
    pub(super) fn first(present: DeviceConfig) -> DeviceConfigs {
        let (tried, due) = (None, None);
        DeviceConfigs { present, tried, due }
    }

    /// Whether a program that knows only the first format of outlines reads these.
    pub(super) fn have_first_format(&self) -> bool {
        self.present.has_first_format() && self.due.as_ref().is_none_or(DeviceConfig::has_first_format)
    }

    /// Whether the guest has ports, or gets them with the next entry.
    pub(super) fn have_ports(&self) -> bool {
        self.due.iter().chain([&self.present]).any(DeviceConfig::has_ports)
    }

    fn is_rebuild(&self, next: &DeviceConfig) -> bool {
        self.present.changes_to(next).is_err() && self.present.kept_in(next).is_ok()
    }

    fn is_rebuild_due(&self) -> bool {
        self.due.as_ref().is_some_and(|due| self.is_rebuild(due))
    }

    pub(super) fn present(&self) -> &DeviceConfig {
        &self.present
    }

    /// Those of the present one, and of the one that is due.
    pub(super) fn extensions(&self) -> [Extension; 2] {
        let due = self.due.as_ref().map(|it| it.extension.clone());
        [self.present.extension.clone(), due.unwrap_or_default()]
    }

    pub(super) fn set_extensions(&mut self, [present, due]: [Extension; 2]) {
        self.present.extension = present;
        self.due = self.due.take().map(|it| it.with_extension(due));
    }

    pub(super) fn take_in(&mut self, turns: &[ClusterEvent]) {
        for turn in turns {
            match turn {
                ClusterEvent::Trial(device_config) => self.tried.clone_from(device_config),
                ClusterEvent::Adopted => {
                    let tried = self.tried.as_ref().and_then(|tried| DeviceConfig::decode(tried).ok());
                    if let Some(mut next) = tried.filter(|next| self.is_rebuild(next)) {
                        next.added.clear();
                        (self.tried, self.due) = (None, Some(next));
                    }
                }
                ClusterEvent::Switched => {
                    let tried = self.tried.take().and_then(|tried| DeviceConfig::decode(&tried).ok());
                    let last = self.due.as_ref().unwrap_or(&self.present);
                    if let Some(mut next) = tried.filter(|next| last.changes_to(next).is_ok()) {
                        // No shadow has compared what the order says of this.
                        next.added = self.present.added_for(next.nics.len(), next.disks.len());
                        self.due = Some(next);
                    }
                }
                _ => {}
            }
        }
    }
}

impl Fitted {
    /// The guest that `device_configs` describe, on a host whose settings make `definition` and `networks`.
    pub(super) fn new(
        definition: &Definition,
        networks: &[NetworkConfig],
        device_configs: Option<DeviceConfigs>,
    ) -> Result<Fitted, GuestError> {
        let mut fitted = Fitted {
            definition: definition.clone(),
            networks: networks.to_vec(),
            changes: None,
        };
        let Some(device_configs) = device_configs else {
            // Only programs with the first revision of the translation have begun such logs.
            fitted.networks = networks.iter().map(NetworkConfig::in_first_revision).collect();
            return Ok(fitted);
        };
        let present = &device_configs.present;
        let supply = Supply {
            device_config: present.beside(definition, networks),
            disks: definition.disks.clone(),
            cd: definition.cd.clone(),
            next: None,
        };
        present.check_supply(&supply.device_config)?;
        fitted.definition.macs = present.macs();
        (fitted.definition.disks, fitted.definition.cd) = present.disks_over(&supply.disks, supply.cd.as_ref());
        fitted.definition.added.clone_from(&present.added);
        fitted.networks = present.networks().cloned().collect();
        fitted.changes = Some(Changes { device_configs, supply });
        Ok(fitted)
    }

    /// These `networks`, with ports if the guest has them.
    pub(super) fn with_ports(&self, mut networks: Networks) -> Networks {
        if self.has_ports() {
            networks.open_ports();
        }
        networks
    }

    pub(super) fn revision(&self) -> Revision {
        let changes = self.changes.as_ref();
        changes.map_or(Revision::First, |it| it.device_configs.present.revision())
    }

    fn has_ports(&self) -> bool {
        let changes = self.changes.as_ref();
        changes.is_some_and(|it| it.device_configs.present.has_ports())
    }
}

impl Guest {
    /// Its disks and cards in the next entry. `None`: the log was begun without an outline, so they are those of the settings.
    #[must_use]
    pub fn device_config(&self) -> Option<&DeviceConfig> {
        let device_configs = &self.changes.as_ref()?.device_configs;
        Some(device_configs.due.as_ref().unwrap_or(&device_configs.present))
    }

    /// The disks and cards that its machine has now.
    #[must_use]
    pub(crate) fn present_device_config(&self) -> Option<&DeviceConfig> {
        Some(&self.changes.as_ref()?.device_configs.present)
    }

    /// What the settings of this host say instead, if that differs from [`Guest::device_config`].
    #[must_use]
    pub fn other_settings(&self) -> Option<&DeviceConfig> {
        let own = &self.changes.as_ref()?.supply.device_config;
        Some(own).filter(|own| {
            self.device_config()
                .is_some_and(|device_config| !device_config.says_the_same(own))
        })
    }

    /// Whether this host agrees to the outline on trial, if there is one: its settings say the same, and the guest can change so.
    #[must_use]
    pub fn agrees_to_proposal(&self) -> bool {
        let Some(Changes { device_configs, supply }) = &self.changes else {
            return true;
        };
        let is_right = |tried: DeviceConfig| {
            tried.says_the_same(&supply.device_config)
                && self.device_config().is_some_and(|last| last.changes_to(&tried).is_ok())
        };
        let tried = device_configs.tried.as_ref();
        tried.is_none_or(|tried| DeviceConfig::decode(tried).is_ok_and(is_right))
    }

    /// Whether the next entry makes the machine anew. Only then does [`Guest::resupply`] read a definition's `boot`.
    #[must_use]
    pub fn is_rebuild_due(&self) -> bool {
        self.changes
            .as_ref()
            .is_some_and(|it| it.device_configs.is_rebuild_due())
    }

    /// Checks that this host has what the guest needs for the next entry. Only a switch changes that.
    ///
    /// # Errors
    /// Its settings lack a disk or a card.
    pub fn check_supply(&self) -> Result<(), DeviceConfigError> {
        let Some(Changes { device_configs, supply }) = &self.changes else {
            return Ok(());
        };
        match &device_configs.due {
            _ if supply.next.is_none() && device_configs.is_rebuild_due() => Err(DeviceConfigError::Rebuilt),
            Some(due) => due.check_supply(&supply.device_config),
            None => Ok(()),
        }
    }

    /// This host has other settings now, which make `definition` and `networks`. The caller has compared what is not in an outline.
    /// Returns the machine of a rebuild that is due. The guest's state stays as it is.
    ///
    /// # Errors
    /// They lack what the guest needs for the next entry.
    pub fn resupply(
        &mut self,
        definition: &Definition,
        networks: &[NetworkConfig],
    ) -> Result<Option<&Machine>, GuestError> {
        let Some(Changes { device_configs, supply }) = &mut self.changes else {
            return Ok(None);
        };
        let wanted = device_configs.due.as_ref().unwrap_or(&device_configs.present);
        let fitted = Fitted::new(definition, networks, Some(DeviceConfigs::first(wanted.clone())))?;
        *supply = fitted.changes.expect("it was given a device configuration").supply;
        if device_configs.is_rebuild_due() {
            Networks::new(&fitted.networks)?;
            // The first digest reads all memory: now, not while a client waits.
            supply
                .next
                .insert(Box::new(Machine::new(&fitted.definition)?))
                .current_digest();
        }
        Ok(supply.next.as_deref())
    }

    /// Carries out the change that is due, if there is one.
    pub(super) fn change(&mut self) {
        self.change_devices();
        if self.present_device_config().is_some_and(DeviceConfig::has_ports) {
            self.networks.open_ports();
        }
        let revision = self.present_device_config().map(DeviceConfig::revision);
        if let Some(revision) = revision.filter(|it| *it != Revision::First) {
            self.machine.set_revision(revision);
        }
    }

    /// That of a new log.
    pub(crate) fn use_latest_revision(&mut self) {
        self.machine
            .set_revision(Revision::of_new(self.machine.options().version()));
    }

    fn change_devices(&mut self) {
        self.check_supply().expect("who goes on after a cutover has checked it");
        let Some(Changes { device_configs, supply }) = &mut self.changes else {
            return;
        };
        let Some(due) = device_configs.due.take() else { return };
        if let Some(next) = supply.next.take() {
            let networks = Networks::new(&due.networks().cloned().collect::<Vec<_>>());
            if let (Ok(networks), Ok(kept)) = (networks, device_configs.present.kept_in(&due))
                && self.machine.rebuild(*next, &kept).is_ok()
            {
                (self.networks, self.people, device_configs.present) = (networks, Default::default(), due);
            }
            return;
        }
        let Ok(networks) = self.networks.changed(device_configs.present.networks(), due.networks()) else {
            return;
        };
        let (disks, cd) = due.disks_over(&supply.disks, supply.cd.as_ref());
        if self.machine.change(&due.macs(), &disks, cd.as_ref()).is_ok() {
            (self.networks, device_configs.present) = (networks, due);
        }
    }
}
