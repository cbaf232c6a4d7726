//! The paths of the public Rust items of commit d552e9f, from its rustdoc. This file does not compile if one of them is gone.

#![allow(unused_imports)]

macro_rules! offers {
    ($($($module:ident)::+ { $($item:ident)* })*) => {
        $(const _: () = { use $($module)::+::{$($item),*}; };)*
    };
}

offers! {
    diskimage { Contents Format Hashes ImageError Inspection Loader OnDisk PIECE_BYTES Part Partition Table
        VOLUME_BYTES_MAX hash inspect open volume }
    machine { Activity Added AgreedTime BoardOptions Boot CPUS_MAX ClusterView Counters CpuCount Cpus Definition
        DefinitionError Digest ENGINE_ID Entry FAILURE_CHARS_MAX FRAME_BYTES FrameOut Grant Helper Input Machine Outputs
        PIXEL_BYTES Picture Pieces RamSize Scanout ScreenDevice Screens SeatAction SerialOut State StateError TIME_MAX
        Ticks Trace Transport caught host_processor }
    machine::arm64 { CoreSystem GICC_BASE GICD_BASE PHYSICAL_TIMER_PPI REGIONS VIRTUAL_TIMER_PPI start }
    machine::arm64::gic { BLOCK_BYTES FIRST_PPI FIRST_SPI Gic INTERRUPTS Routing SPURIOUS SPURIOUS_OF_GROUP_1 }
    machine::arm64::psci { Answer call }
    machine::arm64::timers { COUNT_NS Timers }
    machine::board { Architecture BOARDS Board Kind Placement PortTarget Ports RAM_BYTES_MAX RAM_STEP_BYTES Wire }
    machine::boot { BiosError FirmwareError ImageError LinuxBoot LinuxError Loaded Segment segments }
    machine::boot::acpi { HEADER_BYTES Place Table Tables }
    machine::boot::acpi::aml { ARGUMENT0 LOCAL0 NOWHERE PCI_CONFIG buffer byte_registers device eisa_id integer method
        name operation package path scope string when }
    machine::boot::acpi::aml::opcode { AND CREATE_WORD_FIELD DECREMENT FIND_SET_RIGHT_BIT NOTIFY OR RETURN SHIFT_LEFT
        STORE }
    machine::boot::acpi::pc { POWER_LINE POWER_PORTS items }
    machine::boot::acpi::resources { Trigger Window interrupt lines memory ports rising_pin template window }
    machine::boot::acpi::virt { items }
    machine::boot::bios { BiosError bios rom variables }
    machine::boot::device_tree { DtDevice Region }
    machine::boot::elf { FirmwareError Segment segments }
    machine::boot::image { ImageError place }
    machine::boot::linux { COMMAND_LINE_BYTES_MAX LinuxBoot LinuxError Loaded }
    machine::bus { Access Bus Operation }
    machine::cortexm { CoreSystem Lockup exceptions }
    machine::cortexm::nvic { Exception FIRST_IRQ HARD_FAULT IRQ_LINES Nvic PENDSV SVCALL SYSTICK }
    machine::cortexm::scs { REGIONS SCR_SLEEPONEXIT }
    machine::cortexm::systick { CALIBRATION CORE_CYCLE_NS REFERENCE_CYCLE_NS SysTick }
    machine::cpu { CODE_BUFFER_BYTES_MIN Control ENGINE_ID Engine Environment GuestMemory KNOWN_CODE_BASE MProfile
        MemoryBlock NoMemory PLUGGABLE_BASE Region Register SAVED_REGISTERS Stop TimerName TimerRegister host_bytes_min
        host_processor }
    machine::cpu::cortex_a53 { CortexA53 }
    machine::cpu::cortex_m0 { CortexM0 }
    machine::cpu::x86_64 { X86_64 }
    machine::devices { Context Device DeviceInput DeviceStateError Emitted decode_state encode_state name_state }
    machine::devices::acpi_pm { AcpiPm BUTTON_EVENT CONTROL EVENTS PORTS SLEEP_ENABLE SOFT_OFF TIMER TIMER_EVENT }
    machine::devices::cmos { Cmos }
    machine::devices::cmos::registers { ALARM ALARMED B_24_HOURS B_BINARY B_SET C_RAISED PERIOD REGISTER_A REGISTER_B
        REGISTER_C REGISTER_D Registers TIME UPDATED }
    machine::devices::flash { BLOCK_BYTES BYTES Flash }
    machine::devices::flash::commands { CLEAR_STATUS CONFIRM ERASE ERASE_NS LOCK PROGRAM PROGRAM_BUFFER PROGRAM_TOO
        QUERY READY READ_ARRAY READ_IDENTITY READ_STATUS SEQUENCE_ERROR }
    machine::devices::flash::firmware { FirmwareFlash }
    machine::devices::fw_cfg { FwCfg ITEM_BYTES_MAX Items REQUEST_NS View }
    machine::devices::lan9118 { Lan9118 }
    machine::devices::lan9118::registers { AFC_CFG AFC_CFG_WRITABLE BYTE_TEST BYTE_TEST_VALUE E2P_CMD E2P_DATA FIFO_INT
        FIFO_INT_RESET FREE_RUN FifoSizes GPIO_CFG GPIO_CFG_WRITABLE GPT_CFG GPT_CFG_ENABLE GPT_CFG_LOAD GPT_CNT HW_CFG
        HW_CFG_BUS_32 HW_CFG_RESET HW_CFG_SOFT_RESET HW_CFG_WRITABLE ID_REV ID_REV_VALUE INT_EN INT_STS IRQ_CFG
        MAC_CSR_CMD MAC_CSR_DATA PMT_CTRL PMT_CTRL_KEPT PMT_CTRL_PHY_RESET PMT_CTRL_READY PMT_CTRL_WRITABLE RX_CFG
        RX_DATA_FIFO RX_DATA_FIFO_LAST RX_DP_CTRL RX_DP_CTRL_FAST_FORWARD RX_DROP RX_FIFO_INF RX_STATUS_FIFO
        RX_STATUS_FIFO_PEEK TX_CFG TX_DATA_FIFO TX_DATA_FIFO_LAST TX_FIFO_INF TX_FIFO_KB TX_STATUS_FIFO
        TX_STATUS_FIFO_PEEK TX_STATUS_WORDS WORD_SWAP }
    machine::devices::lan9118::registers::int { PHY RESERVED RX_DROPPED RX_DROP_HALF RX_ERROR RX_STATUS_FULL
        RX_STATUS_LEVEL RX_STOPPED SOFTWARE TIMER TX_DATA_AVAILABLE TX_DATA_OVERRUN TX_ERROR TX_ON_COMPLETION
        TX_STATUS_FULL TX_STATUS_LEVEL TX_STATUS_OVERFLOW TX_STOPPED }
    machine::devices::lan9118::registers::irq_cfg { ACTIVE_HIGH ENABLE INT PUSH_PULL }
    machine::devices::lan9118::registers::mac_csr { BUSY INDEX READ }
    machine::devices::lan9118::registers::rx { CFG_DUMP CFG_WRITABLE STATUS_BROADCAST STATUS_ETHERTYPE
        STATUS_FILTER_FAILED STATUS_MULTICAST }
    machine::devices::lan9118::registers::tx { A_FIRST A_LAST A_ON_COMPLETION B_NO_FCS B_NO_PADDING STATUS_ERROR }
    machine::devices::lan9118::registers::tx_cfg { DUMP_DATA DUMP_STATUS ON STATUS_OVERRUN STOP }
    machine::devices::ns16550 { Ns16550 }
    machine::devices::ns16550::registers { DATA IER IER_EMPTY IER_RECEIVED IIR IIR_EMPTY IIR_NONE IIR_RECEIVED LCR
        LCR_DIVISOR LOOP_BYTES_MAX LSR LSR_EMPTY LSR_RECEIVED MCR MCR_LOOP MCR_OUT2 MSR QUEUE_BYTES_MAX Registers SCR }
    machine::devices::pci { ADDRESS DATA DEVICES_MAX FIRST_DEVICE FIRST_LINE ISA_DEVICE PciHost ROUTES WINDOW_BASE
        WINDOW_BYTES }
    machine::devices::pci::config { CONFIG_BYTES Config Function }
    machine::devices::pci::ecam { BASE BYTES EcamHost }
    machine::devices::pit { PORT_61 Pit }
    machine::devices::pl011 { Pl011 }
    machine::devices::pl011::registers { CR CR_ENABLE CR_LOOPBACK CR_RX_ENABLE CR_TX_ENABLE DMACR DR DR_OVERRUN FBRD
        FIFO_BYTES FR FR_RX_EMPTY FR_RX_FULL FR_TX_EMPTY IBRD ICR IFLS ILPR IMSC INT_OVERRUN INT_RX INT_RX_TIMEOUT
        INT_TX LCR_H LCR_H_FIFO_ENABLE MIS PID0 QUEUE_BYTES_MAX RIS RSR RSR_OVERRUN Registers TIMEOUT_NS }
    machine::devices::pl031 { CR DR ICR IMSC LR MIS MR PID0 Pl031 RIS }
    machine::devices::pl061 { AFSEL DATA_ALL DIR IBE IC IE IEV IS MIS PID0 PRESSED_NS Pl061 RIS }
    machine::devices::tso { CHECKSUM_AT FRAME_BYTES_MAX LargeSegment complete is_right }
    machine::devices::uart { Uart }
    machine::devices::uart::registers { BAUDDIV CTRL CTRL_RX_ENABLE CTRL_RX_INTERRUPT CTRL_RX_OVERRUN_INTERRUPT
        CTRL_TX_ENABLE CTRL_TX_INTERRUPT CTRL_TX_OVERRUN_INTERRUPT DATA INTSTATUS INT_RX INT_RX_OVERRUN INT_TX
        INT_TX_OVERRUN PID4 QUEUE_BYTES_MAX Registers STATE STATE_RX_FULL STATE_RX_OVERRUN STATE_TX_FULL
        STATE_TX_OVERRUN }
    machine::devices::virtio { FEATURE_ANY_LAYOUT FEATURE_EVENT_IDX FEATURE_VERSION_1 Legacy Mmio Pci Served
        VirtioDevice queue }
    machine::devices::virtio::block { Block Counters }
    machine::devices::virtio::block::request { HEADER_BYTES Kind RANGE_BYTES Range Request Status }
    machine::devices::virtio::chain { Chain Reader Segment Writer }
    machine::devices::virtio::cluster { ClusterPorts }
    machine::devices::virtio::empty { Empty }
    machine::devices::virtio::gpu { Gpu }
    machine::devices::virtio::input { InputDevice Shape }
    machine::devices::virtio::legacy { GUEST_PAGE_SIZE Legacy QUEUE_ALIGN QUEUE_PFN }
    machine::devices::virtio::mem { BLOCK_BYTES Layout Mem }
    machine::devices::virtio::mmio { Mmio }
    machine::devices::virtio::mmio::registers { CONFIG CONFIG_GENERATION DEVICE_FEATURES DEVICE_FEATURES_SEL DEVICE_ID
        DRIVER_FEATURES DRIVER_FEATURES_SEL INTERRUPT_ACK INTERRUPT_STATUS MAGIC_VALUE QUEUE_DESC_HIGH QUEUE_DESC_LOW
        QUEUE_DEVICE_HIGH QUEUE_DEVICE_LOW QUEUE_DRIVER_HIGH QUEUE_DRIVER_LOW QUEUE_NOTIFY QUEUE_NUM QUEUE_NUM_MAX
        QUEUE_READY QUEUE_SEL SHM_BASE_HIGH SHM_LEN_LOW SHM_SEL STATUS VENDOR_ID VERSION }
    machine::devices::virtio::mmio::registers::interrupt { CONFIG USED }
    machine::devices::virtio::mmio::registers::status { ACKNOWLEDGE BY_DRIVER DRIVER DRIVER_OK FAILED FEATURES_OK
        NEEDS_RESET }
    machine::devices::virtio::net { Counters Net RECEIVE TRANSMIT WAITING_FRAMES_MAX }
    machine::devices::virtio::pci { COMMON CONFIG ISR NOTIFY NOTIFY_STEP Pci REGION_BYTES }
    machine::devices::virtio::rng { Rng }
    machine::devices::zero { Zero }
    machine::disk { BLOCK_BYTES Contents Disk DiskError IMAGE_BYTES_MAX IN_MEMORY_MAX Image Lent Mark Overlay
        SECTOR_BYTES Scratch Slot Slots }
    machine::state { STATE_VERSION StateError }
    machine::state::parts { Assembly BLOCK_BYTES Block Mark Space ZERO_BLOCK }
    machine::strict { Accesses Hal HalError Operation Processor Register Resource register_name }
    machine::strict::cells { Cells }
    machine::strict::decode { is_wide narrow wide }
    machine::strict::instruction { Conversion Instruction LR Logic Operand PC SP Shift Sum }
    machine::x86 { APIC CoreSystem KEYBOARD PIC PORT_92 RESET_CONTROL RESET_PORTS Run start }
    machine::x86::apic { Apic COMMAND CURRENT DIVIDER END ID INITIAL IN_SERVICE REGISTERS SPURIOUS TASK_PRIORITY TIMER }
    machine::x86::pic { FIRST Pic SECOND TRIGGERS }
    nat { AgreedTime Config ConfigError Cookies Counters DropReason Forward Judgement Nat NodeId PacketOut Protocol
        RestoreError Sender TimeRequest Translated View }
    nat::config { ConfigError DNS_MAX FLOWS_MAX MTU_BYTES RULES_MAX Settings is_routable is_unicast }
    nat::cookies { Cookies Judgement }
    nat::counters { Counters Drops }
    nat::flow { Class Endpoint Ends Flow Opened Phase Progress Proxied Side Syn Table Transport }
    nat::gateway { Answer Gateway LINK_LOCAL TimeRequest }
    nat::l2 { Owners STATIONS_MAX VLANS_MAX }
    nat::packet { Datagram Payload Ports Quoted Segment Tuple }
    nat::packet::arp { Arp REPLY REQUEST }
    nat::packet::bytes { set_address set_word try_word word }
    nat::packet::checksum { Change of with_pseudo_header }
    nat::packet::dhcp { Answer CLIENT_PORT Kind Request SERVER_PORT }
    nat::packet::dhcp::option { BROADCAST CLIENT_ID DNS LEASE_TIME MASK MESSAGE_TYPE MTU NTP REBINDING_TIME RENEWAL_TIME
        REQUESTED_ADDRESS ROUTER SERVER_ID }
    nat::packet::ethernet { BROADCAST Frame HEADER_BYTES is_group type_for }
    nat::packet::icmp { CHECKSUM_AT ECHO_REPLY ECHO_REQUEST HEADER_BYTES ID_AT PARAMETER_PROBLEM TIME_EXCEEDED
        UNREACHABLE emit parse }
    nat::packet::icmpv6 { ECHO_REPLY ECHO_REQUEST PACKET_TOO_BIG PARAMETER_PROBLEM TIME_EXCEEDED UNREACHABLE emit parse
        }
    nat::packet::ip { Header emit }
    nat::packet::ipv4 { CHECKSUM_AT DESTINATION_AT HEADER_BYTES Header ICMP SOURCE_AT TCP TTL_AT UDP emit }
    nat::packet::ipv6 { HEADER_BYTES HOP_LIMIT HOP_LIMIT_AT Header ICMP emit }
    nat::packet::ndp { DNS MTU Message NEIGHBOUR_ADVERTISEMENT NEIGHBOUR_SOLICITATION PREFIX REDIRECT
        ROUTER_ADVERTISEMENT ROUTER_SOLICITATION RouterAdvertisement SOURCE_STATION TARGET_STATION
        neighbour_advertisement }
    nat::packet::ntp { CLIENT Message PORT SERVER Timestamp }
    nat::packet::tcp { ACKNOWLEDGMENT_AT CHECKSUM_AT Kind Made SEQUENCE_AT mss_of shift window_of }
    nat::packet::udp { HEADER_BYTES emit open }
    nat::state { RestoreError }
    nat::view { Answer Names Sender View }
    netbridge { Counters Decision Emitter Ingress Limits LinkWatch Mac Mode Policy Port Reason Recent Tap TapError
        duplicate_ack }
    netbridge::arp { announcement station_announcement }
    netbridge::counters { Counters Reason }
    netbridge::devices { Faults Faulty Loopback pair }
    netbridge::discovery { LINK_LOCAL Prefix announcement }
    netbridge::egress { Emitter Policy Recent RecentLimits UnknownPolicy emitter }
    netbridge::guard { Answer Guard watch }
    netbridge::ingress { Decision Ingress Mode }
    netbridge::limits { Limits Rate SourceRate Standing }
    netbridge::link { LinkWatch }
    netbridge::mac { Mac }
    netbridge::namespace { run_in }
    netbridge::neighbours { Neighbours }
    netbridge::pcapng { Direction InterfaceId LinkType Writer }
    netbridge::port { Port }
    netbridge::tap { Options Tap TapError }
    netbridge::tso { FRAME_BYTES_MAX is_large_segment with_checksum }
    netbridge::vlan { id tagged }
    quorate::admin { AdminBackend AdminError AdminServer Authority CONSOLE_PORT CheckpointStatus Client DatabaseStatus
        DigestAt DigestVerdict DiskStatus EdgeStatus EvictedNode Feed HostStatus Input Listener MemoryStatus NodeRole
        NodeState NodeStatus PeerStatus Process Readmitted Received Refusal Reply Request Service SnapshotStatus Status
        StoppedMachine Stream TrialStatus TriedStatus UpgradeStatus WebSite unword word }
    quorate::admin::client { Client Input Stream digest status }
    quorate::checkpoint { LoadError Loaded Record Snapshot Trust is_base_lost retire store_at_pace store_snapshot }
    quorate::checkpoint::evidence { Difference Different Register keep name }
    quorate::checkpoint::load { LoadError Loaded at guest newest of_any_version roll version }
    quorate::cli { Exit Failure main }
    quorate::cli::demo { DemoArgs GuestChoice GuestName Kill }
    quorate::clock { mono_ns wall_ns }
    quorate::config { Blake3 Boot Bounded Checkpoints CloudInit Cluster ClusterDigest ClusterNode Config ConfigError
        Detect Disk Egress Execution Guest Hooks Limits LogFormat LogSettings Mac Metrics Mode NeedLinks Network Release
        Store Tap Timing Uplink Vnc Web check_secret create_key_file read_key_file read_node_key read_operator_key }
    quorate::config::apart { Apart }
    quorate::config::cloud_init { CloudInit check_user_data }
    quorate::config::cluster { Checkpoints Cluster ClusterNode Detect Timing }
    quorate::config::guest { Boot Disk Execution Guest }
    quorate::config::node { Admin Config Hooks Limits LogFormat LogSettings Metrics NeedLinks Tap Uplink }
    quorate::config::screen { Vnc }
    quorate::config::web { Web WebNode origin }
    quorate::demo { DemoError Ended Ending Image Machine Options Outcome Show Tally Victim run supervise }
    quorate::demo::cities { Distances Network }
    quorate::demo::client { Conversation Echo Pace Transcript connect get }
    quorate::demo::cluster { Cluster ClusterError FIRMWARE_IPV6 Spec firmware }
    quorate::demo::debian { Boot Console Debian DebianError Directory First Parts }
    quorate::demo::doors::intruder { Tried }
    quorate::demo::mail { BUCKET maildir once }
    quorate::demo::postgres { find_programs }
    quorate::demo::router { Route Router }
    quorate::demo::s3 { ADDRESS Object PORT S3 }
    quorate::demo::ssh { run run_at }
    quorate::demo::topology { ANNOUNCE EXTERNAL PEERS PREFIX SECOND_TAP SEGMENT SEGMENT_CLIENT TAP Topology
        TopologyError UPLINK door has_ipv6 inside isolate node output own_address peer_address remove_tap route_guest
        spawn uplink_address }
    quorate::demo::transactions { Client LDAP MAIL Said Transcript }
    quorate::explain { Described DescribedInput Explained describe explain packet rfc3339 }
    quorate::guest { Begun Effect Guest GuestAssembly GuestError NetworkConfig Outcome Outline OutlineError Output Saved
        Stopped VOTE_EVERY_NS }
    quorate::guest::disks { contents file unreadable_image }
    quorate::guest::helpers { start }
    quorate::guest::images { GuestFiles follow_networks narrow networks }
    quorate::guest::solo { STEP_NS STEP_TICKS Solo SoloError }
    quorate::import { Import Obstacle Source import }
    quorate::install { InstallError Invitation InvitationError NODE_KEY NewNode Prepared SETTINGS STATE Secret USER Wish
        copy_guest each_path guest_folder interfaces node_toml }
    quorate::install::files { GuestFile fetch name send }
    quorate::log { APPENDS_MAX Act AgreedTime Anchor Appended Button Chain CodecError ENTRY_BYTES_MAX EncodedOutline
        Entry Finding Grant Head INPUTS_MAX INPUT_BYTES_MAX Index Input InputId Keys Lease Log LogError NewRow NodeId
        Offer OfferSignature Operator Order Pass Payload Row SeatEvent SeatInput Signature SignatureError Signatures
        Size StateDigest Step TAIL_BYTES_MAX Term Version }
    quorate::log::codec { CodecError ENTRY_BYTES_MAX INPUTS_MAX INPUT_BYTES_MAX READY_MAX }
    quorate::log::entry { Entry Grant Input InputId Payload }
    quorate::log::order { Act Anchor Button OPERATORS_MAX OPERATOR_BYTES_MAX Operator Order Session Size }
    quorate::log::pass { Pass Terms }
    quorate::log::signing { Keys NodeKey Offer OfferSignature PublicKey PublicKeys Relayed Signature SignatureError
        Signatures }
    quorate::log::upgrade { EncodedOutline Finding NotAVersion OutlineTooLong Step VERSION_BYTES_MAX Version }
    quorate::metrics { Durations kibibytes observe serve }
    quorate::node { HANGS_AFTER Launch NodeError Shutdown check_hooks free_bytes run }
    quorate::node::build { NotInstalled differs installed name version }
    quorate::node::capture { Capture }
    quorate::node::confine { ConfineError to_what_is_open }
    quorate::node::courtesy { Duty Polite Yields yield_to_others }
    quorate::node::edge { Edge Received Uplinks Wire }
    quorate::node::egress { Egress Gate Outlet Sent }
    quorate::node::executor { Command DigestError Executor ExecutorGone Report Warm }
    quorate::node::lifetime { end_with }
    quorate::node::log_id { file forget read write }
    quorate::node::uploader { Target Uploaded Uploader }
    quorate::peers { ClusterKey PeerCounters PeerEvent Peers PeersConfig PeersHandle Traffic WireError }
    quorate::replay { Moment MomentError Part Rebuilt ReplayError Source Start Traveller Wanted Witness begin }
    quorate::replay::fork { ForkError Forked Plan fork }
    quorate::replay::gdb { Copy Ended Halt Server }
    quorate::replay::history { Capture Console History Line }
    quorate::replay::show { copy_disk digits hexdump registers }
    quorate::replay::translate { physical }
    quorate::replica { Abridged Action Activity Apart Applied Bandwidth Beat Cause Detect Event FollowError LogReply
        LogRequest Mono Now PeerMessage PeerStatus PeerView Placement Readiness ReloadCause Replica Role Room Settings
        Start Votes flow_of }
    quorate::replica::grants { BUSY_NS_LIMITS Between GRANT_RATE_MIN Purpose QUIET_BUSY_NS_MIN QUIET_NS RATE_LIMITS
        RATE_START STEP_NS_MAX STOPPED_NS Situation TAKES_AGAIN_NS_MAX TAKES_NS_MAX busy_ns duration_ns grant
        is_hopeless rate takes_ns ticks usual }
    quorate::replica::roll { Agreement Ballot Deed Ignored Marks Obstacle Operators Place Requested Roll Trial Turn
        Verdict Visitors }
    quorate::screen { Access Camera LocalSocket Seats Server Tls png relay sender serve socket_path }
    quorate::store { AGREED AnyLog CheckReport Content Damage Finding Frame Header Memory Migrated Missing PATIENCE Page
        Place Postgres ReadableState Removal Retention SCHEMA_VERSION STORING Serial Sqlite Store StoredBlock Verdict
        WHOLE check check_log damage hosts migrate open remove space_number space_of survey }
    quorate::store::checkpoints { AGREED Content Frame Header Place ReadableState STORING Serial Store StoredBlock WHOLE
        space_number space_of }
    quorate::store::heartbeats { Heartbeat Heartbeats Seen }
    quorate::store::memory { Memory }
    quorate::store::postgres { Postgres }
    quorate::store::removal { Page Removal }
    quorate::store::schema { Migrated SCHEMA_VERSION }
    quorate::store::sqlite { Sqlite }
    quorate::strict { open }
    quorate::strict::compare { Checkpoint CompareError Comparison }
    quorate::web { Host Server Standing WebError acceptor }
    quorate::web::page { HOW_TO_BUILD MISSING for_nodes is_built }
    quorate::web::past { Answer Question }
    quorate::web::token { ROOT root_key text }
}
