//! The device tree: how a board is described to a Linux kernel for arm64. Form: Devicetree Specification 0.4; contents:
//! the bindings in Linux' Documentation/devicetree, as QEMU's `-M virt` uses them.
//!
//! The board lists its devices as [`DtDevice`]s; CPU, PSCI, timer and clock are the same on all our boards. Equal input
//! gives equal bytes.

pub use crate::cpu::Region;
pub use crate::devices::description::DtDevice;
use crate::devices::pl061::Pl061;
use vm_fdt::{Error, FdtWriter};

/// How many processors a board with these devices has.
pub(super) fn processors(devices: &[DtDevice]) -> u8 {
    let count = devices.iter().find_map(|device| match device {
        DtDevice::Processors { count, .. } => Some(*count),
        _ => None,
    });
    count.unwrap_or(1)
}

/// What the boot loader chose.
pub(super) struct Chosen<'a> {
    /// Without a zero byte.
    pub(super) command_line: &'a str,
    pub(super) initramfs: Option<Region>,
    pub(super) seed: &'a [u8; 32],
    pub(super) kaslr: bool,
}

const GIC_PHANDLE: u32 = 1;
const CLOCK_PHANDLE: u32 = 2;
const GPIO_PHANDLE: u32 = 3;
/// What feeds the UART's baud rate divider and the bus, as on QEMU. It has no effect on us.
const CLOCK_HZ: u32 = 24_000_000;
/// Interrupt specifiers of a GIC (arm,gic.yaml): kind, number, flags.
const SPI: u32 = 0;
const PPI: u32 = 1;
const LEVEL_HIGH: u32 = 4;
const TO_CPU_0: u32 = 1 << 8;
/// The generic timer's PPIs: secure and non-secure physical, virtual, hypervisor.
pub(super) const TIMER_PPIS: [u32; 4] = [13, 14, 11, 10];
/// Linux' input-event-codes.h.
const KEY_POWER: u32 = 116;
/// Linux takes all of them into its random number generator.
const RNG_SEED_BYTES: usize = 64;
const RNG_SEED_CONTEXT: &str = "quorate 2026 machine/boot device tree rng-seed";
const KASLR_SEED_CONTEXT: &str = "quorate 2026 machine/boot device tree kaslr-seed";

/// The tree as a blob.
pub(super) fn build(memory: Region, devices: &[DtDevice], chosen: &Chosen<'_>) -> Vec<u8> {
    write(memory, devices, chosen).expect("names and values are ours, and the command line has no zero byte")
}

fn write(memory: Region, devices: &[DtDevice], chosen: &Chosen<'_>) -> Result<Vec<u8>, Error> {
    let mut fdt = FdtWriter::new()?;
    let root = fdt.begin_node("")?;
    fdt.property_string_list("compatible", strings(&["quorate,virt-arm64", "linux,dummy-virt"]))?;
    fdt.property_string("model", "quorate virt-arm64")?;
    fdt.property_u32("#address-cells", 2)?;
    fdt.property_u32("#size-cells", 2)?;
    fdt.property_u32("interrupt-parent", GIC_PHANDLE)?;
    write_chosen(&mut fdt, devices, chosen)?;
    write_aliases(&mut fdt, devices)?;

    let node = fdt.begin_node(&format!("memory@{:x}", memory.base))?;
    fdt.property_string("device_type", "memory")?;
    fdt.property_array_u64("reg", &[memory.base, memory.bytes])?;
    fdt.end_node(node)?;

    write_core(&mut fdt, processors(devices))?;
    for device in devices {
        write_device(&mut fdt, device)?;
    }
    fdt.end_node(root)?;
    fdt.finish()
}

