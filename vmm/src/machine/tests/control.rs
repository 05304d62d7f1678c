//! Tests of a machine's external controls: input, pauses, throttling and the lockup watchdog.

use super::*;

const VECTOR: u32 = 0x40;

/// A vCPU that keeps running while its one-shot timer expires at 4,004 ns.
fn timed() -> (Machine, VcpuTrace) {
    machine(&[&[
        ScriptedOp::Interrupts(true),
        APIC_ON,
        DIVIDE_BY_ONE,
        ScriptedOp::Mmio(LVT_TIMER, VECTOR),
        ScriptedOp::Mmio(TIMER_INITIAL, 100),
        ScriptedOp::Jump(5),
    ]])
}

/// A vCPU that halts and waits for interrupts. I/O APIC line 5 delivers vector 0x50.
fn waiting() -> (Machine, VcpuTrace) {
    let config = MachineConfig {
        external_input: true,
        ..MachineConfig::new(&[])
    };
    let program = [
        ScriptedOp::Interrupts(true),
        APIC_ON,
        ScriptedOp::Mmio(0xfec0_0000, 0x10 + 2 * 5),
        ScriptedOp::Mmio(0xfec0_0010, 0x50),
        ScriptedOp::Mmio(LVT_TIMER, VECTOR),
        ScriptedOp::Halt,
        ScriptedOp::Jump(5),
    ];
    machine_with(&config, &[&program])
}

/// The interrupts taken, as (retired instructions, vector).
fn taken(trace: &VcpuTrace) -> Vec<(u64, u64)> {
    let trace = trace.lock().unwrap();
    let interrupts = trace.iter().filter(|entry| entry.2 == "interrupt");
    interrupts.map(|entry| (entry.1, entry.3)).collect()
}

#[test]
fn delayed_timer_expires_later_by_the_delay() {
    let (mut machine, trace) = timed();
    machine.delay_timers(7000);
    run(&mut machine, 20_000);
    assert_eq!(taken(&trace), [(4004 + 7000, VECTOR.into())]);
}

#[test]
fn delay_that_ends_lets_the_timer_expire_at_once_if_it_is_due() {
    let (mut machine, trace) = timed();
    machine.delay_timers(7000);
    run(&mut machine, 6000);
    machine.delay_timers(0);
    run(&mut machine, 20_000);
    assert_eq!(taken(&trace), [(6000, VECTOR.into())]);
}

#[test]
fn throttled_machine_executes_less_in_the_same_time() {
    let (mut machine, _) = machine(&[&[ScriptedOp::Work, ScriptedOp::Jump(0)]]);
    run(&mut machine, 10 * MICRO);
    machine.set_rate(100);
    run(&mut machine, 20 * MICRO);
    assert_eq!(machine.retired(), 10_000 + 1000);
    machine.set_rate(2000);
    run(&mut machine, 21 * MICRO);
    assert_eq!(machine.retired(), 11_000 + 2000);
}

#[test]
fn paused_machine_executes_nothing_and_its_timer_is_late() {
    let (mut machine, trace) = timed();
    run(&mut machine, 1000);
    machine.skip_to(VirtTime(50_000));
    assert_eq!((machine.now(), machine.retired()), (VirtTime(50_000), 1000));
    run(&mut machine, 51_000);
    assert_eq!(taken(&trace), [(1000, VECTOR.into())]);
    machine.skip_to(VirtTime(10));
    assert_eq!(machine.now(), VirtTime(51_000));
}

#[test]
fn inputs_wake_a_waiting_vcpu() {
    let (mut machine, trace) = waiting();
    assert_eq!(run(&mut machine, MICRO), MachineStop::Reached);
    assert_eq!(taken(&trace), []);
    machine.input(MachineInput::Irq { line: 5 });
    machine.input(MachineInput::Irq { line: 99 });
    run(&mut machine, 2 * MICRO);
    assert_eq!(traced(&trace, "interrupt"), [(0, 0x50)]);
    machine.input(MachineInput::TimerNow { vcpu: 0 });
    machine.input(MachineInput::TimerNow { vcpu: 7 });
    run(&mut machine, 3 * MICRO);
    assert_eq!(traced(&trace, "interrupt"), [(0, 0x50), (0, VECTOR.into())]);
    machine.input(MachineInput::Nmi { vcpu: 0 });
    machine.input(MachineInput::Nmi { vcpu: 7 });
    run(&mut machine, 4 * MICRO);
    assert_eq!(traced(&trace, "nmi").len(), 1);
}

#[test]
fn masked_timer_gives_no_spurious_interrupt() {
    let (mut machine, trace) =
        machine(&[&[ScriptedOp::Interrupts(true), APIC_ON, ScriptedOp::Jump(2)]]);
    run(&mut machine, MICRO);
    machine.input(MachineInput::TimerNow { vcpu: 0 });
    run(&mut machine, 2 * MICRO);
    assert_eq!(taken(&trace), []);
}

#[test]
fn next_event_is_the_deadline_of_a_machine_that_waits() {
    let (mut busy, _) = timed();
    assert_eq!(busy.next_event(), None);
    run(&mut busy, MICRO);
    assert_eq!(busy.next_event(), None);

    let (mut idle, _) = waiting();
    run(&mut idle, MICRO);
    assert_eq!(idle.next_event(), Some(VirtTime(u64::MAX)));
    idle.input(MachineInput::Irq { line: 5 });
    assert_eq!(idle.next_event(), None);

    let program = [
        ScriptedOp::Interrupts(true),
        APIC_ON,
        DIVIDE_BY_ONE,
        ScriptedOp::Mmio(LVT_TIMER, VECTOR),
        ScriptedOp::Mmio(TIMER_INITIAL, 100),
        ScriptedOp::Halt,
        ScriptedOp::Jump(5),
    ];
    let (mut timed, _) = machine(&[&program]);
    run(&mut timed, MICRO);
    assert_eq!(timed.next_event(), Some(VirtTime(4 + 100 * TICK)));
    timed.delay_timers(500);
    assert_eq!(timed.next_event(), Some(VirtTime(504 + 100 * TICK)));
}

