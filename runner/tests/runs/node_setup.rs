//! The environment of a program on its node: files, routes, disks, the date, random numbers and
//! scripts.

use crate::runs::harness::{PASSED, PROPERTY_FAILED, Project, RunResult, run};
use crate::runs::stacks::write;

/// Returns a scenario whose guest `g` has busybox and the keys in `guest`.
fn scenario(guest: &str, rest: &str) -> String {
    format!(
        "scenario \"test\" schema=1 {{\nguest \"g\" {{\npackages \"busybox\"\n{guest}\n}}\n{rest}\n}}"
    )
}

const ONE_NODE: &str = r#"node "a" { guest "g"; }; ready within="20s"; run duration="300ms""#;

/// Returns the text after `seen ` on each console line of `node` that has it.
fn seen(result: &RunResult, node: &str) -> Vec<String> {
    let console = String::from_utf8(result.file(&format!("consoles/{node}.log"))).unwrap();
    let lines = console.lines().filter_map(|line| line.split_once("seen "));
    lines.map(|(_, rest)| rest.to_owned()).collect()
}

#[test]
#[ignore = "merge: takes seconds"]
fn added_files_in_tmp_and_run_are_visible_and_only_a_root_disk_keeps_tmp() {
    let guest = r#"file "/tmp/given" content="t"; file "/run/app/given" content="r"
        command "sh" "-c" "echo seen $(cat /tmp/given /run/app/given) $(stat -c %a /tmp) \
            $(ls /tmp/new /run/new 2>/dev/null); touch /tmp/new /run/new; sync; \
            chaosrun-guest ready; sleep 100""#;
    let rest = r#"node "a" { guest "g"; disk "root" size="64MiB" filesystem="ext4" mount="/"; }
        node "b" { guest "g"; }
        ready within="20s"
        faults { at "10ms" { power-loss "a" "b" restart-after="10ms"; }; }
        run duration="3s""#;
    let (_project, result) = run(&scenario(guest, rest), &[]);
    result.exits(PASSED);
    assert_eq!(seen(&result, "a"), ["tr 1777", "tr 1777 /tmp/new"]);
    assert_eq!(seen(&result, "b"), ["tr 1777", "tr 1777"]);
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_tree_that_would_fill_the_memory_goes_to_a_disk_or_starts_no_program() {
    let run_with = |root: &str| {
        let project = Project::new(&format!(
            r#"scenario "test" schema=1 {{
                guest "g" {{
                    packages "perl"
                    root "{root}"
                    command "perl" "-e" "$| = 1; print 'seen ', -s '/etc/hosts' > 0, qq(\\n); sleep 9"
                }}
                node "a" {{ guest "g"; memory "256MiB" }}
                ready console="seen"
                run duration="100ms"
            }}"#
        ));
        let result = project.run(&[]);
        (project, result)
    };
    let (_project, result) = run_with("auto");
    assert_eq!(seen(result.exits(PASSED), "a"), ["1"]);
    let (_project, result) = run_with("memory");
    result.prints("the node's files do not fit in memory");
    assert_eq!(seen(&result, "a"), [""; 0]);
}

#[test]
#[ignore = "merge: a further case of the last test"]
fn versions_that_fit_in_memory_only_one_at_a_time_go_to_disks() {
    let guest = r#"packages "perl-base" "tzdata" "libssl3" "libicu72"; command "sleep" "99""#;
    let project = Project::new(&format!(
        r#"scenario "test" schema=1 {{
            guest "old" {{ {guest} }}
            guest "new" {{ {guest} }}
            node "a" {{ guest "old"; memory "320MiB" }}
            ready after="3s"
            faults {{ at "0s" {{ restart "a" guest="new" }} }}
            run duration="6s"
        }}"#
    ));
    project.run(&[]).exits(PASSED);
}

