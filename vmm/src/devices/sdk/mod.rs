//! The SDK port: the hypercall interface for guest programs.
//!
//! A call is one OUT instruction with RDI pointing to a call block; [`chaosrun_protocol::port`]
//! defines the block. The port write only records the call. The machine serves it before the next
//! instruction.

pub(crate) mod paging;
mod realtime;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use chaosrun_protocol::port::{
    ALIGNMENT, AT_TSC, HEADER_SIZE, Header, MAX_STREAMS, OFFSET_SIZE, Op, PORT, PORT_COUNT,
    REPLY_OFFSET, STATUS_DONE, STATUS_OFFSET, STATUS_REFUSED, VERSION,
};
use chaosrun_x86::{CpuMemory, CpuState};
use serde::{Deserialize, Serialize};

use super::DeviceEffect;
use crate::invariant::invariant;
use crate::tape::{StreamState, Tape, sdk_stream};
use crate::time::VirtTime;
use crate::validate::{Validity, require, require_counters};
use paging::{AddressSpaceView, NotMapped};

pub use realtime::RealtimeClock;

/// The index of RDI.
const RDI: usize = 7;

/// The state of the port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SdkState {
    /// The node's name, which prefixes its stream names.
    node: String,
    /// The pending call: the calling vCPU and the value that it wrote.
    waiting: Option<(u32, u32)>,
    /// The position of each stream that guest programs have drawn from.
    streams: BTreeMap<String, u64>,
}

/// The machine state that SDK calls read.
#[derive(Debug, Clone, Copy)]
pub struct SdkContext<'a> {
    /// The source of random numbers.
    pub tape: &'a Tape,
    /// The guest's real-time clock.
    pub wall: &'a RealtimeClock,
    /// When the guest last read the TSC, if the engine intercepts that.
    pub tsc_read: Option<VirtTime>,
    /// The node's identity blob, if it has one.
    pub identity: Option<&'a [u8]>,
    /// The current virtual time.
    pub now: VirtTime,
}

/// The result of a successful call.
struct SdkReply {
    reply: u64,
    /// Bytes that overwrite the start of the call's payload.
    payload: Vec<u8>,
}

impl SdkReply {
    fn number(reply: u64) -> Self {
        Self {
            reply,
            payload: Vec::new(),
        }
    }
}

impl SdkState {
    /// Creates the port for the node named `node`.
    pub fn new(node: &str) -> Self {
        Self {
            node: node.to_owned(),
            waiting: None,
            streams: BTreeMap::new(),
        }
    }

    /// The node's name.
    pub fn node(&self) -> &str {
        &self.node
    }

    /// Takes over the pending call of `other`.
    pub fn with_pending_call_from(mut self, other: &Self) -> Self {
        self.waiting = other.waiting;
        self
    }

    /// Whether a port belongs to the SDK.
    pub const fn owns(port: u16) -> bool {
        port >= PORT && port < PORT + PORT_COUNT
    }

    /// Handles a port write by `vcpu`. Only a 32-bit write to the first port is a call.
    pub fn write(&mut self, vcpu: u32, port: u16, size: u8, value: u32) {
        if port == PORT && size == 4 {
            // A `REP OUTS` counts as one call.
            self.waiting.get_or_insert((vcpu, value));
        }
    }

    /// The vCPU with a pending call.
    pub fn caller(&self) -> Option<u32> {
        self.waiting.map(|(vcpu, _)| vcpu)
    }

    /// Whether the pending call depends on the node's identity, which ends the shared part of the
    /// boot.
    pub fn needs_identity(&self, caller: &CpuState, memory: &CpuMemory) -> bool {
        let header = AddressSpaceView::of(caller).and_then(|view| {
            let mut header = [0; HEADER_SIZE];
            let read = view.read(memory, caller.gpr[RDI], &mut header);
            read.ok().map(|()| Header::from_bytes(&header))
        });
        let op = header.and_then(|header| header.check().ok());
        self.waiting.is_some() && op.is_some_and(|(op, _)| op.needs_identity())
    }

    /// Serves the pending call. `caller` is the state of the calling vCPU.
    pub fn serve(
        &mut self,
        caller: &CpuState,
        memory: &mut CpuMemory,
        context: &SdkContext<'_>,
        effects: &mut Vec<DeviceEffect>,
    ) {
        let Some((_, value)) = self.waiting.take() else {
            return;
        };
        let block = caller.gpr[RDI];
        let refused = match AddressSpaceView::of(caller) {
            _ if value != 0 => "EAX is not 0",
            None => "the vCPU is not in long mode",
            Some(_) if !block.is_multiple_of(ALIGNMENT as u64) => "the block is not aligned",
            Some(view) => match self.call(&view, block, memory, context, effects) {
                Ok(Ok(())) | Err(NotMapped) => return,
                Ok(Err(why)) => why,
            },
        };
        effects.push(DeviceEffect::BadSdkCall(refused));
    }

