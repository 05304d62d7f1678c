//! Finds calls of the Java SDK's assertions in a class file (JVM specification, chapters 4 and 6).
//!
//! The message is not the last argument, and the others contain strings too. So the scan follows the operand
//! stack through each method, and tracks which slots hold a string constant.

use std::collections::BTreeMap;

use chaosrun_protocol::{Kind, Site};

const ASSERT_CLASS: &[u8] = b"com/antithesis/sdk/Assert";
const UTF8: usize = 1;
const STRING: usize = 8;

/// Consumes a big-endian number of `len` bytes.
fn number(bytes: &mut &[u8], len: usize) -> Option<usize> {
    Some(
        bytes
            .split_off(..len)?
            .iter()
            .fold(0, |all, &byte| all << 8 | usize::from(byte)),
    )
}

/// The tag and content of each constant.
struct ConstantPool<'a>(Vec<(usize, &'a [u8])>);

impl<'a> ConstantPool<'a> {
    fn parse(bytes: &mut &'a [u8]) -> Option<Self> {
        let count = number(bytes, 2)?;
        let mut constants = Vec::with_capacity(count);
        constants.push((0, &[][..]));
        while constants.len() < count {
            let tag = number(bytes, 1)?;
            let len = match tag {
                UTF8 => number(bytes, 2)?,
                7 | STRING | 16 | 19 | 20 => 2,
                15 => 3,
                3 | 4 | 9..=12 | 17 | 18 => 4,
                5 | 6 => 8,
                _ => return None,
            };
            constants.push((tag, bytes.split_off(..len)?));
            // A long or double takes two indices.
            if matches!(tag, 5 | 6) {
                constants.push((0, &[]));
            }
        }
        Some(Self(constants))
    }

    /// Follows references from a constant. Each step selects the first or the second index in a constant.
    fn follow(&self, index: usize, steps: &[usize]) -> Option<&'a [u8]> {
        steps
            .iter()
            .try_fold(self.0.get(index)?.1, |content, step| {
                Some(self.0.get(number(&mut content.get(2 * step..)?, 2)?)?.1)
            })
    }

    /// Consumes a list of attributes, and returns the one called `name`, or nothing as an empty slice.
    fn attribute(&self, bytes: &mut &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
        let mut found = &[][..];
        for _ in 0..number(bytes, 2)? {
            let (own, len) = (number(bytes, 2)?, number(bytes, 4)?);
            let content = bytes.split_off(..len)?;
            if self.follow(own, &[])? == name {
                found = content;
            }
        }
        Some(found)
    }
}

/// The assertions with a constant message, or `None` if the class is invalid.
pub fn sites(file: &str, bytes: &[u8]) -> Option<Vec<Site>> {
    // The JVM loads no file without the magic number, such as the `._A.class` that macOS adds to archives.
    let Some(bytes) = bytes.strip_prefix(b"\xca\xfe\xba\xbe") else {
        return Some(Vec::new());
    };
    let bytes = &mut bytes.get(4..)?;
    let (pool, mut sites) = (ConstantPool::parse(bytes)?, Vec::new());
    if !pool.0.contains(&(UTF8, ASSERT_CLASS)) {
        return Some(sites);
    }
    let [_access, this, _parent, interfaces] = [(); 4].map(|()| number(bytes, 2));
    let module = text(pool.follow(this?, &[0])?).replace('/', ".");
    bytes.split_off(..2 * interfaces?)?;
    for _fields_then_methods in 0..2 {
        for _ in 0..number(bytes, 2)? {
            bytes.split_off(..6)?;
            let Some(mut body) = pool.attribute(bytes, b"Code")?.get(4..) else {
                continue;
            };
            let len = number(&mut body, 4)?;
            let code = body.split_off(..len)?;
            let handlers = number(&mut body, 2)?;
            let lines = pool.attribute(&mut body.get(8 * handlers..)?, b"LineNumberTable")?;
            sites.extend(
                calls(&pool, code)?
                    .into_iter()
                    .map(|(at, kind, message)| Site {
                        kind,
                        message,
                        file: file.to_owned(),
                        module: module.clone(),
                        line: line_of(lines, at).unwrap_or(0) as u32,
                        column: 0,
                    }),
            );
        }
    }
    if let Some(source) = number(&mut pool.attribute(bytes, b"SourceFile")?, 2) {
        let source = text(pool.follow(source, &[])?);
        sites
            .iter_mut()
            .for_each(|site| site.file.clone_from(&source));
    }
    Some(sites)
}

