//! Builds the parts of a machine from its definition: the parts that a board requires, the initial memory contents, and the
//! digest that shows whether two nodes have the same definition.

use crate::Definition;
use crate::board::{Architecture, Board, RAM_STEP_BYTES};
use crate::boot::{self, BiosError, FirmwareError, ImageError, LinuxBoot, LinuxError, Loaded, Segment};
use crate::cpu::MemoryBlock;
use crate::disk::DiskError;
use crate::processor::Processor;
use crate::time::TIME_MAX;
use crate::{Added, BoardOptions, Boot, Capability, CpuModel, PcChoices, Screens, Transport};

/// Why a machine could not be made.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum DefinitionError {
    /// There is no such board.
    #[error("there is no board {name:?}; known boards: {known}")]
    Board {
        /// The name asked for.
        name: String,
        /// The names that exist.
        known: String,
    },
    /// The feature `all-boards` is off.
    #[error("this program was built for the first demo, without the CPU of {board}")]
    NotBuilt {
        /// The board.
        board: &'static str,
    },
    /// The board has another number of network cards.
    #[error("the board has {min} to {max} NICs, but the guest is configured with {found} MAC addresses")]
    Macs {
        /// Cards it has at least.
        min: usize,
        /// Cards it can have.
        max: usize,
        /// Addresses given.
        found: usize,
    },
    /// The board takes fewer disks.
    #[error("the board has at most {max} disks, but the guest is configured with {found}")]
    Disks {
        /// Disks it can have.
        max: usize,
        /// Disks given.
        found: usize,
    },
    /// A disk that cannot be one.
    #[error("disk {number}: {error}")]
    Disk {
        /// Which, from 0.
        number: usize,
        /// Why.
        error: DiskError,
    },
    /// The board has no virtio devices, or not behind that.
    #[error("the board has no virtio devices on {found}; known: {known:?}")]
    Transport {
        /// What the definition asks for.
        found: Transport,
        /// What the board has.
        known: &'static [Transport],
    },
    /// The board does not take that many processors.
    #[error("the board has 1 to {max} vCPUs, but the guest is configured with {} of {}", found.boot, found.max)]
    Cpus {
        /// What it can have.
        max: u8,
        /// What the definition says.
        found: crate::Cpus,
    },
    /// There is nobody to hand ACPI tables on, or nothing to choose.
    #[error("ACPI tables can be chosen only for a firmware on virt-arm64")]
    Acpi,
    /// Too many seats, or screens of an impossible size.
    #[error("no board supports this screen configuration: {0}")]
    Screens(Screens),
    /// The guest could not find a frame buffer.
    #[error("a plain frame buffer needs virt-arm64 with a device tree; use the device virtio-gpu")]
    Framebuffer,
    /// It asks for a part of a PC that this machine cannot have.
    #[error("{0}")]
    Pc(&'static str),
    /// The board does not take that much RAM, or that little.
    #[error(
        "the board has {min} to {max} bytes of RAM in steps of {RAM_STEP_BYTES}, but the guest is configured with {found}"
    )]
    Ram {
        /// What it has at least.
        min: u64,
        /// What it can have.
        max: u64,
        /// What the definition says.
        found: u64,
    },
    /// RAM cannot grow to that size.
    #[error(
        "RAM can grow in steps of 2 MiB up to 16 GiB, or 64 on a PC with hardware version 2; the definition says {found}"
    )]
    RamMax {
        /// What the definition says.
        found: u64,
    },
    /// The board has no room for all virtio devices.
    #[error("the board has {max} slots for virtio devices, but the guest needs {found}")]
    Slots {
        /// Slots it has.
        max: usize,
        /// Devices given.
        found: usize,
    },
    /// More devices were added than there are.
    #[error("more NICs or disks are listed as added than the guest has")]
    Added,
    /// The guest would lose something that it uses.
    #[error("a running machine cannot remove a NIC or disk, shrink a disk, replace its image or lower its quota")]
    Change,
    /// The host does not give as much memory as the guest and the engine need.
    #[error("this process cannot allocate {mib} MiB of memory from the host")]
    Memory {
        /// So much.
        mib: u64,
    },
    /// The engine translates the guest's code to the host's, and may not run it.
    #[error("a policy of this host forbids executable memory that is not part of a file")]
    Translation,
    /// The board boots something else.
    #[error("the board boots {expected}")]
    Boot {
        /// What it boots.
        expected: &'static str,
    },
    /// The machine is switched on too late.
    #[error("the start time {found} ns is later than any agreed time ({max} ns)")]
    Start {
        /// The start asked for.
        found: u64,
        /// The latest.
        max: u64,
    },
    /// Strict mode is for a board whose CPU has a reference model.
    #[error("there is no strict mode for the board {board}, only for boards with a Cortex-M0")]
    Strict {
        /// The board.
        board: &'static str,
    },
    /// The firmware does not fit.
    #[error(transparent)]
    Firmware(#[from] FirmwareError),
    /// The firmware is no image of the board's flash.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The firmware is none of a PC.
    #[error(transparent)]
    Bios(#[from] BiosError),
    /// The kernel cannot be booted.
    #[error(transparent)]
    Linux(#[from] LinuxError),
}

/// What the CPU starts, and where in memory it belongs.
struct Placed<'a> {
    /// What is in flash.
    flash: Vec<Segment<'a>>,
    /// What is in RAM at each start, if anything is.
    loaded: Option<Loaded<'a>>,
}

fn placed<'a>(
    board: &Board,
    definition: &'a Definition,
    memory: &[MemoryBlock],
) -> Result<Placed<'a>, DefinitionError> {
    match (board.architecture, &definition.boot) {
        (Architecture::CortexM0, Boot::Firmware(firmware)) => Ok(Placed {
            flash: boot::segments(firmware, memory)?,
            loaded: None,
        }),
        (
            Architecture::CortexA53,
            Boot::Linux {
                kernel,
                initramfs,
                command_line,
            },
        ) => {
            let ram = memory.last().expect("a board has memory");
            let linux = LinuxBoot {
                kernel,
                initramfs,
                command_line,
                seed: definition.seed,
                kaslr: false,
                ram_base: ram.base,
                ram_bytes: ram.bytes,
                devices: &board.described(definition),
            };
            Ok(Placed {
                flash: Vec::new(),
                loaded: Some(linux.place()?),
            })
        }
        (Architecture::X86_64, Boot::Firmware(firmware) | Boot::Bios { firmware, .. }) => {
            let (segment, loaded) = boot::bios(firmware, memory)?;
            Ok(Placed {
                flash: vec![segment],
                loaded: Some(loaded),
            })
        }
        (Architecture::X86_64, Boot::Linux { .. }) => Err(DefinitionError::Boot {
            expected: "a firmware (SeaBIOS, OVMF)",
        }),
        (Architecture::CortexA53, Boot::Bios { .. }) => Err(DefinitionError::Boot {
            expected: "a kernel or a firmware, without a VGA BIOS",
        }),
        (Architecture::CortexM0, Boot::Linux { .. } | Boot::Bios { .. }) => Err(DefinitionError::Boot {
            expected: "a firmware (ELF)",
        }),
        (Architecture::CortexA53, Boot::Firmware(firmware)) => {
            let devices = board.described(definition);
            let (segment, loaded) = boot::image::place(firmware, memory, &devices, &definition.seed)?;
            Ok(Placed {
                flash: vec![segment],
                loaded: Some(loaded),
            })
        }
    }
}

