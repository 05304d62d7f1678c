//! Tests of `disk-full`, which init applies to mounted disks and the device applies otherwise.

use super::*;

/// Summarizes the commands sent to the world, each with its time in seconds.
fn disk_commands(disk: &str, faults: &str) -> Vec<(u64, String)> {
    let actions = play(&plan_with(disk, faults), 1);
    let word = |command| match command {
        WorldCommand::Control { bytes, .. } => {
            let line = String::from_utf8(bytes).expect("requests are UTF-8");
            let command = chaosrun_protocol::control::Command::from_line(&line);
            format!("{:?}", command.expect("requests are well-formed").action)
        }
        WorldCommand::ArmDisk { .. } => "arm".to_owned(),
        WorldCommand::DisarmDisk { .. } => "disarm".to_owned(),
        WorldCommand::Start { .. } => "start".to_owned(),
        _ => "down".to_owned(),
    };
    let commands = commands(&actions).into_iter();
    commands
        .map(|(at, command)| (at / S, word(command)))
        .collect()
}

const FULL: &str = "DisksFull { disks: [\"data\"] }";
const EMPTY: &str = "DisksFull { disks: [] }";
const MOUNTED: &str = "size=\"4MiB\" filesystem=\"ext4\" mount=\"/data\"";

#[test]
fn full_disks_are_sent_after_each_boot_and_never_to_a_down_node() {
    let faults = r#"
        at "1s" { disk-full "data" target="n1" for="2s" }
        at "2s" { disk-full "data" target="n1" for="6s" }
        at "4s" { kill "n1" restart-after="1s" }
        at "7s" { kill "n1" restart-after="2s" }
        at "10s" { disk-full "data" target="n1" }
        quiet "12s""#;
    let expected = [
        (1, FULL),
        (2, FULL),
        // The first of the two faults has ended.
        (3, FULL),
        (4, "down"),
        (5, "start"),
        (5, FULL),
        (7, "down"),
        // The second ends at 8 s, while the node is down.
        (9, "start"),
        (10, FULL),
        (18, EMPTY),
    ];
    assert_eq!(
        disk_commands(MOUNTED, faults),
        expected.map(|(at, word)| (at, word.to_owned()))
    );
}

#[test]
fn full_disks_are_sent_after_a_guest_reboot() {
    let plan = plan_with(
        MOUNTED,
        "at \"1s\" { disk-full \"data\" target=\"n1\" for=\"9s\" }",
    );
    let mut injector = FaultInjector::new(&plan, &Tape::new(1), None);
    let request_count = |actions: &[FaultAction]| {
        let control = |action: &&FaultAction| {
            matches!(
                action,
                FaultAction::World(WorldCommand::Control { node: 0, .. })
            )
        };
        actions.iter().filter(control).count()
    };
    injector.on_disks_mounted(0);
    assert_eq!(request_count(&injector.advance(S)), 1);
    injector.on_node_exit(0);
    assert!(injector.on_node_reboot(3 * S, 0));
    // Nothing is sent during a boot, nor afterwards if the fault has ended by then.
    assert_eq!(request_count(&injector.advance(3 * S)), 0);
    injector.on_disks_mounted(0);
    assert_eq!(request_count(&injector.advance(4 * S)), 1);
    injector.on_node_exit(0);
    assert!(injector.on_node_reboot(5 * S, 0));
    assert_eq!(request_count(&injector.advance(10 * S)), 0);
    injector.on_disks_mounted(0);
    assert_eq!(request_count(&injector.advance(11 * S)), 0);
}

#[test]
fn unmounted_disks_and_partial_faults_are_handled_by_the_device() {
    let full = "at \"1s\" { disk-full \"data\" target=\"n1\" for=\"2s\" }";
    let armed = [(1, "arm".to_owned()), (3, "disarm".to_owned())];
    assert_eq!(disk_commands("size=\"1MiB\"", full), armed);
    let once = "at \"1s\" { disk-full \"data\" target=\"n1\" times=1 for=\"2s\" }";
    assert_eq!(disk_commands(MOUNTED, once), armed);
    let here = "at \"1s\" { disk-full \"data\" target=\"n1\" offset=\"1MiB\" for=\"2s\" }";
    assert_eq!(disk_commands(MOUNTED, here), armed);
}