fn line_of(table: &[u8], at: usize) -> Option<usize> {
    let rows = table.get(2..)?.chunks(4);
    let rows = rows.filter_map(|mut row| number(&mut row, 2).zip(number(&mut row, 2)));
    Some(rows.filter(|(start, _)| *start <= at).max()?.1)
}

/// Decodes modified UTF-8, in which each sequence is one UTF-16 unit.
fn text(bytes: &[u8]) -> String {
    let mut units: Vec<u16> = Vec::new();
    for byte in bytes.iter().copied().map(u16::from) {
        match (byte, units.last_mut()) {
            (0x80..0xc0, Some(unit)) => *unit = *unit << 6 | byte & 0x3f,
            (0xc0.., _) => units.push(byte & 0x1f),
            _ => units.push(byte),
        }
    }
    String::from_utf16_lossy(&units)
}

/// For each slot of the operand stack, the index of the string constant that it certainly holds.
type OperandStack = Vec<Option<u16>>;

fn merge(stack: &mut OperandStack, other: &OperandStack) {
    for (slot, other) in stack.iter_mut().rev().zip(other.iter().rev()) {
        *slot = slot.filter(|_| slot == other);
    }
}

/// The offset, kind and message of each assertion in a method. One pass is enough, because an expression
/// keeps its operands across a loop.
fn calls(pool: &ConstantPool<'_>, code: &[u8]) -> Option<Vec<(usize, Kind, String)>> {
    let (mut calls, mut rest) = (Vec::new(), code);
    let mut incoming = BTreeMap::from([(0, OperandStack::new())]);
    while !rest.is_empty() {
        let at = code.len() - rest.len();
        // Exception handlers have no predecessor. Slots below the known ones count as unknown.
        let mut stack = incoming.remove(&at).unwrap_or_default();
        let mut opcode = number(&mut rest, 1)?;
        let is_wide = opcode == 196;
        if is_wide {
            opcode = number(&mut rest, 1)?;
        }
        let operands = rest.split_off(..operand_bytes(opcode) << u8::from(is_wide))?;
        let index = number(&mut &*operands, operands.len().min(2))?;
        if opcode == 184
            && let Some((kind, message)) = assertion(pool, index, &stack)
        {
            calls.push((at, kind, message));
        }
        let (popped, pushed) = match opcode {
            178..=186 => member_effect(opcode, pool.follow(index, &[1, 1])?),
            197 => (usize::from(operands[2]), 1),
            _ => effect(opcode)?,
        };
        let is_string = matches!(opcode, 18 | 19) && pool.0.get(index)?.0 == STRING;
        stack.truncate(stack.len().saturating_sub(popped));
        stack.resize(stack.len() + pushed, is_string.then_some(index as u16));
        let mut distances = match opcode {
            153..=167 | 198 | 199 => vec![i32::from(index as i16)],
            200 => vec![number(&mut &*operands, 4)? as i32],
            170 | 171 => switch_distances(opcode == 170, at, &mut rest)?,
            _ => Vec::new(),
        };
        // All but jumps, returns and throws continue with the next instruction.
        if !matches!(opcode, 167 | 169..=177 | 191 | 200) {
            distances.push((code.len() - rest.len() - at) as i32);
        }
        for distance in distances.into_iter().filter(|distance| *distance > 0) {
            let target = incoming.entry(at + distance as usize);
            merge(target.or_insert_with(|| stack.clone()), &stack);
        }
    }
    Some(calls)
}

/// The kind and message, if the static `method` is an assertion and its message is constant.
fn assertion(
    pool: &ConstantPool<'_>,
    method: usize,
    stack: &OperandStack,
) -> Option<(Kind, String)> {
    pool.follow(method, &[0, 0])
        .filter(|class| *class == ASSERT_CLASS)?;
    let mut name = String::new();
    for letter in text(pool.follow(method, &[1, 0])?).chars() {
        name.extend(letter.is_ascii_uppercase().then_some('_'));
        name.push(letter.to_ascii_lowercase());
    }
    let (kind, _) = super::function(&name)?;
    let descriptor = text(pool.follow(method, &[1, 1])?);
    let (_, after) = descriptor.split_once("Ljava/lang/String;")?;
    let constant = (*stack.iter().nth_back(slots(&mut after.bytes()))?)?;
    Some((kind, text(pool.follow(constant.into(), &[0])?)))
}

