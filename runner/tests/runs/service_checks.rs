//! The properties and notes of `service-checks`, with a shell script as the service.

use crate::runs::harness::{INCONCLUSIVE, PASSED, PROPERTY_FAILED, RunResult, run};

/// Runs a service that a fault restarts after one second. It runs `restarted` before it is ready again.
fn restart(restarted: &str, seconds: u32) -> RunResult {
    let scenario = format!(
        r##"scenario test schema=1 {{
    guest app {{
        packages busybox
        command sh -c #"echo ERROR: config $$; mkdir /tmp/once || {{ {restarted}; }}; exec busybox httpd -f"#
        ready port=80
    }}
    node n1 {{ guest app }}
    faults {{ at "1s" {{ process-kill n1 restart-after="10ms" }} }}
    properties {{ service-checks }}
    run duration="{seconds}s"
}}"##
    );
    run(&scenario, &[]).1
}

#[test]
fn a_service_that_comes_back_passes_and_only_its_new_errors_are_noted() {
    let result = restart("echo ERROR: bad checksum; sh -c 'kill -QUIT $$'", 2);
    result.exits(PASSED).has_note("ERROR: bad checksum");
    result.has_verdict("services-recover", "pass");
    result.has_verdict("no-crash", "pass");
    assert!(
        !result.report()["notes"]
            .to_string()
            .contains("ERROR: config")
    );
}

#[test]
fn a_service_that_does_not_come_back_fails_only_after_enough_time() {
    restart("sleep 99", 3).exits(INCONCLUSIVE);
    for (script, cause) in [
        ("sleep 99", "running but not ready"),
        ("exit 0", "down with exit code 0"),
    ] {
        let result = restart(script, 12);
        let reason = result.has_verdict("services-recover", "fail");
        assert!(reason.ends_with(cause), "{reason}");
    }
}

#[test]
fn a_crash_of_a_child_process_fails() {
    for (script, cause) in [
        (
            "sh -c 'kill -ABRT $$'",
            "sh on n1 dumped core with signal 6",
        ),
        ("tail /dev/zero", "for lack of memory"),
        (
            "echo ==7==ERROR: AddressSanitizer: heap-use-after-free",
            "a sanitizer",
        ),
    ] {
        let result = restart(script, 10);
        let reason = result
            .exits(PROPERTY_FAILED)
            .has_verdict("no-crash", "fail");
        assert!(reason.contains(cause), "{reason}");
    }
}

#[test]
fn only_damage_and_io_errors_excuse_an_abort() {
    for (fault, verdict) in [
        ("call-error error=EIO", "pass"),
        ("call-error error=ENOLCK", "fail"),
        (r#"disk-slow by="1ms" for="100ms""#, "fail"),
    ] {
        let scenario = format!(
            r##"scenario test schema=1 {{
    guest app {{
        packages busybox util-linux
        command sh -c #"sleep 1; echo a >/data/a; flock /data/a true; sh -c 'kill -ABRT $$'; sleep 9"#
    }}
    node n1 {{ guest app; disk data size="16MiB" filesystem=ext4 mount="/data" }}
    faults {{ at "100ms" {{ {fault} }} }}
    properties {{ service-checks }}
    ready after="100ms"
    run duration="3s"
}}"##
        );
        let (_project, result) = run(&scenario, &[]);
        result
            .prints("· 1 fault ·")
            .has_verdict("no-crash", verdict);
    }
}