#[test]
#[ignore = "merge: takes seconds"]
fn multicast_and_broadcast_reach_peers_and_other_networks_stay_unreachable() {
    let guest = r#"command "sh" "-c" "echo 0 > /proc/sys/net/ipv4/icmp_echo_ignore_broadcasts; \
            chaosrun-guest ready; sleep 0.5; \
            for to in 224.0.0.1 255.255.255.255 b.back; do \
            echo seen $to $(ping -c 2 -i 0.1 -W 1 $to | grep -c -m 1 'from 10.7.0.2\\|from 10.8'); \
            done; sleep 100""#;
    let rest = r#"network "front" subnet="10.7.0.0/24"; network "back" subnet="10.8.0.0/24"
        node "a" { guest "g"; network "front"; }
        node "b" { guest "g"; network "front"; network "back"; }
        ready within="20s"; run duration="5s""#;
    let (_project, result) = run(&scenario(guest, rest), &[]);
    result.exits(PASSED);
    assert_eq!(
        seen(&result, "a"),
        ["224.0.0.1 1", "255.255.255.255 1", "b.back 0"]
    );
}

#[test]
fn a_disk_carries_out_the_largest_requests_that_linux_makes() {
    let guest = r#"command "sh" "-c" "echo 16384 > /sys/block/vda/queue/max_sectors_kb; \
        dd if=/dev/zero of=/dev/vda bs=16M count=2 oflag=direct && \
        dd of=/dev/null if=/dev/vda bs=16M count=2 iflag=direct; \
        echo seen $? $(cat /sys/block/vda/queue/max_segment_size); chaosrun-guest ready; sleep 100""#;
    let rest = ONE_NODE.replacen(';', r#"; disk "data" size="64MiB";"#, 1);
    let (_project, result) = run(&scenario(guest, &rest), &[]);
    assert_eq!(seen(result.exits(PASSED), "a"), ["0 32768"]);
}

#[test]
fn a_disk_with_a_torn_superblock_is_mounted_after_a_restart() {
    // Change the mount count in the superblock's first sector, but not the checksum in its second.
    let guest = r#"command "sh" "-c" "echo seen $(ls /data); touch /data/a; umount /data; \
        printf x | dd of=/dev/vda bs=1 seek=1076 conv=fsync; chaosrun-guest ready; sleep 100""#;
    let rest = r#"node "a" { guest "g"; disk "data" size="16MiB" filesystem="ext4" mount="/data"; }
        ready within="20s"
        faults { at "10ms" { power-loss "a" restart-after="10ms"; }; }
        run duration="3s""#;
    let (_project, result) = run(&scenario(guest, rest), &[]);
    assert_eq!(
        seen(result.exits(PASSED), "a"),
        ["lost+found", "a lost+found"]
    );
    result.has_note("superblock checksum of the disk data");
}

#[test]
#[ignore = "merge: takes seconds"]
fn the_date_sets_the_clock_and_only_a_failure_hints_at_it() {
    let guest = |end: &str| {
        format!(
            r#"command "sh" "-c" "echo seen $(date +%F.%H:%M); \
            echo certificate is not yet valid; chaosrun-guest ready; {end}; sleep 100""#
        )
    };
    let dated = format!("date \"2031-05-06T07:08:00Z\"; {ONE_NODE}");
    let (_project, result) = run(&scenario(&guest("true"), &dated), &[]);
    assert_eq!(seen(result.exits(PASSED), "a"), ["2031-05-06.07:08"]);
    assert!(!result.report()["notes"].to_string().contains("`date`"));

    let rest = format!("properties {{ assertions; }}; {ONE_NODE}");
    let (_project, result) = run(
        &scenario(&guest("chaosrun-guest always tls false"), &rest),
        &[],
    );
    assert_eq!(
        seen(result.exits(PROPERTY_FAILED), "a"),
        ["2024-01-01.00:00"]
    );
    result.has_note("starts at 2024-01-01").prints("`date`");
}

#[test]
#[ignore = "merge: takes seconds"]
fn the_seed_decides_the_kernels_random_numbers_after_a_shared_start() {
    // The loop slows startup enough for the ready snapshot to be cached.
    let guest = r#"command "sh" "-c" "echo seen $(cat /proc/sys/kernel/random/uuid); \
        for i in $(seq 30000); do :; done; chaosrun-guest ready; sleep 0.02; \
        echo seen $(cat /proc/sys/kernel/random/uuid); sleep 100""#;
    let project = Project::new(&scenario(guest, &ONE_NODE.replace("ready", "ready seed=1")));
    let numbers = |options: &[&str]| seen(project.run(options).exits(PASSED), "a");
    let runs = ["1", "2", "3"].map(|seed| numbers(&["--seed", seed]));
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        assert_eq!(runs[one][0], runs[other][0]);
        assert_ne!(runs[one][1], runs[other][1]);
    }
    assert_eq!(numbers(&["--seed", "2", "--boot", "fresh"]), runs[1]);
}