/// Consumes the table of a `tableswitch` or `lookupswitch` at the offset `at`.
fn switch_distances(is_dense: bool, at: usize, rest: &mut &[u8]) -> Option<Vec<i32>> {
    rest.split_off(..3 - at % 4)?;
    let mut word = || number(rest, 4).map(|word| word as i32);
    let mut distances = vec![word()?];
    let cases = if is_dense {
        word()?..=word()?
    } else {
        1..=word()?
    };
    for _ in cases {
        if !is_dense {
            word()?;
        }
        distances.push(word()?);
    }
    Some(distances)
}

/// Consumes the types of a descriptor up to `)` or the end, and returns how many slots they take.
fn slots(descriptor: &mut impl Iterator<Item = u8>) -> usize {
    let (mut slots, mut is_array) = (0, false);
    while let Some(letter) = descriptor.next().filter(|letter| *letter != b')') {
        slots += match letter {
            b'(' | b'[' | b'V' => 0,
            b'J' | b'D' if !is_array => 2,
            b'L' => usize::from(descriptor.any(|letter| letter == b';')),
            _ => 1,
        };
        is_array = letter == b'[';
    }
    slots
}

/// Like [`effect`], for field accesses and invocations.
fn member_effect(opcode: usize, descriptor: &[u8]) -> (usize, usize) {
    let descriptor = &mut descriptor.iter().copied();
    let receiver = usize::from(matches!(opcode, 180..=183 | 185));
    match opcode {
        178 | 180 => (receiver, slots(descriptor)),
        _ => (receiver + slots(descriptor), slots(descriptor)),
    }
}

fn operand_bytes(opcode: usize) -> usize {
    match opcode {
        16 | 18 | 21..=25 | 54..=58 | 169 | 188 => 1,
        17 | 19 | 20 | 132 | 153..=168 | 178..=184 | 187 | 189 | 192 | 193 | 198 | 199 => 2,
        197 => 3,
        185 | 186 | 200 | 201 => 4,
        _ => 0,
    }
}

/// How many slots an instruction pops and pushes.
fn effect(opcode: usize) -> Option<(usize, usize)> {
    // In arithmetic, odd opcodes work on longs and doubles.
    let width = 1 + opcode % 2;
    Some(match opcode {
        // nop, iinc, jumps, returns, athrow, checkcast
        0 | 132 | 167..=169 | 172..=177 | 191 | 192 | 200 | 201 => (0, 0),
        // constants, loads, dup, new
        9 | 10 | 14 | 15 | 20 | 22 | 24 | 30..=33 | 38..=41 | 92 => (0, 2),
        1..=45 | 89 | 187 => (0, 1),
        // array loads, swap, conversions from two slots, fcmp
        47 | 49 | 95 | 138 | 143 => (2, 2),
        46..=53 | 136 | 137 | 142 | 144 | 149 | 150 => (2, 1),
        // stores, pop, branches, monitors
        55 | 57 | 63..=66 | 71..=74 | 88 | 159..=166 => (2, 0),
        54..=78 | 87 | 153..=158 | 170 | 171 | 194 | 195 | 198 | 199 => (1, 0),
        // array stores
        80 | 82 => (4, 0),
        79..=86 => (3, 0),
        // dup_x, dup2_x
        90 | 91 => (opcode - 88, opcode - 87),
        93 | 94 => (opcode - 90, opcode - 88),
        // binary operators, negations, shifts
        96..=115 | 126..=131 => (2 * width, width),
        116..=119 => (width, width),
        120..=125 => (width + 1, width),
        // conversions from one slot, new arrays, arraylength, instanceof
        133 | 135 | 140 | 141 => (1, 2),
        134 | 139 | 145..=147 | 188..=190 | 193 => (1, 1),
        // lcmp, dcmp
        148 | 151 | 152 => (4, 1),
        _ => return None,
    })
}