fn write_chosen(fdt: &mut FdtWriter, devices: &[DtDevice], chosen: &Chosen<'_>) -> Result<(), Error> {
    let node = fdt.begin_node("chosen")?;
    fdt.property_string("bootargs", chosen.command_line)?;
    if let Some(console) = uarts(devices).next() {
        fdt.property_string("stdout-path", &format!("/{console}"))?;
    }
    if let Some(initramfs) = chosen.initramfs {
        fdt.property_u64("linux,initrd-start", initramfs.base)?;
        fdt.property_u64("linux,initrd-end", initramfs.base + initramfs.bytes)?;
    }
    fdt.property("rng-seed", &derive::<RNG_SEED_BYTES>(RNG_SEED_CONTEXT, chosen.seed))?;
    if chosen.kaslr {
        fdt.property("kaslr-seed", &derive::<8>(KASLR_SEED_CONTEXT, chosen.seed))?;
    }
    fdt.end_node(node)
}

fn write_aliases(fdt: &mut FdtWriter, devices: &[DtDevice]) -> Result<(), Error> {
    let node = fdt.begin_node("aliases")?;
    for (number, uart) in uarts(devices).enumerate() {
        fdt.property_string(&format!("serial{number}"), &format!("/{uart}"))?;
    }
    fdt.end_node(node)
}

/// What stands around every core of ours.
fn write_core(fdt: &mut FdtWriter, processors: u8) -> Result<(), Error> {
    let cpus = fdt.begin_node("cpus")?;
    fdt.property_u32("#address-cells", 1)?;
    fdt.property_u32("#size-cells", 0)?;
    for number in 0..processors {
        let cpu = fdt.begin_node(&format!("cpu@{number}"))?;
        fdt.property_string("device_type", "cpu")?;
        fdt.property_string("compatible", "arm,cortex-a53")?;
        fdt.property_u32("reg", number.into())?;
        fdt.property_string("enable-method", "psci")?;
        fdt.end_node(cpu)?;
    }
    fdt.end_node(cpus)?;

    let psci = fdt.begin_node("psci")?;
    fdt.property_string_list("compatible", strings(&["arm,psci-1.0", "arm,psci-0.2"]))?;
    fdt.property_string("method", "hvc")?;
    fdt.end_node(psci)?;

    let timer = fdt.begin_node("timer")?;
    fdt.property_string_list("compatible", strings(&["arm,armv8-timer", "arm,armv7-timer"]))?;
    let to_all = (TO_CPU_0 << processors) - TO_CPU_0;
    let interrupts = TIMER_PPIS.map(|number| [PPI, number, to_all | LEVEL_HIGH]);
    fdt.property_array_u32("interrupts", interrupts.as_flattened())?;
    // It counts on while the CPU waits for an interrupt.
    fdt.property_null("always-on")?;
    fdt.end_node(timer)?;

    let clock = fdt.begin_node("apb-pclk")?;
    fdt.property_string("compatible", "fixed-clock")?;
    fdt.property_u32("#clock-cells", 0)?;
    fdt.property_u32("clock-frequency", CLOCK_HZ)?;
    fdt.property_string("clock-output-names", "clk24mhz")?;
    fdt.property_phandle(CLOCK_PHANDLE)?;
    fdt.end_node(clock)
}

