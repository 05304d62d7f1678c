//! From operations and the files after a power loss to fates, sentences and warnings.

use super::FileAction::{Create, Remove, Sync, Tell, Truncate};
use super::OperationFate::{Kept, Lost, Partial, Torn};
use super::*;

/// An operation on the file `/data/NAME` whose handle is this byte.
fn on(file: u8, name: &str, action: FileAction) -> FileOperation {
    FileOperation {
        handle: Some(vec![file]),
        ..FileOperation::new(action, &format!("/data/{name}"))
    }
}

fn write(offset: u64, data: &[u8]) -> FileAction {
    FileAction::Write {
        offset: Some(offset),
        length: data.len() as u64,
        data: data.to_vec(),
    }
}

fn rename(from: &str) -> FileAction {
    FileAction::Rename {
        from: from.to_owned(),
        is_link: false,
    }
}

/// The operations with their fates, if these names, handles and contents have survived.
fn judged(
    mut operations: Vec<FileOperation>,
    survivors: &[(&str, u8, &[u8])],
) -> Vec<FileOperation> {
    let mut files = SurvivingFiles {
        is_complete: true,
        ..SurvivingFiles::default()
    };
    for (name, file, content) in survivors {
        files.names.insert(format!("/data/{name}"), vec![*file]);
        files.sizes.insert(vec![*file], content.len() as u64);
        for (index, operation) in operations
            .iter()
            .enumerate()
            .filter(|(_, it)| it.handle == Some(vec![*file]))
        {
            if let FileAction::Write {
                offset: Some(offset),
                ..
            } = operation.action
            {
                files.ranges.insert(
                    index,
                    content.get(offset as usize..).unwrap_or_default().to_vec(),
                );
            }
        }
    }
    assign_fates(&mut operations, &files);
    operations
}

fn fates(operations: &[FileOperation]) -> Vec<Option<OperationFate>> {
    operations.iter().map(|operation| operation.fate).collect()
}

fn story(operations: Vec<FileOperation>, failure: &str) -> CrashStory {
    let (fault, hit) = (
        StorageFault::PowerLoss { is_during: false },
        operations.len(),
    );
    let (mount, failure) = ("/data".to_owned(), failure.to_owned());
    CrashStory {
        fault,
        operations,
        hit,
        caller: None,
        is_only_fault: true,
        repeats_check: false,
        mount,
        failure,
        culprits: None,
        separate_mounts: Vec::new(),
    }
}

#[test]
fn a_write_is_compared_by_sectors_unless_a_later_one_hides_it() {
    let (new, old) = ([1; 8192], [2; 8192]);
    let fate =
        |content: &[u8]| judged(vec![on(1, "db", write(0, &new))], &[("db", 1, content)])[0].fate;
    assert_eq!(
        [&new[..], &old, &[]].map(fate),
        [Some(Kept), Some(Lost), Some(Lost)]
    );
    assert_eq!(fate(&[&new[..4096], &old[4096..]].concat()), Some(Partial));
    assert_eq!(
        fate(&[&new[..512], &old[..512], &new[1024..]].concat()),
        Some(Torn)
    );
    let twice = vec![
        on(1, "db", write(0, &old)),
        on(1, "db", write(0, &new)),
        on(1, "db", write(8192, &[0])),
    ];
    assert_eq!(
        fates(&judged(twice, &[("db", 1, &[&new[..], &[0]].concat())])),
        [None, Some(Kept), None]
    );
}

#[test]
fn a_file_is_followed_through_its_names() {
    let save = |file| {
        [
            on(file, "new", Create),
            on(file, "new", write(0, &[file])),
            on(file, "state", rename("new")),
        ]
    };
    let after = |survivors| fates(&judged([save(1), save(2)].concat(), survivors));
    assert_eq!(
        after(&[("state", 2, &[])]),
        [None, None, None, Some(Kept), Some(Lost), Some(Kept)]
    );
    let expected = [Kept, Kept, Kept, Kept, Kept, Lost].map(Some);
    assert_eq!(after(&[("state", 1, &[1]), ("new", 2, &[2])]), expected);
    let removals = vec![
        on(1, "lock", Create),
        on(1, "lock", Remove),
        on(2, "log", Remove),
        on(3, "db", Truncate(0)),
    ];
    assert_eq!(
        fates(&judged(removals, &[("log", 2, &[]), ("db", 3, &[])])),
        [None, None, Some(Lost), Some(Kept)]
    );
}

#[test]
fn the_story_is_about_the_file_that_the_failure_names() {
    let operations = vec![
        on(1, "new", write(0, b"1")),
        on(1, "state", rename("new")),
        on(2, "debug.log", write(0, b"saved")),
        FileOperation::new(Tell(Some("saved\u{1b}[2J\n".to_owned())), ""),
    ];
    let story = story(judged(operations, &[("state", 1, &[])]), "state is empty");
    let text = story.explanation().replace('\n', " ");
    let order = "The rename of `new` to `state` reached the disk; the write to `new` at offset 0, \
                 made before it, did not.";
    assert!(
        text.contains(order) && !text.contains("debug.log") && !text.contains('\u{1b}'),
        "{text}"
    );
    let SyncAdvice {
        after: index,
        text: advice,
        ..
    } = story.missing_syncs().remove(0);
    assert!(
        index == 0 && advice.starts_with("Sync `new` after the write"),
        "{advice}"
    );
    let picture = story.picture();
    assert!(
        picture.starts_with("LOST    write     new, 1 byte at 0\nkept    rename    new → state\n"),
        "{picture}"
    );
    assert!(picture.ends_with("the power fails"), "{picture}");
}

