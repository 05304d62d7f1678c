//! The faults `file-corrupt` and `file-truncate`.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use chaosrun_protocol::control::{Action, Command, DAMAGE_FILE};

pub fn is_requested(command: &Command) -> bool {
    matches!(&command.action, Action::Run { program, .. } if program == DAMAGE_FILE)
}

/// Damages the most recently modified, non-empty file that matches a pattern. For the arguments, see
/// [`DAMAGE_FILE`].
pub fn apply(args: &[String]) -> Result<(), String> {
    let (pattern, numbers) = args.split_first().ok_or("no file is named")?;
    let numbers: Vec<u64> = numbers.iter().flat_map(|number| number.parse()).collect();
    let paths = glob::glob(pattern).map_err(|error| error.to_string())?;
    let files = paths.flatten().filter_map(|path| {
        let metadata = path
            .metadata()
            .ok()
            .filter(|file| file.is_file() && file.len() > 0)?;
        Some((metadata.modified().ok()?, path, metadata.len()))
    });
    let (_, path, size) = files
        .max()
        .ok_or(format!("no file with data matches {pattern}"))?;
    let damage = || {
        let file = File::options().read(true).write(true).open(&path)?;
        match numbers[..] {
            [by] => file.set_len(size.saturating_sub(by))?,
            [length, offset] if offset < size => {
                let mut bytes = vec![0; length.min(size - offset) as usize];
                file.read_exact_at(&mut bytes, offset)?;
                bytes.iter_mut().for_each(|byte| *byte = !*byte);
                file.write_all_at(&bytes, offset)?;
            }
            _ => return Err(io::Error::other(format!("it has only {size} bytes"))),
        }
        file.sync_all()
    };
    damage().map_err(|error| format!("cannot damage {}: {error}", path.display()))
}
