//! Tests of the SDK port with hand-built page tables.

use chaosrun_protocol::port::STATUS_NONE;

use super::*;
use crate::ram::GuestRam;

const PRESENT: u64 = 1;
const WRITABLE: u64 = 2;
const USER: u64 = 4;
const LARGE: u64 = 128;
const ALL: u64 = PRESENT | WRITABLE | USER;

/// Page tables.
const ROOT: u64 = 0x1000;
const TABLES: [u64; 3] = [0x2000, 0x3000, 0x4000];
/// The call block's virtual address, and the two physical pages that back it, in reverse order.
const BLOCK: u64 = 0x7fff_0000_0000;
const FIRST: u64 = 0x9000;
const SECOND: u64 = 0x8000;

fn put(ram: &mut GuestRam, table: u64, index: u64, entry: u64) {
    assert!(ram.write(table + 8 * index, &entry.to_le_bytes()));
}

/// The page table indices of an address, starting at the root.
fn indices(address: u64) -> [u64; 4] {
    [39, 30, 21, 12].map(|shift| address >> shift & 511)
}

/// RAM that maps the two pages with the given permissions.
fn mapped(rights: u64) -> GuestRam {
    let mut ram = GuestRam::new(4 << 20).unwrap();
    let [root, first, second, third] = indices(BLOCK);
    put(&mut ram, ROOT, root, TABLES[0] | ALL);
    put(&mut ram, TABLES[0], first, TABLES[1] | ALL);
    put(&mut ram, TABLES[1], second, TABLES[2] | ALL);
    put(&mut ram, TABLES[2], third, FIRST | rights);
    put(&mut ram, TABLES[2], third + 1, SECOND | rights | 1 << 63);
    ram
}

/// A program in long mode that calls with a block at `rdi`.
fn program(rdi: u64) -> CpuState {
    let mut state: CpuState = postcard::from_bytes(&[0; 4096]).unwrap();
    state.cr0 = 1 << 31 | 1;
    state.cr3 = ROOT;
    state.msrs.efer = 1 << 10 | 1 << 8;
    state.segments[1].selector = 0x33;
    state.gpr[7] = rdi;
    state
}

struct SdkFixture {
    ram: GuestRam,
    sdk: SdkState,
    tape: Tape,
    wall: RealtimeClock,
    tsc_read: Option<VirtTime>,
    identity: Option<&'static [u8]>,
    effects: Vec<DeviceEffect>,
}

impl SdkFixture {
    fn new(ram: GuestRam) -> Self {
        Self {
            ram,
            sdk: SdkState::new("n1"),
            tape: Tape::new(4),
            wall: RealtimeClock::new(1_000, 30),
            tsc_read: None,
            identity: None,
            effects: Vec::new(),
        }
    }

    /// Makes a call and returns the resulting header at `gpa`.
    fn call(&mut self, caller: &CpuState, gpa: u64) -> Header {
        self.sdk.write(0, PORT, 4, 0);
        assert_eq!(self.sdk.caller(), Some(0));
        let world = SdkContext {
            tape: &self.tape,
            wall: &self.wall,
            tsc_read: self.tsc_read,
            identity: self.identity,
            now: VirtTime(500),
        };
        self.sdk
            .serve(caller, &mut self.ram, &world, &mut self.effects);
        assert_eq!(self.sdk.caller(), None);
        let mut bytes = [0; HEADER_SIZE];
        assert!(self.ram.read(gpa, &mut bytes));
        Header::from_bytes(&bytes)
    }

    /// Puts a block at the start of the first page.
    fn block(&mut self, header: Header, payload: &[u8]) {
        let mut bytes = header.to_bytes().to_vec();
        bytes.extend(payload);
        let (front, back) = bytes.split_at(bytes.len().min(4096));
        assert!(self.ram.write(FIRST, front) && self.ram.write(SECOND, back));
    }
}

#[test]
fn message_across_two_scattered_pages_arrives_whole() {
    let mut fixture = SdkFixture::new(mapped(ALL));
    let payload: Vec<u8> = (0..6000).map(|at| (at % 253) as u8).collect();
    fixture.block(Header::new(Op::Send, 6000), &payload);
    assert_eq!(fixture.call(&program(BLOCK), FIRST).status, STATUS_DONE);
    assert_eq!(fixture.effects, [DeviceEffect::Sdk(payload)]);
}