    /// Reads the call block, executes the call and writes the reply. If a page of the block is
    /// unmapped, nothing happens, and the program retries.
    fn call(
        &mut self,
        view: &AddressSpaceView,
        block: u64,
        memory: &mut CpuMemory,
        context: &SdkContext<'_>,
        effects: &mut Vec<DeviceEffect>,
    ) -> Result<Result<(), &'static str>, NotMapped> {
        let mut header = [0; HEADER_SIZE];
        view.read(memory, block, &mut header)?;
        let header = Header::from_bytes(&header);
        // Check that the status and the reply are writable before causing any effect.
        let status = |offset: usize| block.wrapping_add(offset as u64);
        view.translate(memory, status(STATUS_OFFSET), true)?;
        view.translate(memory, status(REPLY_OFFSET), true)?;
        let checked = match header.check() {
            Ok((op, len)) => {
                let mut payload = vec![0; len];
                let start = block.checked_add(HEADER_SIZE as u64).ok_or(NotMapped)?;
                view.read(memory, start, &mut payload)?;
                let answer = self.dispatch(op, payload, context, effects);
                if let Ok(SdkReply { payload, .. }) = &answer {
                    view.write_all(memory, start, payload)?;
                }
                answer
            }
            Err(why) => Err(why),
        };
        let (code, reply) = match &checked {
            Ok(answer) => (STATUS_DONE, answer.reply),
            Err(_) => (STATUS_REFUSED, 0),
        };
        view.write(memory, status(REPLY_OFFSET), &reply.to_le_bytes())?;
        view.write(memory, status(STATUS_OFFSET), &code.to_le_bytes())?;
        Ok(checked.map(drop))
    }

    /// Executes one operation.
    fn dispatch(
        &mut self,
        op: Op,
        payload: Vec<u8>,
        context: &SdkContext<'_>,
        effects: &mut Vec<DeviceEffect>,
    ) -> Result<SdkReply, &'static str> {
        let number = |reply| Ok(SdkReply::number(reply));
        match op {
            Op::Hello => number(VERSION.into()),
            Op::Send => {
                effects.push(DeviceEffect::Sdk(payload));
                number(0)
            }
            Op::Random => {
                let name = str::from_utf8(&payload).map_err(|_| "name of a stream is not UTF-8")?;
                number(self.random(name, context.tape))
            }
            // Dates before 1970 are negative numbers.
            Op::Date if payload.is_empty() => number(context.wall.at(context.now) as u64),
            Op::Date if payload == AT_TSC => {
                number(context.wall.at(context.tsc_read.unwrap_or(context.now)) as u64)
            }
            Op::Date => Err("unknown moment of a date"),
            Op::DateMoved => number(context.wall.offset_ns() as u64),
            Op::Node => identity_chunk(context.identity.unwrap_or_default(), &payload),
        }
    }

    /// The positions of the random streams that guest programs have used.
    pub fn stream_positions(&self) -> Vec<StreamState> {
        let streams = self.streams.iter();
        let state = |(name, next): (&String, &u64)| StreamState {
            name: name.clone(),
            next: *next,
        };
        streams.map(state).collect()
    }

    /// Draws from the stream `name`. Beyond `MAX_STREAMS` names, all new ones share a single
    /// stream.
    fn random(&mut self, name: &str, tape: &Tape) -> u64 {
        let full = format!("{}/sdk/{name}", self.node);
        let known = self.streams.contains_key(&full) || self.streams.len() < MAX_STREAMS;
        let name = if known { full } else { sdk_stream(&self.node) };
        let next = self.streams.entry(name.clone()).or_insert(0);
        let state = StreamState { name, next: *next };
        *next += 1;
        // The extra entry is the shared overflow stream.
        invariant!(
            self.streams.len() <= MAX_STREAMS + 1,
            "the guest created more streams than the limit allows"
        );
        tape.resume(&state).any()
    }

    pub(crate) fn validate(&self, vcpus: u32) -> Validity {
        require(
            self.caller().is_none_or(|vcpu| vcpu < vcpus),
            "an SDK call comes from an unknown vCPU",
        )?;
        let shared = usize::from(self.streams.contains_key(&sdk_stream(&self.node)));
        require(
            self.streams.len() <= MAX_STREAMS + shared,
            "there are too many SDK streams",
        )?;
        self.streams
            .values()
            .try_for_each(|next| require_counters(&[*next]))
    }
}

/// Returns the chunk of the identity blob that starts at the offset given in `payload`, at most as
/// long as `payload`.
fn identity_chunk(all: &[u8], payload: &[u8]) -> Result<SdkReply, &'static str> {
    let offset: [u8; OFFSET_SIZE] = *payload.first_chunk().ok_or("there is no offset")?;
    let offset = usize::try_from(u64::from_le_bytes(offset)).unwrap_or(usize::MAX);
    let rest = all.get(offset..).unwrap_or_default();
    Ok(SdkReply {
        reply: all.len() as u64,
        payload: rest[..rest.len().min(payload.len())].to_vec(),
    })
}