/// Puts a firmware into flash, once; returns what is put into RAM before each start.
pub(crate) fn load(
    board: &Board,
    definition: &Definition,
    memory: &[MemoryBlock],
    cpu: &mut Processor,
) -> Result<Option<Loaded<'static>>, DefinitionError> {
    let Placed { flash, loaded } = placed(board, definition, memory)?;
    for segment in flash {
        let block = cpu.engine_mut().ram_mut(segment.block);
        block.write(segment.offset, segment.bytes);
    }
    Ok(loaded.map(Loaded::into_owned))
}

/// Does `board` take `definition`? Its memory, if so.
pub(crate) fn check(board: &Board, definition: &Definition) -> Result<Vec<MemoryBlock>, DefinitionError> {
    if !cfg!(feature = "all-boards") && board.architecture != Architecture::CortexM0 {
        return Err(DefinitionError::NotBuilt { board: board.name });
    }
    if let Some(found) = definition.options.virtio
        && !board.transports.contains(&found)
    {
        return Err(DefinitionError::Transport {
            found,
            known: board.transports,
        });
    }
    check_screens(board, definition.options)?;
    check_pc(board, definition).map_err(DefinitionError::Pc)?;
    check_devices(board, definition)?;
    if let Some(found) = definition.options.ram_max_bytes
        && !board.can_grow(definition.ram_bytes, found)
    {
        return Err(DefinitionError::RamMax { found });
    }
    let takes_acpi = board.architecture == Architecture::CortexA53 && matches!(definition.boot, Boot::Firmware(_));
    if definition.options.acpi && !takes_acpi {
        return Err(DefinitionError::Acpi);
    }
    if let (Some(found), max) = (definition.options.cpus, board.cpus_max())
        && !((2..=max).contains(&found.max) && (1..=found.max).contains(&found.boot))
    {
        return Err(DefinitionError::Cpus { max, found });
    }
    if definition.start > TIME_MAX {
        return Err(DefinitionError::Start {
            found: definition.start.0,
            max: TIME_MAX.0,
        });
    }
    board.memory_for(definition).ok_or_else(|| DefinitionError::Ram {
        min: *board.ram_bytes.start(),
        max: *board.ram_bytes.end(),
        found: definition.ram_bytes,
    })
}

