//! A machine's inputs and outputs, and its bounded output buffer.

use serde::{Deserialize, Serialize};

use crate::invariant::invariant;
use crate::time::VirtTime;
use crate::validate::{Validity, require, require_counters};

/// The maximum number of buffered outputs.
const OUTPUTS_MAX: usize = 1 << 16;
/// The maximum buffered bytes, without console output.
const BYTES_MAX: usize = 64 << 20;
/// The maximum buffered console bytes.
const CONSOLE_MAX: usize = 16 << 20;
/// The maximum bytes coalesced into one console output.
const LINE_MAX: usize = 4096;

/// A timestamped output of a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineOutput {
    /// The machine time; for console output, that of the first byte.
    pub time: VirtTime,
    /// The content.
    pub kind: MachineOutputKind,
}

/// The content of a machine's output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MachineOutputKind {
    /// An Ethernet frame without its check sequence.
    Frame {
        /// The index of the network interface.
        nic: usize,
        /// The frame.
        bytes: Vec<u8>,
    },
    /// An event for the host rather than for another machine.
    Event(MachineEvent),
}

/// An event that a machine reports to the host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MachineEvent {
    /// The payload of an SDK message.
    Sdk(Vec<u8>),
    /// Bytes that the guest wrote to its control console.
    Control(Vec<u8>),
    /// Serial port output, split at line ends and at other outputs.
    Console(Vec<u8>),
    /// An SDK call was rejected; the text is the reason.
    BadSdkCall(String),
    /// A hard lockup: a vCPU has run with interrupts disabled for at least
    /// [`super::LOCKUP_CHECK_INTERVAL_NS`] of machine time.
    IgnoresInterrupts {
        /// The index of the vCPU.
        vcpu: u32,
        /// Its instruction pointer.
        rip: u64,
    },
    /// A vCPU that was reported as locked up has enabled interrupts.
    TakesInterrupts {
        /// The index of the vCPU.
        vcpu: u32,
    },
}

/// An input to a machine, delivered at its current time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MachineInput {
    /// An Ethernet frame without its check sequence. It is dropped and counted if the guest has no
    /// buffer for it.
    Frame {
        /// The index of the network interface.
        nic: usize,
        /// The frame.
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// Bytes for the control console, queued until the guest reads them.
    Control(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A pulse on an interrupt line: an ISA interrupt below 16, otherwise a global system
    /// interrupt. Ignored while a device asserts the line.
    Irq {
        /// The line.
        line: u32,
    },
    /// A non-maskable interrupt.
    Nmi {
        /// The index of the vCPU.
        vcpu: u32,
    },
    /// A spurious local APIC timer interrupt.
    TimerNow {
        /// The index of the vCPU.
        vcpu: u32,
    },
}

impl MachineInput {
    /// Whether this is an injected interrupt rather than data.
    pub fn is_interrupt(&self) -> bool {
        match self {
            Self::Irq { .. } | Self::Nmi { .. } | Self::TimerNow { .. } => true,
            Self::Frame { .. } | Self::Control(_) => false,
        }
    }
}

/// The outputs that have not been taken yet. Overflow is dropped and counted, invisibly to the
/// guest.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct OutputBuffer {
    waiting: Vec<MachineOutput>,
    bytes: usize,
    console_bytes: usize,
    dropped: u64,
    console_lost: u64,
    /// Whether coalescing of console output is disabled.
    apart: bool,
}

impl OutputBuffer {
    /// Stops coalescing console output, so that each write keeps its own timestamp.
    pub fn disable_coalescing(&mut self) {
        self.apart = true;
    }

    /// Adds an output.
    pub fn push(&mut self, time: VirtTime, kind: MachineOutputKind) {
        let len = kind.bytes().len();
        if self.waiting.len() >= OUTPUTS_MAX || self.bytes + len > BYTES_MAX {
            self.dropped += 1;
            return;
        }
        self.bytes += len;
        self.add(MachineOutput { time, kind });
    }

    /// Appends an output, which must not be older than the last one.
    fn add(&mut self, output: MachineOutput) {
        invariant!(
            self.waiting
                .last()
                .is_none_or(|last| last.time <= output.time),
            "an output came before the last one"
        );
        self.waiting.push(output);
        // The extra entry is the console output that absorbs all further console bytes.
        invariant!(
            self.waiting.len() <= OUTPUTS_MAX + 1,
            "the output buffer exceeds its limit"
        );
    }

