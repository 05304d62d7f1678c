//! The reader of a guest kernel's BTF.

use chaosrun_vmm::trace::btf_member_offset;

use crate::FuzzTarget;

/// An input is a BTF section.
pub const TARGET: FuzzTarget = FuzzTarget {
    name: "btf",
    run: |input| _ = btf_member_offset(input, "file", "flags"),
    seeds: || vec![section(4)],
    max_len: 1024,
    test_runs: 20_000,
};

/// Describes `struct file { int size; const union { int flags; }; }`, if `qualified` is the ID of the union.
fn section(qualified: u32) -> Vec<u8> {
    let strings = b"\0int\0file\0size\0flags\0";
    let types: [&[u32]; 4] = [
        &[1, 1 << 24, 4, 32],
        &[5, 4 << 24 | 2, 8, 10, 1, 0, 0, 3, 32],
        &[0, 10 << 24, qualified],
        &[0, 5 << 24 | 1, 4, 15, 1, 0],
    ];
    let types = types.concat();
    let length = 4 * types.len() as u32;
    let header = [0x0001_eb9f, 24, 0, length, length, strings.len() as u32];
    let words = header.into_iter().chain(types);
    words.flat_map(u32::to_le_bytes).chain(*strings).collect()
}

#[test]
fn members_are_found_in_anonymous_types_and_a_cycle_ends() {
    let offsets = |section: &[u8]| {
        ["size", "flags", "flag"].map(|member| btf_member_offset(section, "file", member))
    };
    assert_eq!(offsets(&section(4)), [Some(0), Some(4), None]);
    assert_eq!(offsets(&section(2)), [Some(0), None, None]);
}