/// Does `board` take the cards and disks of `definition`?
pub(crate) fn check_devices(board: &Board, definition: &Definition) -> Result<(), DefinitionError> {
    if !board.nics.contains(&definition.macs.len()) {
        return Err(DefinitionError::Macs {
            min: *board.nics.start(),
            max: *board.nics.end(),
            found: definition.macs.len(),
        });
    }
    if definition.disks.len() > board.disks_max {
        return Err(DefinitionError::Disks {
            max: board.disks_max,
            found: definition.disks.len(),
        });
    }
    for (number, disk) in definition.media().enumerate() {
        disk.check().map_err(|error| DefinitionError::Disk { number, error })?;
    }
    let (nics, disks) = (
        Added::Card.count(&definition.added),
        Added::Disk.count(&definition.added),
    );
    if nics + board.nics.start() > definition.macs.len() || disks > definition.disks.len() {
        return Err(DefinitionError::Added);
    }
    if definition
        .cd
        .as_ref()
        .is_some_and(|cd| !cd.read_only || !definition.has(Capability::BuiltInCdDrive))
    {
        return Err(DefinitionError::Pc(
            "only hardware version 3 has a built-in CD drive, and that is read-only",
        ));
    }
    if let Some((found, max)) = board.lacks_slots(definition) {
        return Err(DefinitionError::Slots { max, found });
    }
    Ok(())
}

fn check_pc(board: &Board, definition: &Definition) -> Result<(), &'static str> {
    const OPTION_ROM: [u8; 2] = [0x55, 0xaa];
    const OPTION_ROM_BYTES_MAX: usize = 128 << 10;
    let options = definition.options;
    if options.pc.is_some() && board.architecture != Architecture::X86_64 {
        return Err("only pc-x86-64 has a hardware version 2");
    }
    if options.pc.is_some() && !definition.has(Capability::Chipset) {
        return Err("hardware version 1 has no chipset");
    }
    if definition.board != board.name
        || !definition.has(Capability::Choices) && definition.choices != PcChoices::default()
    {
        return Err("only a PC with hardware version 3 has choices behind the board's name, and these are not known");
    }
    if options
        .vga()
        .is_some_and(|screens| !definition.has(Capability::EmulatedDevices) || screens.seats != 1)
    {
        return Err("a VGA needs pc-x86-64 with hardware version 2, and has one seat");
    }
    if let Boot::Bios { vga_bios, .. } = &definition.boot
        && (!vga_bios.starts_with(&OPTION_ROM) || vga_bios.len() > OPTION_ROM_BYTES_MAX)
    {
        return Err("the VGA BIOS is no option ROM of at most 128 KiB; use vgabios-stdvga.bin of SeaBIOS");
    }
    if !definition.choices.is_sound(options.version()) {
        return Err(
            "virtio-scsi disks, serial numbers and SMBIOS strings need hardware version 4, and short printable texts",
        );
    }
    let scsi = definition.choices.scsi;
    let exist = |set: u8, count: usize| (u8::BITS - set.leading_zeros()) as usize <= count;
    match options.pc {
        Some(pc) if scsi & (pc.ahci | pc.cdroms) != 0 => Err("the definition puts a disk on both AHCI and virtio-scsi"),
        Some(pc)
            if !exist(pc.ahci | pc.cdroms | scsi, definition.disks.len())
                || !exist(pc.e1000, definition.macs.len()) =>
        {
            Err("the definition chooses the model of a disk or NIC that it does not have")
        }
        _ => Ok(()),
    }
}

fn check_screens(board: &Board, options: BoardOptions) -> Result<(), DefinitionError> {
    let has_device_tree = board.architecture == Architecture::CortexA53 && !options.acpi;
    match options.screens {
        Some(screens) if !screens.are_in_range() => Err(DefinitionError::Screens(screens)),
        Some(screens) if screens.memory().is_some() && !has_device_tree => Err(DefinitionError::Framebuffer),
        _ => Ok(()),
    }
}