fn write_device(fdt: &mut FdtWriter, device: &DtDevice) -> Result<(), Error> {
    let node = fdt.begin_node(&name(device))?;
    match *device {
        DtDevice::GicV2 {
            distributor,
            cpu_interface,
        } => {
            fdt.property_string("compatible", "arm,cortex-a15-gic")?;
            let [d, c] = [distributor, cpu_interface];
            fdt.property_array_u64("reg", &[d.base, d.bytes, c.base, c.bytes])?;
            fdt.property_null("interrupt-controller")?;
            fdt.property_u32("#interrupt-cells", 3)?;
            fdt.property_u32("#address-cells", 0)?;
            fdt.property_phandle(GIC_PHANDLE)?;
        }
        DtDevice::Processors { registers, .. } => write_processors(fdt, registers)?,
        DtDevice::Pl011 { registers, spi } => {
            fdt.property_string_list("compatible", strings(&["arm,pl011", "arm,primecell"]))?;
            write_place(fdt, registers, spi)?;
            fdt.property_array_u32("clocks", &[CLOCK_PHANDLE, CLOCK_PHANDLE])?;
            fdt.property_string_list("clock-names", strings(&["uartclk", "apb_pclk"]))?;
        }
        DtDevice::Pl031 { registers, spi } => {
            fdt.property_string_list("compatible", strings(&["arm,pl031", "arm,primecell"]))?;
            write_place(fdt, registers, spi)?;
            fdt.property_u32("clocks", CLOCK_PHANDLE)?;
            fdt.property_string("clock-names", "apb_pclk")?;
        }
        DtDevice::Pl061 { registers, spi } => {
            fdt.property_string_list("compatible", strings(&["arm,pl061", "arm,primecell"]))?;
            write_place(fdt, registers, spi)?;
            fdt.property_u32("clocks", CLOCK_PHANDLE)?;
            fdt.property_string("clock-names", "apb_pclk")?;
            fdt.property_null("gpio-controller")?;
            fdt.property_u32("#gpio-cells", 2)?;
            fdt.property_phandle(GPIO_PHANDLE)?;
        }
        DtDevice::Flash { registers } => {
            fdt.property_string("compatible", "cfi-flash")?;
            fdt.property_array_u64("reg", &[registers.base, registers.bytes])?;
            fdt.property_u32("bank-width", 4)?;
        }
        DtDevice::Framebuffer { memory, width, height } => write_framebuffer(fdt, memory, width, height)?,
        DtDevice::FwCfg { registers } => {
            fdt.property_string("compatible", "qemu,fw-cfg-mmio")?;
            fdt.property_array_u64("reg", &[registers.base, registers.bytes])?;
            fdt.property_null("dma-coherent")?;
        }
        DtDevice::PciEcam {
            registers,
            memory,
            ports,
            spis,
        } => write_pci(fdt, registers, [ports, memory], spis)?,
        DtDevice::VirtioMmio { registers, spi } => {
            fdt.property_string("compatible", "virtio,mmio")?;
            write_place(fdt, registers, spi)?;
            // What the device writes, the CPU sees at once.
            fdt.property_null("dma-coherent")?;
        }
    }
    fdt.end_node(node)?;
    match device {
        DtDevice::Pl061 { .. } => write_power_button(fdt),
        _ => Ok(()),
    }
}

/// Not in `/chosen`, where Linux finds only one.
fn write_framebuffer(fdt: &mut FdtWriter, memory: Region, width: u16, height: u16) -> Result<(), Error> {
    fdt.property_string("compatible", "simple-framebuffer")?;
    fdt.property_array_u64("reg", &[memory.base, memory.bytes])?;
    fdt.property_u32("width", width.into())?;
    fdt.property_u32("height", height.into())?;
    fdt.property_u32("stride", u32::from(width) * crate::PIXEL_BYTES as u32)?;
    fdt.property_string("format", "x8r8g8b8")
}

fn write_power_button(fdt: &mut FdtWriter) -> Result<(), Error> {
    let keys = fdt.begin_node("gpio-keys")?;
    fdt.property_string("compatible", "gpio-keys")?;
    let button = fdt.begin_node("button-power")?;
    fdt.property_string("label", "Power button")?;
    fdt.property_u32("linux,code", KEY_POWER)?;
    fdt.property_array_u32("gpios", &[GPIO_PHANDLE, Pl061::POWER_BUTTON, 0])?; // active high
    fdt.end_node(button)?;
    fdt.end_node(keys)
}

