//! Where a guest's kernel keeps what the tracer reads. The offsets come from the BTF in its memory.

use serde::{Deserialize, Serialize};

use super::ThreadView;
use super::btf::{HEADER_BYTES, HEADER_START, KernelTypes, section_bytes};

/// The BTF follows the kernel's code and constants, within this distance of its entry point.
const SEARCHED_BYTES: u64 = 96 << 20;
/// The limit on the sections that are parsed. A module's can be in a page that the kernel has freed.
const CANDIDATES_MAX: usize = 8;
/// The limit on the size of a kernel stack, and on the distance between two per-CPU variables.
const STACK_BYTES_MAX: u64 = 1 << 16;
const NEIGHBORHOOD_BYTES: u64 = 1 << 16;

macro_rules! layout {
    ($($field:ident: $structure:literal $($member:literal)|+,)*) => {
        /// Offsets of members. Some have another name since Linux 6.8.
        #[derive(Debug, Clone, Serialize, Deserialize)]
        pub(super) struct KernelLayout {
            /// The per-CPU offset of the pointer to the running task.
            pub current_task: u64,
            $(pub $field: u64,)*
        }

        impl KernelLayout {
            fn of(types: &KernelTypes<'_>) -> Option<Self> {
                Some(Self {
                    current_task: 0,
                    $($field: [$($member),+].iter().find_map(|it| types.offset($structure, it))?,)*
                })
            }
        }
    };
}

layout! {
    task_stack: "task_struct" "stack",
    task_files: "task_struct" "files",
    task_fs: "task_struct" "fs",
    files_table: "files_struct" "fdt",
    table_length: "fdtable" "max_fds",
    table_files: "fdtable" "fd",
    fs_root: "fs_struct" "root",
    fs_directory: "fs_struct" "pwd",
    path_mount: "path" "mnt",
    path_dentry: "path" "dentry",
    file_path: "file" "f_path",
    file_flags: "file" "f_flags",
    file_position: "file" "f_pos",
    dentry_parent: "dentry" "d_parent",
    dentry_name: "dentry" "d_name",
    dentry_hash: "dentry" "d_hash",
    dentry_inode: "dentry" "d_inode",
    dentry_superblock: "dentry" "d_sb",
    dentry_children: "dentry" "d_children" | "d_subdirs",
    dentry_sibling: "dentry" "d_sib" | "d_child",
    hash_previous: "hlist_bl_node" "pprev",
    name_length: "qstr" "len",
    name_bytes: "qstr" "name",
    inode_mode: "inode" "i_mode",
    inode_number: "inode" "i_ino",
    inode_size: "inode" "i_size",
    inode_blocks: "inode" "i_blocks",
    inode_link: "inode" "i_link",
    superblock_type: "super_block" "s_type",
    superblock_magic: "super_block" "s_magic",
    type_flags: "file_system_type" "fs_flags",
    mount_public: "mount" "mnt",
    mount_parent: "mount" "mnt_parent",
    mount_point: "mount" "mnt_mountpoint",
    mount_children: "mount" "mnt_mounts",
    mount_sibling: "mount" "mnt_child",
    public_root: "vfsmount" "mnt_root",
}

impl KernelLayout {
    /// Returns `None` for a kernel without BTF. `stack_variable` is the per-CPU offset of the top of the
    /// running thread's kernel stack.
    pub fn find(thread: ThreadView<'_>, stack_variable: u64) -> Option<Self> {
        let first = thread.0.lstar & !0xfff;
        let pages = (first..first.saturating_add(SEARCHED_BYTES)).step_by(4096);
        let starts = pages.flat_map(|page| {
            let words = thread.bytes::<4096>(page).map(|bytes| {
                let all = (page..).step_by(4).zip(bytes.as_chunks().0);
                Vec::from_iter(
                    all.filter(|(_, word)| **word == HEADER_START)
                        .map(|it| it.0),
                )
            });
            words.unwrap_or_default()
        });
        let mut sections = starts
            .filter_map(|start| {
                Some((start, section_bytes(&thread.bytes::<HEADER_BYTES>(start)?)?))
            })
            .take(CANDIDATES_MAX);
        let mut layout = sections.find_map(|(start, length)| {
            Self::of(&KernelTypes::parse(&thread.vector(start, length)?)?)
        })?;
        layout.current_task = layout.find_current_task(thread, stack_variable)?;
        Some(layout)
    }

    /// BTF has not always described per-CPU variables. But this one is near the stack's, and points to the
    /// task that owns the stack.
    fn find_current_task(&self, thread: ThreadView<'_>, stack_variable: u64) -> Option<u64> {
        let variable = |offset: u64| thread.word(thread.0.kernel_gs_base.wrapping_add(offset));
        let top = variable(stack_variable)?;
        let owns_stack = |offset: &u64| {
            let stack =
                variable(*offset).and_then(|task| thread.word(task.wrapping_add(self.task_stack)));
            stack.is_some_and(|stack| (1..=STACK_BYTES_MAX).contains(&top.wrapping_sub(stack)))
        };
        (8..NEIGHBORHOOD_BYTES)
            .step_by(8)
            .flat_map(|it| {
                [
                    stack_variable.wrapping_sub(it),
                    stack_variable.wrapping_add(it),
                ]
            })
            .find(owns_stack)
    }
}