#[test]
fn only_a_synced_file_whose_new_name_stays_unsynced_gets_a_warning() {
    let (create, sync) = (on(1, "log", Create), on(1, "log", Sync("fsync")));
    let directory = FileOperation::new(Sync("fsync"), "/data");
    let count = |operations: &[&FileOperation], setup| {
        unsynced_directories(&Vec::from_iter(operations.iter().copied().cloned()), setup).len()
    };
    assert_eq!(count(&[&create, &sync], 0), 1);
    assert_eq!(
        count(
            &[&directory, &create, &sync, &on(1, "state", rename("log"))],
            0
        ),
        1
    );
    assert_eq!(count(&[&create], 0), 0);
    assert_eq!(count(&[&create, &directory, &sync], 0), 0);
    assert_eq!(count(&[&create, &sync, &on(1, "log", Remove)], 0), 0);
    assert_eq!(count(&[&create, &create, &sync], 1), 0);
}

#[test]
fn a_creation_is_kept_although_its_trial_made_another_inode() {
    let operations = vec![
        on(9, "log", Create),
        on(1, "log", write(0, b"a")),
        on(8, "idle", Create),
        on(7, "gone", Create),
    ];
    let judged = judged(operations, &[("log", 1, b"a"), ("idle", 2, b"")]);
    assert_eq!(
        Vec::from_iter(judged.iter().flat_map(|it| it.fate)),
        [Kept, Kept, Kept, Lost]
    );
}

#[test]
fn a_synced_write_that_a_mapping_has_changed_is_not_lost() {
    let fate_after = |errors: &[Option<&'static str>]| {
        let mut operations = vec![on(1, "db", write(0, b"header"))];
        operations.extend(errors.iter().map(|&error| FileOperation {
            error,
            ..on(1, "db", Sync("fdatasync"))
        }));
        fates(&judged(operations, &[("db", 1, b"mapped")]))[0]
    };
    assert_eq!(fate_after(&[None, None]), None);
    assert_eq!(fate_after(&[None]), Some(Lost));
    assert_eq!(fate_after(&[Some("EIO"), None]), Some(Lost));
}

#[test]
fn a_file_is_to_be_synced_before_its_rename() {
    let operations = vec![
        on(1, "new", write(0, b"1")),
        on(1, "state", rename("new")),
        FileOperation::new(Tell(Some("saved".to_owned())), ""),
    ];
    let story = story(judged(operations, &[("state", 2, b"0")]), "");
    let advice = story.missing_syncs().remove(0).text.replace('\n', " ");
    assert!(
        advice.contains("sync `new` before it gets its new name"),
        "{advice}"
    );
}

#[test]
fn an_open_file_has_its_new_name_after_a_rename() {
    let mut operations = vec![
        on(1, "new/mail", rename("/data/tmp/mail")),
        on(2, "tmp/mail", write(0, b"2")),
        FileOperation {
            old_size: Some(0),
            ..on(1, "tmp/mail", write(0, b"1"))
        },
    ];
    follow_renames(&mut operations);
    let story = CrashStory {
        fault: StorageFault::Kill,
        hit: 2,
        ..story(operations, "")
    };
    let text = story.explanation() + &story.picture();
    for part in [
        "killed before the write to `new/mail`",
        "`new/mail` was still empty",
        "rename    tmp/mail → new/mail",
        "write     tmp/mail",
    ] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_failed_read_is_linked_to_the_loss_of_its_file() {
    let is_linked = |name, action| {
        let operations = vec![
            on(1, "log", FileAction::Read),
            FileOperation {
                old_size: Some(9),
                ..on(1, name, action)
            },
        ];
        let story = CrashStory {
            fault: StorageFault::Error("EIO".to_owned()),
            hit: 0,
            ..story(operations, "")
        };
        story.explanation().contains("followed. A failed read")
    };
    assert!(
        is_linked("log", Truncate(0))
            && is_linked("log", Remove)
            && is_linked("log", rename("new"))
    );
    assert!(!is_linked("log", Truncate(10)) && !is_linked("lock", Remove));
}

#[test]
fn a_long_path_keeps_its_file_name() {
    let path = format!("blobs/{}/link", "é".repeat(200));
    let picture = story(vec![on(1, &path, Create)], "").picture();
    assert!(
        ["blobs/é", "é…é", "é/link"]
            .iter()
            .all(|part| picture.contains(part)),
        "{picture}"
    );
}

#[test]
fn advice_tells_two_renames_of_the_same_names_apart() {
    let operations = [(1, Lost), (2, Kept)].map(|(file, fate)| FileOperation {
        fate: Some(fate),
        ..on(file, "db", rename("/data/new"))
    });
    let advice = story(operations.into(), "").missing_syncs().remove(0).text;
    assert!(
        advice.contains("`new` to `db` and before the next one."),
        "{advice}"
    );
}