/// The board `definition` asks for.
pub(crate) fn board(definition: &Definition) -> Result<&'static Board, DefinitionError> {
    Board::find(&definition.board)
        .map(|board| board.with(definition.options))
        .ok_or_else(|| DefinitionError::Board {
            name: definition.board.clone(),
            known: crate::board::BOARDS.map(|board| board.name).join(", "),
        })
}

impl Definition {
    /// Whether a machine can be made of it, without making one.
    ///
    /// # Errors
    /// Those of [`Machine::new`](crate::Machine::new).
    pub fn check(&self) -> Result<(), DefinitionError> {
        let board = board(self)?;
        let memory = check(board, self)?;
        placed(board, self, &memory).map(drop)
    }

    /// BLAKE3 over the whole definition, with the disks' digests instead of their contents. It must be equal on every node.
    pub fn digest(&self) -> [u8; 32] {
        self.digest_on(&self.hardware_digest())
    }

    /// The same, where the [`hardware_digest`](Definition::hardware_digest) is known.
    pub(crate) fn digest_on(&self, hardware: &[u8; 32]) -> [u8; 32] {
        let quotas = self.disks.iter().map(|disk| disk.written_bytes_max);
        let quotas: Vec<u64> = quotas.chain(self.cd.iter().map(|_| 0)).collect();
        let bytes = postcard::to_stdvec(&(hardware, self.seed, self.start, quotas));
        let uuid = self.options.pc.into_iter().flat_map(|pc| pc.uuid);
        let cd = self.cd.iter().flat_map(|cd| cd.digest);
        blake3::hash(
            &bytes
                .expect(PLAIN)
                .into_iter()
                .chain(uuid)
                .chain(cd)
                .collect::<Vec<u8>>(),
        )
        .into()
    }

    /// BLAKE3 over everything except seed, start, UUID, a CD that can change, and the disks' quotas: machines with equal hardware digests
    /// can continue from each other's saved states.
    pub(crate) fn hardware_digest(&self) -> [u8; 32] {
        self.hardware_digest_with(&BootDigest::of(&self.boot))
    }

    /// The same, if it booted `boot`.
    pub(crate) fn hardware_digest_with(&self, boot: &BootDigest) -> [u8; 32] {
        let Definition {
            board: _,
            choices: _,
            cd: _,
            boot: _,
            ram_bytes,
            macs,
            disks: _,
            added,
            seed: _,
            start: _,
            options,
        } = self;
        let disks: Vec<_> = self
            .disks
            .iter()
            .map(|disk| (disk.image.bytes(), disk.digest, disk.read_only))
            .collect();
        let mut bytes = postcard::to_stdvec(&(self.digested_board(), boot, ram_bytes, macs, disks)).expect(PLAIN);
        // Without any, the digest is the one of builds that had none.
        if *options != BoardOptions::default() || !added.is_empty() {
            bytes = postcard::to_extend(options, bytes).expect(PLAIN);
        }
        if !added.is_empty() {
            bytes = postcard::to_extend(added, bytes).expect(PLAIN);
        }
        if options.boot_order[0].is_some() {
            bytes = postcard::to_extend(&("boot order", options.boot_order), bytes).expect(PLAIN);
        }
        if let Some(pc) = options.pc {
            bytes = postcard::to_extend(&("pc 2", pc.ahci, pc.cdroms, pc.e1000), bytes).expect(PLAIN);
        }
        if let Some(pc) = options.pc.filter(|pc| pc.cpu != CpuModel::V2) {
            bytes = postcard::to_extend(&("cpu", pc.cpu), bytes).expect(PLAIN);
        }
        blake3::hash(&bytes).into()
    }
}

/// The hashes of the files that a machine boots, and its command line. The encoder takes bytes one by one, so no file goes through it.
#[derive(Clone, serde::Serialize)]
pub(crate) struct BootDigest(Vec<[u8; 32]>, Option<String>);

impl BootDigest {
    pub(crate) fn of(boot: &Boot) -> BootDigest {
        let digest = |bytes: &[u8]| *blake3::hash(bytes).as_bytes();
        match boot {
            Boot::Firmware(firmware) => BootDigest(vec![digest(firmware)], None),
            Boot::Bios { firmware, vga_bios } => BootDigest(vec![digest(firmware), digest(vga_bios)], None),
            Boot::Linux {
                kernel,
                initramfs,
                command_line,
            } => BootDigest(vec![digest(kernel), digest(initramfs)], Some(command_line.clone())),
        }
    }
}

/// Why a definition can always be encoded.
const PLAIN: &str = "a definition is plain data: postcard cannot refuse it";
