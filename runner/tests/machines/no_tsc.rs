//! The kernel `tiny-kvm`, which must keep time without RDTSC. The nightly part `kvm` shows that it hides the
//! host's counter.

use chaosrun_vmm::machine::MachineStop;

use super::guest::{SECOND, Setup, busybox_root, kernel, pack};

#[test]
#[ignore = "builds the kernel tiny-kvm, which takes minutes"]
fn tiny_kvm_keeps_time_on_the_exact_engine() {
    let command = "head -c 4 /dev/urandom | wc -c; date +%s; sleep 2; date +%s; cat /proc/uptime";
    let initrd = pack(&busybox_root(command));
    let outcome = Setup::new(&kernel("tiny-kvm"), &initrd).boot();
    assert_eq!(outcome.stop, MachineStop::PowerOff, "{}", outcome.console);
    let lines: Vec<&str> = outcome.output().lines().collect();
    let ["4", before, after, uptime] = lines[..] else {
        panic!("{}", outcome.console);
    };
    let seconds = |text: &str| text.parse::<i64>().unwrap();
    assert!((2..=3).contains(&(seconds(after) - seconds(before))));
    // The kernel's uptime matches the machine's, except for the start of the boot.
    let uptime: f64 = uptime.split(' ').next().unwrap().parse().unwrap();
    let machine = outcome.now.0 as f64 / SECOND as f64;
    assert!((machine - uptime).abs() < 0.5, "{machine} {uptime}");
}
