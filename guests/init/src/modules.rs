//! Loading of the kernel modules in the initrd.

use std::fs::{self, File};

use chaosrun_protocol::node::MODULES;

use crate::{report, sys};

/// Loads the modules that the initrd lists, in order, with their parameters from the kernel command
/// line. A module that is already loaded or built in is not an error.
pub fn load_all() {
    // The list is absent if the kernel has everything built in.
    let list = fs::read_to_string(MODULES).unwrap_or_default();
    let line = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    for path in list.lines() {
        let parameters = parameters(path, &line);
        let result = File::open(path).and_then(|file| sys::load_module(&file, &parameters));
        match result {
            Err(error) if error.raw_os_error() == Some(libc::EEXIST) => {}
            result => {
                report::attempt(format_args!("load the module {path}"), result);
            }
        }
    }
}

/// A module's parameters from the `module.name=value` words of the command line, which the kernel
/// itself applies only to built-in modules. As in the kernel, `-` and `_` in the name are
/// equivalent.
fn parameters(path: &str, line: &str) -> String {
    let file = path.rsplit('/').next().unwrap_or_default();
    let module = file.split('.').next().unwrap_or_default().replace('-', "_");
    let words = line.split_whitespace().filter_map(|word| {
        let (of, parameter) = word.split_once('.')?;
        (of.replace('-', "_") == module).then_some(parameter)
    });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_gets_its_words_of_the_command_line_and_no_others() {
        let line =
            "console=ttyS0 virtio_net.napi_tx=0 virtio-blk.queue_depth=8 net.a=1 virtio_net.b\n";
        assert_eq!(parameters("/m/virtio_net.ko", line), "napi_tx=0 b");
        assert_eq!(parameters("/m/virtio-blk.ko.xz", line), "queue_depth=8");
        assert_eq!(parameters("/m/virtio.ko", line), "");
        assert_eq!(parameters("/m/ext4.ko", ""), "");
    }
}