/// What Linux' host-generic-pci.yaml asks for; numbers by the PCI Bus Binding to IEEE 1275 (2.1).
fn write_pci(fdt: &mut FdtWriter, registers: Region, windows: [Region; 2], spis: [u32; 4]) -> Result<(), Error> {
    const BUS_BYTES: u64 = 1 << 20;
    fdt.property_string("compatible", "pci-host-ecam-generic")?;
    fdt.property_string("device_type", "pci")?;
    fdt.property_array_u64("reg", &[registers.base, registers.bytes])?;
    fdt.property_array_u32("bus-range", &[0, (registers.bytes / BUS_BYTES) as u32 - 1])?;
    fdt.property_u32("#address-cells", 3)?;
    fdt.property_u32("#size-cells", 2)?;
    let halves = |value: u64| [(value >> 32) as u32, value as u32];
    let [ports, memory] = windows;
    // Ports are counted from 0; memory is where it is.
    let ranges = [(0x0100_0000, 0, ports), (0x0200_0000, memory.base, memory)].map(|(space, at, window)| {
        let numbers = [at, window.base, window.bytes].map(halves);
        [&[space], numbers.as_flattened()].concat()
    });
    fdt.property_array_u32("ranges", &ranges.concat())?;
    fdt.property_u32("#interrupt-cells", 1)?;
    // Device and pin, then the interrupt's specifier. Which device it is counts only modulo the number of pins.
    let wires = (0..4).flat_map(|device| (0..4).map(move |pin| (device, pin)));
    let wires = wires.flat_map(|(device, pin)| {
        let spi = spis[(device + pin) % spis.len()];
        [
            (device as u32) << 11,
            0,
            0,
            pin as u32 + 1,
            GIC_PHANDLE,
            SPI,
            spi,
            LEVEL_HIGH,
        ]
    });
    fdt.property_array_u32("interrupt-map", &wires.collect::<Vec<_>>())?;
    fdt.property_array_u32("interrupt-map-mask", &[3 << 11, 0, 0, 7])?;
    fdt.property_null("dma-coherent")
}

fn write_processors(fdt: &mut FdtWriter, registers: Region) -> Result<(), Error> {
    fdt.property_string("compatible", "quorate,processors")?;
    fdt.property_array_u64("reg", &[registers.base, registers.bytes])
}

fn write_place(fdt: &mut FdtWriter, registers: Region, spi: u32) -> Result<(), Error> {
    fdt.property_array_u64("reg", &[registers.base, registers.bytes])?;
    fdt.property_array_u32("interrupts", &[SPI, spi, LEVEL_HIGH])
}

/// A node's name: what it is, at which address.
fn name(device: &DtDevice) -> String {
    match device {
        DtDevice::GicV2 { distributor, .. } => format!("interrupt-controller@{:x}", distributor.base),
        DtDevice::Processors { registers, .. } => format!("processors@{:x}", registers.base),
        DtDevice::Pl011 { registers, .. } => format!("serial@{:x}", registers.base),
        DtDevice::Pl031 { registers, .. } => format!("rtc@{:x}", registers.base),
        DtDevice::Pl061 { registers, .. } => format!("gpio@{:x}", registers.base),
        DtDevice::Flash { registers } => format!("flash@{:x}", registers.base),
        DtDevice::Framebuffer { memory, .. } => format!("framebuffer@{:x}", memory.base),
        DtDevice::FwCfg { registers } => format!("fw-cfg@{:x}", registers.base),
        DtDevice::PciEcam { registers, .. } => format!("pcie@{:x}", registers.base),
        DtDevice::VirtioMmio { registers, .. } => format!("virtio@{:x}", registers.base),
    }
}

fn uarts(devices: &[DtDevice]) -> impl Iterator<Item = String> {
    devices
        .iter()
        .filter(|device| matches!(device, DtDevice::Pl011 { .. }))
        .map(name)
}

/// Random bytes for the guest that follow from the definition's seed alone; `context` keeps their uses apart.
fn derive<const BYTES: usize>(context: &str, seed: &[u8; 32]) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    let mut hasher = blake3::Hasher::new_derive_key(context);
    hasher.update(seed).finalize_xof().fill(&mut bytes);
    bytes
}

fn strings(list: &[&str]) -> Vec<String> {
    list.iter().map(|&text| text.to_owned()).collect()
}