#[test]
#[ignore = "merge: takes seconds"]
fn scripts_from_windows_run_directly_through_sh_and_as_test_commands() {
    let guest = r#"file "/main" from="main"; file "/lib.sh" from="lib.sh"; file "/data" from="data"
        file "/tests" from="tests"; command "/main"; tests "/tests""#;
    let project = Project::new(&scenario(guest, ONE_NODE));
    let main = "\u{feff}#!/bin/sh\nsh /lib.sh\necho seen $(wc -c < /data)\nchaosrun-guest ready\nsleep 100\n";
    write(&project, "main", 0o755, main.replace('\n', "\r\n"));
    write(
        &project,
        "lib.sh",
        0o644,
        "if true; then\r\necho seen lib\r\nfi\r\n",
    );
    write(&project, "data", 0o644, "a\r\n");
    write(
        &project,
        "tests/singleton_driver_a",
        0o755,
        "#!/usr/bin/env sh\r\necho seen test\r\n",
    );
    let result = project.run(&[]);
    assert_eq!(seen(result.exits(PASSED), "a")[..3], ["lib", "3", "test"]);
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_program_that_cannot_start_is_reported_with_the_cause() {
    let mut arm = b"\x7fELF\x02\x01".to_vec();
    arm.resize(64, 0);
    arm[0x12] = 183;
    let cases: [(&str, u32, &[u8], &str); 4] = [
        (
            "perl",
            0o755,
            b"#!/usr/bin/perl\n",
            "interpreter `/usr/bin/perl`, which is not in the guest",
        ),
        (
            "ruby",
            0o755,
            b"#!/usr/bin/env ruby\n",
            "interpreter `ruby`, which is not in PATH",
        ),
        (
            "plain",
            0o644,
            b"#!/bin/sh\n",
            "is not executable (mode 0644)",
        ),
        ("arm", 0o755, &arm, "is built for AArch64"),
    ];
    let guest = |name: &str| {
        format!(
            r#"guest "{name}" {{ packages "busybox"; file "/{name}" from="{name}"; command "/{name}"; }}"#
        )
    };
    let guests = cases.map(|(name, ..)| guest(name)).join("\n");
    let on_node = cases
        .map(|(name, ..)| format!("guest \"{name}\";"))
        .join(" ");
    let project = Project::new(&format!(
        "scenario \"test\" schema=1 {{\n{guests}\nnode \"a\" {{ {on_node} }}\nrun duration=\"1s\"\n}}"
    ));
    for (name, mode, content, _) in cases {
        write(&project, name, mode, content);
    }
    let result = project.run(&[]);
    result.exits(PROPERTY_FAILED);
    let report = result.report().to_string();
    for (.., cause) in cases {
        assert!(report.contains(cause), "no `{cause}` in {report}");
    }
    result.has_note("`ruby`");
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_machine_has_cgroups_and_an_id_that_outlasts_a_reboot() {
    let guest = r#"command "sh" "-c" "echo seen $(cat /etc/machine-id) \
        $(grep -ow memory /sys/fs/cgroup/cgroup.controllers); chaosrun-guest ready; sleep 100""#;
    let rest = r#"node "a" { guest "g"; }; node "b" { guest "g"; }
        node "c" { guest "g"; file "/etc/machine-id" content="given" }
        faults { at "10ms" { power-loss "a" restart-after="10ms"; }; }
        run duration="3s""#;
    let (_project, result) = run(&scenario(guest, rest), &[]);
    let [a, b, c] = ["a", "b", "c"].map(|node| seen(result.exits(PASSED), node));
    let id = a[0].strip_suffix(" memory").unwrap();
    assert!(
        id.len() == 32 && u128::from_str_radix(id, 16).is_ok(),
        "{id}"
    );
    assert_eq!(a[1], a[0]);
    assert_ne!(b[0], a[0]);
    assert_eq!(c, ["given memory"]);
}