#[test]
fn hello_is_answered_with_the_version() {
    let mut fixture = SdkFixture::new(mapped(ALL));
    fixture.block(Header::new(Op::Hello, 0), &[]);
    let header = fixture.call(&program(BLOCK), FIRST);
    assert_eq!((header.status, header.reply), (STATUS_DONE, 1));
}

#[test]
fn pages_that_the_caller_may_not_touch_stay_as_they_are() {
    let outside = [
        (PRESENT | WRITABLE, BLOCK),
        (PRESENT | USER, BLOCK),
        (WRITABLE | USER, BLOCK),
        (ALL, BLOCK - 4096),
        (ALL, BLOCK + 8192),
        (ALL, BLOCK | 1 << 47),
        (ALL, u64::MAX - 7),
        (ALL, 1 << 62),
    ];
    for (rights, address) in outside {
        let mut fixture = SdkFixture::new(mapped(rights));
        fixture.block(Header::new(Op::Hello, 0), &[]);
        let header = fixture.call(&program(address), FIRST);
        assert_eq!(header, Header::new(Op::Hello, 0), "{rights} {address:#x}");
        assert_eq!(fixture.effects, []);
    }
    // The kernel may use supervisor pages.
    let mut fixture = SdkFixture::new(mapped(PRESENT | WRITABLE));
    fixture.block(Header::new(Op::Hello, 0), &[]);
    let mut kernel = program(BLOCK);
    kernel.segments[1].selector = 0x10;
    assert_eq!(fixture.call(&kernel, FIRST).status, STATUS_DONE);
}

#[test]
fn payload_with_a_page_missing_does_nothing_until_it_is_there() {
    let mut fixture = SdkFixture::new(mapped(ALL));
    let third = indices(BLOCK)[3] + 1;
    put(&mut fixture.ram, TABLES[2], third, 0);
    fixture.block(Header::new(Op::Send, 5000), &[7; 5000]);
    assert_eq!(fixture.call(&program(BLOCK), FIRST).status, 0);
    assert_eq!(fixture.effects, []);
    put(&mut fixture.ram, TABLES[2], third, SECOND | ALL);
    assert_eq!(fixture.call(&program(BLOCK), FIRST).status, STATUS_DONE);
    assert_eq!(fixture.effects, [DeviceEffect::Sdk(vec![7; 5000])]);
}

#[test]
fn large_pages_and_five_levels_are_followed() {
    let [root, first, second, _] = indices(BLOCK);
    for level in 0..3 {
        let mut ram = mapped(ALL);
        let offset = match level {
            0 => {
                put(&mut ram, TABLES[1], second, LARGE | ALL);
                FIRST
            }
            1 => {
                put(&mut ram, TABLES[0], first, LARGE | ALL);
                FIRST
            }
            _ => {
                put(&mut ram, 0x5000, 0, ROOT | ALL);
                0
            }
        };
        let mut fixture = SdkFixture::new(ram);
        fixture.block(Header::new(Op::Hello, 0), &[]);
        let mut caller = program(BLOCK + offset);
        if level == 2 {
            (caller.cr3, caller.cr4) = (0x5000, 1 << 12);
        }
        assert_eq!(fixture.call(&caller, FIRST).status, STATUS_DONE, "{level}");
    }
    // A root entry can't be a page.
    let mut ram = mapped(ALL);
    put(&mut ram, ROOT, root, LARGE | ALL);
    let mut fixture = SdkFixture::new(ram);
    fixture.block(Header::new(Op::Hello, 0), &[]);
    assert_eq!(fixture.call(&program(BLOCK), FIRST).status, 0);
}

#[test]
fn page_tables_outside_ram_are_ignored() {
    let mut fixture = SdkFixture::new(mapped(ALL));
    let mut caller = program(BLOCK);
    for cr3 in [4 << 20, 0x000f_ffff_ffff_f000] {
        caller.cr3 = cr3;
        fixture.call(&caller, FIRST);
    }
    assert_eq!(fixture.effects, []);
}

