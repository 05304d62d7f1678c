//! Test support: the host's CPU vendor, and the known differences between vendors.
//!
//! The emulated CPU behaves like Intel's, which is the vendor that its CPUID reports. Where AMD is
//! known to differ, differential tests do not ignore the result but expect exactly AMD's behavior.
//! Each such difference is a [`Quirk`], and a test reports how often it encountered each one.

use std::collections::BTreeMap;
use std::io::Write as _;

/// A CPU vendor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Vendor {
    /// Intel, or an unknown vendor, which is expected to behave like Intel.
    Intel,
    /// AMD, or Hygon, whose CPUs are AMD designs.
    Amd,
}

/// The vendor of the host CPU.
pub fn host() -> Vendor {
    match vendor_string().as_str() {
        "AuthenticAMD" | "HygonGenuine" => Vendor::Amd,
        _ => Vendor::Intel,
    }
}

fn vendor_string() -> String {
    let leaf = core::arch::x86_64::__cpuid(0);
    let bytes = [leaf.ebx, leaf.edx, leaf.ecx]
        .map(u32::to_le_bytes)
        .concat();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Prints the host CPU that a test compares with. Writes directly to stderr, because the test
/// harness hides the output of passing tests.
pub fn announce() {
    let signature = core::arch::x86_64::__cpuid(1).eax;
    let test = std::thread::current();
    let _ = writeln!(
        std::io::stderr(),
        "{}: comparing with {} (signature {signature:#x}), expecting {:?} behavior",
        test.name().unwrap_or_default(),
        vendor_string(),
        host(),
    );
}

/// A case in which AMD CPUs behave differently from Intel CPUs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quirk {
    /// PUSH of a segment register with an operand size of 32 bits.
    PushedSelector,
    /// POP of a segment register.
    PoppedSelector,
    /// BOUND with an index below the lower bound and an upper bound that cannot be read.
    Bounds,
    /// A trap between two iterations of a repeated instruction.
    TrapInRepetition,
    /// The flags between two iterations of a repeated comparison.
    FlagsInRepetition,
    /// A repeated instruction with 32-bit addresses that ends before its first iteration.
    NarrowRepetition,
    /// FSIN and FSINCOS of the least normal number, rounded towards zero.
    SineOfLeastNormal,
    /// A store of the x87 unit that has an unmasked exception and an operand that cannot be written.
    SuppressedStore,
    /// CALL to a non-canonical address.
    NonCanonicalCall,
    /// IRET with a bad code segment and a stack whose end cannot be read.
    IretCheckOrder,
    /// DPPS and DPPD of several NaNs.
    DotProduct,
    /// A gather whose memory cannot be read.
    GatheredMask,
    /// VCVTPS2PH to memory that cannot be written.
    HalvesNotStored,
    /// A SHA instruction with a misaligned memory operand.
    MisalignedSha,
    /// FSCALE of a denormal by zero with an unmasked underflow.
    ScaledByZero,
    /// FCOMI and its variants with an unmasked invalid operation.
    ComparedToFlags,
    /// MOVSXD with an operand size of 16 bits.
    SignExtendedWord,
    /// UD0 and UD1 whose operand cannot be fetched.
    UndefinedOperand,
    /// Far pointers with an offset of 64 bits.
    FarPointer,
    /// The NOP encodings that are reserved for hints.
    ReservedHints,
}

impl Quirk {
    /// Describes what Intel CPUs do, and what tests expect of AMD CPUs instead.
    pub fn reason(self) -> &'static str {
        match self {
            Self::GatheredMask => {
                "Intel widens the mask's sign bits to whole elements before reading; AMD \
                 only clears the mask of completed elements"
            }
            Self::HalvesNotStored => {
                "Intel records the conversion's exceptions before the store; AMD after it"
            }
            Self::MisalignedSha => {
                "Intel raises #GP for a misaligned SHA operand (SDM vol. 2, type 4 \
                 exceptions); AMD reads it"
            }
            Self::PushedSelector => {
                "Intel writes 16 bits of the slot (SDM vol. 2, PUSH); AMD writes all 32, \
                 zero-extended"
            }
            Self::PoppedSelector => {
                "Intel reads 16 bits of the slot; AMD reads all of it, so its end may fault"
            }
            Self::Bounds => {
                "Intel raises #BR without reading the upper bound; AMD reads both bounds first"
            }
            Self::TrapInRepetition => {
                "Intel sets RF in the saved flags (SDM vol. 3, 18.3.1.1); AMD leaves it unchanged"
            }
            Self::FlagsInRepetition => {
                "Intel shows the flags from before the instruction (SDM vol. 2, REP); AMD \
                 those of the last comparison"
            }
            Self::NarrowRepetition => {
                "Intel clears the upper half of RCX and, for most instructions, of RSI and \
                 RDI; AMD leaves the registers unchanged"
            }
            Self::SineOfLeastNormal => {
                "Intel returns the argument; AMD returns the next smaller number, which underflows"
            }
            Self::SuppressedStore => {
                "Intel detects the exception first and stores nothing; AMD checks the operand first"
            }
            Self::NonCanonicalCall => {
                "Intel writes the return address before raising #GP; AMD does not"
            }
            Self::IretCheckOrder => {
                "Intel checks the code segment before reading the rest of the frame (SDM \
                 vol. 2, IRET); AMD reads the frame first"
            }
            Self::DotProduct => {
                "the sum of two NaNs is the first; Intel adds whole vectors, AMD adds lanes \
                 in ascending order"
            }
            Self::ScaledByZero => {
                "Intel leaves the operand unchanged; AMD returns it with the wrapped \
                 exponent of an underflow"
            }
            Self::ComparedToFlags => {
                "Intel preserves ZF, PF and CF; AMD sets them as for unordered operands"
            }
            Self::SignExtendedWord => {
                "Intel reads 16 bits (SDM vol. 2, MOVSXD); AMD reads 32 and uses 16"
            }
            Self::UndefinedOperand => {
                "Intel decodes the operand (SDM vol. 2, UD); AMD raises #UD without it"
            }
            Self::FarPointer => "AMD ignores REX.W on far pointers",
            Self::ReservedHints => {
                "AMD lacks some of these encodings and decodes others differently"
            }
        }
    }
}

/// How often a test encountered each quirk of the host's vendor.
#[derive(Debug, Default)]
pub struct QuirkCounts(BTreeMap<Quirk, u64>);

impl QuirkCounts {
    /// Counts one case in which the host is expected to differ from Intel.
    pub fn record(&mut self, quirk: Quirk) {
        *self.0.entry(quirk).or_default() += 1;
    }

    /// Formats one line per quirk.
    pub fn text(&self) -> String {
        let line = |(quirk, count): (&Quirk, &u64)| {
            format!("    {quirk:?}, {count} times: {}\n", quirk.reason())
        };
        self.0.iter().map(line).collect()
    }
}
