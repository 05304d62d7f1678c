//! The gdb stub's extensions that let gdb load a program and its libraries on its own: the
//! executable's path, the auxiliary vector, and read-only access to the guest's files.

use std::rc::Rc;

use chaosrun_vmm::CpuState;
use gdbstub::common::Pid;
use gdbstub::target::TargetResult;
use gdbstub::target::ext::auxv::Auxv;
use gdbstub::target::ext::exec_file::ExecFile;
use gdbstub::target::ext::host_io::{
    FsKind, HostIo, HostIoClose, HostIoCloseOps, HostIoErrno, HostIoError, HostIoFstat,
    HostIoFstatOps, HostIoOpen, HostIoOpenFlags, HostIoOpenMode, HostIoOpenOps, HostIoPread,
    HostIoPreadOps, HostIoResult, HostIoSetfs, HostIoSetfsOps, HostIoStat,
};

use super::GdbTarget;
use crate::debug::session::threads::ProcessTable;

/// The maximum number of open files.
const OPEN_MAX: usize = 256;

/// The guest program that the stub describes to gdb.
pub(super) struct DebuggedProgram {
    path: Vec<u8>,
    /// Its auxiliary vector, in Linux's binary form.
    auxv: Vec<u8>,
    /// The registers of one of its threads, whose page tables map its memory.
    pub cpu: Option<CpuState>,
}

impl DebuggedProgram {
    /// Selects the process on `vcpu` if possible.
    pub fn of(table: &ProcessTable, vcpu: usize) -> Option<Self> {
        let process = table.current_process(Some(vcpu))?;
        // The vector ends with `AT_NULL`, a pair of zeros.
        let words = process.places.as_flattened().iter().chain(&[0, 0]);
        Some(Self {
            path: process.program.clone().into_bytes(),
            auxv: words.flat_map(|word| word.to_le_bytes()).collect(),
            cpu: {
                let mut threads = table
                    .threads
                    .iter()
                    .filter(|thread| thread.process == process.process);
                threads.find_map(|thread| thread.cpu.clone())
            },
        })
    }
}

/// Copies as much as fits from `offset` on, and returns the number of bytes.
fn copy_from(of: &[u8], offset: u64, into: &mut [u8]) -> usize {
    let rest = usize::try_from(offset)
        .ok()
        .and_then(|offset| of.get(offset..));
    let rest = rest.unwrap_or_default();
    let length = rest.len().min(into.len());
    into[..length].copy_from_slice(&rest[..length]);
    length
}

impl ExecFile for GdbTarget<'_, '_> {
    fn get_exec_file(
        &self,
        _: Option<Pid>,
        offset: u64,
        length: usize,
        into: &mut [u8],
    ) -> TargetResult<usize, Self> {
        let path = self.program.as_ref().map(|program| &*program.path);
        let length = length.min(into.len());
        Ok(copy_from(
            path.unwrap_or_default(),
            offset,
            &mut into[..length],
        ))
    }
}

impl Auxv for GdbTarget<'_, '_> {
    fn get_auxv(&self, offset: u64, length: usize, into: &mut [u8]) -> TargetResult<usize, Self> {
        let vector = self.program.as_ref().map(|program| &*program.auxv);
        let length = length.min(into.len());
        Ok(copy_from(
            vector.unwrap_or_default(),
            offset,
            &mut into[..length],
        ))
    }
}

impl HostIo for GdbTarget<'_, '_> {
    fn support_open(&mut self) -> Option<HostIoOpenOps<'_, Self>> {
        Some(self)
    }

    fn support_close(&mut self) -> Option<HostIoCloseOps<'_, Self>> {
        Some(self)
    }

    fn support_pread(&mut self) -> Option<HostIoPreadOps<'_, Self>> {
        Some(self)
    }

    fn support_fstat(&mut self) -> Option<HostIoFstatOps<'_, Self>> {
        Some(self)
    }

    fn support_setfs(&mut self) -> Option<HostIoSetfsOps<'_, Self>> {
        Some(self)
    }
}

impl GdbTarget<'_, '_> {
    /// The address of `_r_debug.r_brk` if the current program is static. gdb takes the section that this
    /// points into for the dynamic linker, and never stops there when it steps backwards.
    pub(super) fn find_static_loader_hook(&mut self) -> Option<u64> {
        const R_BRK: u64 = 16;
        let table = self.session.process_table(self.node).ok()?;
        let process = table
            .current_process(self.vcpus.first().copied())
            .filter(|it| it.places.contains(&[libc::AT_BASE, 0]))?;
        self.session
            .modules(self.node, process.process, &table)
            .iter()
            .find_map(|module| {
                let (_, address) = module.binary.find_symbols("_r_debug").pop()?;
                address.wrapping_add(module.bias).checked_add(R_BRK)
            })
    }

    fn opened(&self, number: u32) -> HostIoResult<Rc<Vec<u8>>, Self> {
        let file = self.open.get(number as usize).cloned().flatten();
        file.ok_or(HostIoError::Errno(HostIoErrno::EBADF))
    }
}

impl HostIoOpen for GdbTarget<'_, '_> {
    fn open(
        &mut self,
        path: &[u8],
        flags: HostIoOpenFlags,
        _: HostIoOpenMode,
    ) -> HostIoResult<u32, Self> {
        if flags.intersects(HostIoOpenFlags::O_WRONLY | HostIoOpenFlags::O_RDWR) {
            return Err(HostIoError::Errno(HostIoErrno::EROFS));
        }
        let path = String::from_utf8_lossy(path);
        let file = self.session.file(self.node, &path);
        let file = file.ok_or(HostIoError::Errno(HostIoErrno::ENOENT))?;
        let free = self.open.iter().position(Option::is_none);
        let number = free.unwrap_or(self.open.len());
        if number >= OPEN_MAX {
            return Err(HostIoError::Errno(HostIoErrno::EMFILE));
        }
        self.open.resize(self.open.len().max(number + 1), None);
        self.open[number] = Some(file);
        Ok(number as u32)
    }
}

impl HostIoClose for GdbTarget<'_, '_> {
    fn close(&mut self, number: u32) -> HostIoResult<(), Self> {
        self.opened(number)?;
        self.open[number as usize] = None;
        Ok(())
    }
}

impl HostIoPread for GdbTarget<'_, '_> {
    fn pread(
        &mut self,
        number: u32,
        count: usize,
        offset: u64,
        into: &mut [u8],
    ) -> HostIoResult<usize, Self> {
        let count = count.min(into.len());
        Ok(copy_from(&self.opened(number)?, offset, &mut into[..count]))
    }
}

impl HostIoFstat for GdbTarget<'_, '_> {
    fn fstat(&mut self, number: u32) -> HostIoResult<HostIoStat, Self> {
        let length = self.opened(number)?.len() as u64;
        Ok(HostIoStat {
            st_dev: 0,
            st_ino: 0,
            st_mode: HostIoOpenMode::S_IFREG | HostIoOpenMode::S_IRUSR,
            st_nlink: 1,
            st_uid: 0,
            st_gid: 0,
            st_rdev: 0,
            st_size: length,
            st_blksize: 4096,
            st_blocks: length.div_ceil(512),
            st_atime: 0,
            st_mtime: 0,
            st_ctime: 0,
        })
    }
}

impl HostIoSetfs for GdbTarget<'_, '_> {
    fn setfs(&mut self, _: FsKind) -> HostIoResult<(), Self> {
        Ok(())
    }
}
