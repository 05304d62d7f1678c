//! A machine's writer for its determinism log.

use std::io::Write;

use crate::dlog::{DlogError, DlogEvent, DlogWriter};
use crate::time::VirtTime;

/// A determinism log that defers errors: the first one stops logging and is returned by `finish`,
/// so that a full host disk cannot affect the guest.
pub(super) struct MachineLog {
    writer: Option<DlogWriter<Box<dyn Write + Send>>>,
    error: Option<DlogError>,
}

impl MachineLog {
    pub fn new(out: Box<dyn Write + Send>, title: &str) -> Result<Self, DlogError> {
        Ok(Self {
            writer: Some(DlogWriter::new(out, title)?),
            error: None,
        })
    }

    pub fn write(&mut self, time: VirtTime, retired: u64, event: &DlogEvent) {
        if let Some(writer) = &mut self.writer
            && let Err(error) = writer.write(time, retired, event)
        {
            self.error = Some(error);
            self.writer = None;
        }
    }

    pub fn finish(self) -> Result<(), DlogError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        self.writer
            .map_or(Ok(()), |writer| writer.finish().map(drop))
    }
}