    /// Adds console output, extending the previous output if that is an unfinished console line.
    pub fn print(&mut self, time: VirtTime, bytes: &[u8]) {
        let room = CONSOLE_MAX.saturating_sub(self.console_bytes);
        let (kept, lost) = bytes.split_at(bytes.len().min(room));
        self.console_lost += lost.len() as u64;
        if kept.is_empty() {
            return;
        }
        self.console_bytes += kept.len();
        // Once the buffer is full, stop splitting at line ends.
        let full = self.waiting.len() >= OUTPUTS_MAX;
        match self.waiting.last_mut().map(|output| &mut output.kind) {
            Some(MachineOutputKind::Event(MachineEvent::Console(line)))
                if full || !self.apart && continues_line(line, kept) =>
            {
                line.extend_from_slice(kept);
            }
            _ => {
                let kind = MachineOutputKind::Event(MachineEvent::Console(kept.to_vec()));
                self.add(MachineOutput { time, kind });
            }
        }
    }

    /// Takes all outputs, in time order.
    pub fn take(&mut self) -> Vec<MachineOutput> {
        (self.bytes, self.console_bytes) = (0, 0);
        std::mem::take(&mut self.waiting)
    }

    /// Takes the console output only.
    pub fn take_console(&mut self) -> Vec<u8> {
        self.console_bytes = 0;
        let mut console = Vec::new();
        self.waiting.retain(|output| match &output.kind {
            MachineOutputKind::Event(MachineEvent::Console(bytes)) => {
                console.extend_from_slice(bytes);
                false
            }
            _ => true,
        });
        console
    }

    /// The number of dropped outputs, without console output.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Bytes of console output that were dropped.
    pub fn console_lost(&self) -> u64 {
        self.console_lost
    }

    pub fn validate(&self, now: VirtTime) -> Validity {
        let times = self.waiting.iter().map(|output| output.time);
        require(times.chain([now]).is_sorted(), "outputs are out of order")?;
        let has_room = matches!(
            self.waiting.get(OUTPUTS_MAX..),
            None | Some(
                [] | [MachineOutput {
                    kind: MachineOutputKind::Event(MachineEvent::Console(_)),
                    ..
                }]
            )
        );
        require(
            has_room && self.bytes <= BYTES_MAX,
            "the output buffer exceeds its limit",
        )?;
        require_counters(&[self.dropped, self.console_lost])
    }

    pub fn has_frames(&self) -> bool {
        self.waiting
            .iter()
            .any(|output| matches!(output.kind, MachineOutputKind::Frame { .. }))
    }
}

/// Whether `bytes` should be appended to the console output `line`.
fn continues_line(line: &[u8], bytes: &[u8]) -> bool {
    line.len() + bytes.len() <= LINE_MAX && line.last() != Some(&b'\n')
}

impl MachineOutputKind {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Frame { bytes, .. } => bytes,
            Self::Event(event) => event.bytes(),
        }
    }
}

impl MachineEvent {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Sdk(bytes) | Self::Control(bytes) | Self::Console(bytes) => bytes,
            Self::BadSdkCall(_) | Self::IgnoresInterrupts { .. } | Self::TakesInterrupts { .. } => {
                &[]
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "came before the last one")]
    fn outputs_never_come_out_of_order() {
        let mut outputs = OutputBuffer::default();
        let kind = || MachineOutputKind::Event(MachineEvent::Sdk(Vec::new()));
        outputs.push(VirtTime(2), kind());
        outputs.push(VirtTime(2), kind());
        outputs.push(VirtTime(1), kind());
    }

    #[test]
    fn a_flood_of_outputs_between_console_output_stays_bounded() {
        let mut outputs = OutputBuffer::default();
        for time in 0..OUTPUTS_MAX as u64 {
            let kind = MachineOutputKind::Event(MachineEvent::Sdk(Vec::new()));
            outputs.push(VirtTime(time), kind);
        }
        for time in (0..OUTPUTS_MAX as u64).map(|more| OUTPUTS_MAX as u64 + more) {
            let kind = MachineOutputKind::Event(MachineEvent::Sdk(Vec::new()));
            outputs.print(VirtTime(time), b"x\n");
            outputs.push(VirtTime(time), kind);
        }
        assert_eq!(outputs.dropped(), OUTPUTS_MAX as u64);
        assert_eq!(outputs.take().len(), OUTPUTS_MAX + 1);
    }
}