#[test]
fn machine_that_is_over_has_no_events_and_ignores_input() {
    let (mut machine, _) = machine(&[&[ScriptedOp::Fault]]);
    assert!(matches!(
        run(&mut machine, MICRO),
        MachineStop::TripleFault { .. }
    ));
    machine.input(MachineInput::Irq { line: 5 });
    machine.input(MachineInput::Frame {
        nic: 0,
        bytes: vec![0; 60],
    });
    machine.input(MachineInput::Control(b"x".to_vec()));
    assert_eq!(machine.next_event(), Some(VirtTime(u64::MAX)));
    assert!(matches!(
        run(&mut machine, MILLI),
        MachineStop::TripleFault { .. }
    ));
}

#[test]
fn console_output_is_split_into_timestamped_lines() {
    let text = "one\ntwo";
    let mut program: Vec<ScriptedOp> = text
        .bytes()
        .map(|byte| ScriptedOp::Out(0x3f8, byte.into()))
        .collect();
    program.push(ScriptedOp::Jump(program.len()));
    let (mut machine, _) = machine(&[&program]);
    run(&mut machine, MICRO);
    let lines = [(0, "one\n"), (4, "two")].map(|(time, line)| MachineOutput {
        time: VirtTime(time),
        kind: MachineOutputKind::Event(MachineEvent::Console(line.into())),
    });
    assert_eq!(machine.take_outputs(), lines);
    assert_eq!(machine.take_console(), b"");
}

/// A vCPU that executes one instruction per microsecond with interrupts disabled for `millis` ms,
/// and then takes a timer interrupt every millisecond.
fn with_interrupts_off_for(millis: u64) -> (Machine, VcpuTrace) {
    let mut program = vec![ScriptedOp::Work; (millis * 1000) as usize];
    program.extend([
        APIC_ON,
        DIVIDE_BY_ONE,
        ScriptedOp::Mmio(LVT_TIMER, VECTOR | PERIODIC),
        ScriptedOp::Mmio(TIMER_INITIAL, (MILLI / TICK) as u32),
        ScriptedOp::Interrupts(true),
    ]);
    program.push(ScriptedOp::Jump(program.len()));
    machine_with(
        &MachineConfig {
            rate: 1,
            ..MachineConfig::new(&[])
        },
        &[&program],
    )
}

/// The lockup events, with their times in milliseconds.
fn lockup_events(machine: &mut Machine) -> Vec<(u64, MachineOutputKind)> {
    let outputs = machine.take_outputs().into_iter();
    outputs
        .map(|output| (output.time.0 / MILLI, output.kind))
        .collect()
}

const CHECK_INTERVAL_MS: u64 = LOCKUP_CHECK_INTERVAL_NS / MILLI;

#[test]
fn lockup_is_reported_wherever_the_run_is_split() {
    let seen_with = |cuts: &[u64]| {
        let (mut machine, _) = with_interrupts_off_for(2 * CHECK_INTERVAL_MS + 50);
        for cut in cuts {
            run(&mut machine, cut * MILLI);
        }
        run(&mut machine, 3 * LOCKUP_CHECK_INTERVAL_NS);
        lockup_events(&mut machine)
    };
    let whole = seen_with(&[]);
    // A scripted vCPU's RIP is the index of its operation.
    let rip = 2 * CHECK_INTERVAL_MS * 1000;
    let ignores = MachineOutputKind::Event(MachineEvent::IgnoresInterrupts { vcpu: 0, rip });
    let takes = MachineOutputKind::Event(MachineEvent::TakesInterrupts { vcpu: 0 });
    let expected = [
        (2 * CHECK_INTERVAL_MS, ignores),
        (2 * CHECK_INTERVAL_MS + 50, takes),
    ];
    assert_eq!(whole, expected);
    let cuts = [
        1,
        7,
        CHECK_INTERVAL_MS,
        CHECK_INTERVAL_MS + 2,
        2 * CHECK_INTERVAL_MS + 49,
    ];
    assert_eq!(seen_with(&cuts), whole);
}

#[test]
fn short_lockup_is_not_reported() {
    let (mut machine, trace) = with_interrupts_off_for(2 * CHECK_INTERVAL_MS - 50);
    run(&mut machine, 3 * LOCKUP_CHECK_INTERVAL_NS);
    assert!(taken(&trace).len() > 100);
    assert_eq!(lockup_events(&mut machine), []);
}

#[test]
fn a_pause_is_not_a_lockup() {
    let (mut machine, _) = with_interrupts_off_for(5 * CHECK_INTERVAL_MS);
    run(&mut machine, LOCKUP_CHECK_INTERVAL_NS + MILLI);
    machine.skip_to(VirtTime(2 * LOCKUP_CHECK_INTERVAL_NS + MILLI));
    run(&mut machine, 4 * LOCKUP_CHECK_INTERVAL_NS - MILLI);
    assert_eq!(lockup_events(&mut machine), []);
    run(&mut machine, 4 * LOCKUP_CHECK_INTERVAL_NS + MILLI);
    assert_eq!(lockup_events(&mut machine).len(), 1);
}
