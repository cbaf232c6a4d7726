//! A stranger's description of a machine, in any format.
#![no_main]

use diskimage::Description;

/// Each begins one of the formats.
const STARTS: [&str; 6] = [
    "",
    "<Envelope><References><File id='f' href='a'/></References><Disk diskId='d' fileRef='f'/><Item><ResourceType>",
    "<domain><devices><disk><source file='a'/>",
    "memsize = \"1\"\nscsi0:0.present = \"TRUE\"\nethernet0.present = \"TRUE\"\n",
    "scsi0: local:a,size=1G\nnet0: ",
    "type: virtual-machine\ninstance:\n  expanded_devices:\n    a:\n      type: nic\n  expanded_config:\n    limits.memory: ",
];
const ENDS: [&str; 3] = ["", "</ResourceType></Item></Envelope>", "</disk></devices></domain>"];

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Some((kind, text)) = data.split_first() else { return };
    let kind = usize::from(*kind) % STARTS.len();
    let file = [STARTS[kind].as_bytes(), text, ENDS.get(kind).unwrap_or(&"").as_bytes()].concat();
    if let Ok(Some(read)) = Description::read(&file) {
        assert!(read.drives.len() <= 256 && read.nics.iter().filter_map(|nic| nic.mac).all(|mac| mac[0] & 1 == 0));
    }
});