#[test]
fn invalid_headers_are_rejected_and_reported() {
    let good = Header::new(Op::Send, 4);
    for header in [
        Header { magic: 0, ..good },
        Header { version: 9, ..good },
        Header { op: 99, ..good },
        Header {
            len: u32::MAX,
            ..good
        },
    ] {
        let mut fixture = SdkFixture::new(mapped(ALL));
        fixture.block(header, &[0; 4]);
        assert_eq!(fixture.call(&program(BLOCK), FIRST).status, STATUS_REFUSED);
        assert!(matches!(fixture.effects[..], [DeviceEffect::BadSdkCall(_)]));
    }
}

#[test]
fn malformed_calls_are_reported() {
    let mut fixture = SdkFixture::new(mapped(ALL));
    fixture.call(&program(BLOCK + 4), FIRST);
    let mut real_mode = program(BLOCK);
    real_mode.cr0 = 0;
    fixture.call(&real_mode, FIRST);
    fixture.sdk.write(0, PORT, 4, 1);
    let world = SdkContext {
        tape: &fixture.tape,
        wall: &fixture.wall,
        tsc_read: None,
        identity: None,
        now: VirtTime(500),
    };
    fixture.sdk.serve(
        &program(BLOCK),
        &mut fixture.ram,
        &world,
        &mut fixture.effects,
    );
    let reasons = [
        "the block is not aligned",
        "the vCPU is not in long mode",
        "EAX is not 0",
    ];
    assert_eq!(fixture.effects, reasons.map(DeviceEffect::BadSdkCall));
    // Neither another size nor another port is a call.
    fixture.sdk.write(0, PORT, 1, 0);
    fixture.sdk.write(0, PORT + 4, 4, 0);
    assert_eq!(fixture.sdk.caller(), None);
    assert!(SdkState::owns(0x157) && !SdkState::owns(0x158) && !SdkState::owns(0x14f));
}

#[test]
fn random_numbers_are_those_of_the_named_stream() {
    let mut fixture = SdkFixture::new(mapped(ALL));
    let mut draw = |name: &[u8]| {
        fixture.block(Header::new(Op::Random, name.len() as u32), name);
        let header = fixture.call(&program(BLOCK), FIRST);
        (header.status, header.reply)
    };
    let tape = Tape::new(4);
    let (mut a, mut b) = (tape.stream("n1/sdk/a"), tape.stream("n1/sdk/b"));
    assert_eq!(draw(b"a"), (STATUS_DONE, a.any()));
    assert_eq!(draw(b"b"), (STATUS_DONE, b.any()));
    assert_eq!(draw(b"a"), (STATUS_DONE, a.any()));
    assert_eq!(draw(b"\xff").0, STATUS_REFUSED);
    assert_eq!(draw(&[b'x'; 65]).0, STATUS_REFUSED);
    for name in 0..254 {
        draw(format!("name{name}").as_bytes());
    }
    // The stream limit is reached: new names share a stream, and existing streams continue.
    let mut shared = tape.stream("n1/sdk");
    assert_eq!(draw(b"more"), (STATUS_DONE, shared.any()));
    assert_eq!(draw(b"yet more"), (STATUS_DONE, shared.any()));
    assert_eq!(draw(b"b"), (STATUS_DONE, b.any()));
}

#[test]
fn date_is_returned_for_now_and_for_the_last_tsc_read() {
    let mut fixture = SdkFixture::new(mapped(ALL));
    let ask = |fixture: &mut SdkFixture, op, payload: &[u8]| {
        fixture.block(Header::new(op, payload.len() as u32), payload);
        let header = fixture.call(&program(BLOCK), FIRST);
        (header.status, header.reply as i64)
    };
    assert_eq!(ask(&mut fixture, Op::Date, &[]), (STATUS_DONE, 1_530));
    fixture.tsc_read = Some(VirtTime(440));
    assert_eq!(ask(&mut fixture, Op::Date, AT_TSC), (STATUS_DONE, 1_470));
    assert_eq!(ask(&mut fixture, Op::DateMoved, &[]), (STATUS_DONE, 30));
    fixture.wall.set_offset(-9_000);
    assert_eq!(ask(&mut fixture, Op::Date, &[]), (STATUS_DONE, -7_500));
    assert_eq!(ask(&mut fixture, Op::DateMoved, &[]), (STATUS_DONE, -9_000));
    assert_eq!(ask(&mut fixture, Op::Date, b"x").0, STATUS_REFUSED);
}

