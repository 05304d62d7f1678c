//! Changes that a crash test cannot interrupt, and that must keep it from passing.

use super::*;

/// A test that passes must be able to fail.
const SETUP: &str = "--setup=echo 0 > kept";
const CHECK: &str = "grep 0 kept";

#[test]
#[ignore = "merge: boots an image of the host's programs"]
fn io_uring_is_inconclusive_only_if_it_may_be_used_for_files() {
    let project = Project::new("");
    fs::write(project.path("ring.c"), include_str!("ring.c")).unwrap();
    build(&project, "cc -o ring ring.c");
    let test = |run, check| {
        crash_test(
            &project,
            &[
                "--faults=process-kill",
                SETUP,
                "--run",
                run,
                "--check",
                check,
            ],
        )
    };
    test("./ring poll", CHECK).expect(PASSED, &["cannot reach the I/O of ring (io_uring)"]);
    for (run, check) in [
        ("./ring write", "true"),
        ("./ring poll; echo > a", "test -s a || ./ring write"),
    ] {
        test(run, check).expect(
            INCONCLUSIVE,
            &["no fault was tried at the asynchronous I/O of ring"],
        );
    }
}

#[test]
#[ignore = "merge: boots an image of the host's programs"]
fn linux_aio_is_inconclusive() {
    let project = Project::new("");
    fs::write(project.path("untraced.c"), include_str!("untraced.c")).unwrap();
    build(&project, "cc -o untraced untraced.c");
    crash_test(
        &project,
        &[
            "--run=./untraced aio",
            "--check=true",
            "--faults=process-kill",
        ],
    )
    .expect(INCONCLUSIVE, &["the asynchronous I/O of untraced"]);
}

#[test]
#[ignore = "merge: boots images of the host's programs"]
fn data_that_is_named_like_a_script_of_the_host_is_inconclusive() {
    let project = Project::new("");
    fs::write(project.path("dump.sql"), "stale\n").unwrap();
    add_script(&project, "save", "#!/bin/sh\necho 1 > dump.sql\n");
    let taken = "`dump.sql` was taken for a program";
    // The changed copy is also on no disk if the project is in `/tmp`, and that is noticed first.
    let changed = "dump.sql`";
    for (run, code, text) in [
        ("./save", INCONCLUSIVE, taken),
        ("echo > a; echo 1 >> ./dump.sql", INCONCLUSIVE, changed),
        (
            "echo > a; sed -i s/stale/1/ dump.sql",
            INCONCLUSIVE,
            changed,
        ),
        ("cat dump.sql ./save > save", PASSED, "0 findings"),
    ] {
        let options = [
            "--run",
            run,
            SETUP,
            "--check=grep . dump.sql && grep 0 kept",
            "--faults=process-kill",
        ];
        crash_test(&project, &options).expect(code, &[text]);
    }
}

#[test]
#[ignore = "boots several images of the host's programs"]
fn a_short_lived_file_that_is_named_like_a_program_of_the_host_is_inconclusive() {
    let project = Project::new("");
    fs::write(project.path("dump.sql"), "stale\n").unwrap();
    let script = "#!/bin/sh\necho > $1$2; chmod $3 $1$2; rm $1$2\n";
    add_script(&project, "stage", script);
    let taken = "was taken for a program";
    for (run, check, code, text) in [
        ("./stage dump .sql 644", "cat dump.sql", INCONCLUSIVE, taken),
        (
            "echo > a",
            "test -s a || ./stage dump .sql 644; cat dump.sql",
            INCONCLUSIVE,
            taken,
        ),
        ("./stage st age 755", "true", INCONCLUSIVE, taken),
        ("./stage st age 644", CHECK, PASSED, "0 findings"),
    ] {
        let options = [
            SETUP,
            "--run",
            run,
            "--check",
            check,
            "--faults=process-kill",
        ];
        crash_test(&project, &options).expect(code, &[text]);
    }
}

#[test]
#[ignore = "boots an image of the host's programs"]
fn an_adapter_that_changes_a_script_of_the_host_is_inconclusive() {
    let project = Project::new("");
    fs::write(project.path("log.sql"), "").unwrap();
    let adapter = r#"#!/bin/sh
echo opened >> "$1"
echo supports put get max-value=64
while read id request key value; do
    if [ $request = put ]; then
        echo $value > $2/new && mv $2/new $2/$key && echo $id ok
    else
        echo $id ok $(cat $2/$key)
    fi
done
"#;
    add_script(&project, "store", adapter);
    for (adapter, code, text) in [
        (
            "./store log.sql",
            INCONCLUSIVE,
            "`log.sql` was taken for a program",
        ),
        ("./store /tmp/other", PASSED, "0 findings"),
    ] {
        let options = [
            "--adapter",
            adapter,
            "--operations=8",
            "--faults=process-kill",
        ];
        crash_test(&project, &options).expect(code, &[text]);
    }
}

#[test]
#[ignore = "merge: boots an image of the host's programs"]
fn a_write_that_the_kernel_polls_for_is_inconclusive() {
    let project = Project::new("");
    fs::write(project.path("ring.c"), include_str!("ring.c")).unwrap();
    build(&project, "cc -DFLAGS=IORING_SETUP_SQPOLL -o ring ring.c");
    crash_test(
        &project,
        &[
            "--run=./ring write",
            "--check=true",
            "--faults=process-kill",
        ],
    )
    .expect(INCONCLUSIVE, &["asynchronous I/O of ring"]);
}
