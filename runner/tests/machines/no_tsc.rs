//! The kernel `tiny-kvm`, which must keep time without ever reading the TSC.

use chaosrun_vmm::machine::MachineStop;

use super::guest::{SECOND, Setup, busybox_root, kernel, pack, tiny};

#[test]
#[ignore = "builds the kernel tiny-kvm, which takes minutes"]
fn tiny_kvm_keeps_time_without_reading_the_tsc() {
    let command = "cat /sys/devices/system/clocksource/clocksource0/current_clocksource; \
                   head -c 4 /dev/urandom | wc -c; date +%s; sleep 2; date +%s; cat /proc/uptime";
    let initrd = pack(&busybox_root(command));
    let clockless = Setup::new(&kernel("tiny-kvm"), &initrd).boot();
    assert_eq!(
        clockless.stop,
        MachineStop::PowerOff,
        "{}",
        clockless.console
    );
    let lines: Vec<&str> = clockless.output().lines().collect();
    let [source, random, before, after, uptime] = lines[..] else {
        panic!("{}", clockless.console);
    };
    assert_eq!((source, random), ("pit", "4"));
    let seconds = |text: &str| text.parse::<i64>().unwrap();
    assert!((2..=3).contains(&(seconds(after) - seconds(before))));
    // The kernel's uptime matches the machine's, except for the start of the boot.
    let uptime: f64 = uptime.split(' ').next().unwrap().parse().unwrap();
    let machine = clockless.now.0 as f64 / SECOND as f64;
    assert!((machine - uptime).abs() < 0.5, "{machine} {uptime}");
    assert_eq!(clockless.tsc_reads, 0);
    // Control: the ordinary kernel does read the TSC.
    assert!(Setup::new(tiny(), &initrd).boot().tsc_reads > 0);
}