/// Reads the identity from `offset` into a buffer of `room` bytes. Returns the header and the
/// buffer.
fn ask(fixture: &mut SdkFixture, offset: u64, room: usize) -> (Header, Vec<u8>) {
    let mut payload = vec![0xee; room];
    payload[..8].copy_from_slice(&offset.to_le_bytes());
    fixture.block(Header::new(Op::Node, room as u32), &payload);
    let header = fixture.call(&program(BLOCK), FIRST);
    let mut first = vec![0; room.min(4096 - HEADER_SIZE)];
    let mut second = vec![0; room - first.len()];
    assert!(fixture.ram.read(FIRST + HEADER_SIZE as u64, &mut first));
    assert!(fixture.ram.read(SECOND, &mut second));
    first.append(&mut second);
    (header, first)
}

#[test]
fn identity_is_read_in_chunks_across_pages() {
    static TEXT: [u8; 7000] = {
        let mut text = [0; 7000];
        let mut at = 0;
        while at < text.len() {
            text[at] = (at % 251) as u8;
            at += 1;
        }
        text
    };
    let mut fixture = SdkFixture::new(mapped(ALL));
    fixture.identity = Some(&TEXT);
    for (offset, room) in [(0, 8), (0, 6000), (3000, 6000), (6999, 100), (7000, 16)] {
        let (header, message) = ask(&mut fixture, offset, room);
        assert_eq!((header.status, header.reply), (STATUS_DONE, 7000));
        let rest = &TEXT[offset as usize..];
        let part = rest.len().min(room);
        assert_eq!(message[..part], rest[..part], "{offset} {room}");
        // The rest of the buffer, including the offset, is unchanged.
        let mut before = vec![0xee; room];
        before[..8].copy_from_slice(&offset.to_le_bytes());
        assert_eq!(message[part..], before[part..], "{offset} {room}");
    }
    let (header, _) = ask(&mut fixture, u64::MAX, 64);
    assert_eq!((header.status, header.reply), (STATUS_DONE, 7000));
    fixture.identity = None;
    let (header, _) = ask(&mut fixture, 0, 64);
    assert_eq!((header.status, header.reply), (STATUS_DONE, 0));
}

#[test]
fn a_description_is_written_whole_or_not_at_all() {
    let mut fixture = SdkFixture::new(mapped(ALL));
    fixture.identity = Some(&[7; 6000]);
    fixture.block(Header::new(Op::Node, 6000), &[0; 6000]);
    // The second page is read-only.
    let [.., third] = indices(BLOCK);
    put(
        &mut fixture.ram,
        TABLES[2],
        third + 1,
        SECOND | PRESENT | USER,
    );
    let header = fixture.call(&program(BLOCK), FIRST);
    assert_eq!(header.status, STATUS_NONE, "the program will try again");
    let mut byte = [9];
    assert!(fixture.ram.read(FIRST + HEADER_SIZE as u64, &mut byte));
    assert_eq!(byte, [0]);
}

#[test]
fn only_node_specific_calls_need_an_identity() {
    let mut fixture = SdkFixture::new(mapped(ALL));
    let ops = [
        (Op::Hello, false),
        (Op::Send, false),
        (Op::Random, true),
        (Op::Date, true),
        (Op::DateMoved, true),
        (Op::Node, true),
    ];
    for (op, expected) in ops {
        fixture.block(Header::new(op, 8), &[0; 8]);
        let needs =
            |fixture: &SdkFixture| fixture.sdk.needs_identity(&program(BLOCK), &fixture.ram);
        assert!(!needs(&fixture), "no call is pending yet");
        fixture.sdk.write(0, PORT, 4, 0);
        assert_eq!(needs(&fixture), expected, "{op:?}");
        fixture.call(&program(BLOCK), FIRST);
    }
}
