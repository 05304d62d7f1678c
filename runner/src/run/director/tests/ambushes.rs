//! Crashes that wait for the worst moment.

use super::*;

const FAULTS: &str = r#"
    between "10s" "20s" times=3 { power-loss "n1" "n2" "n3" any=1 restart-after="100ms..1s" }
    budget nodes=1
    quiet "5s"
"#;

/// When which nodes lost their power with twenty seeds, where `cue` tells the director of each millisecond.
fn crashes(ambushes: bool, cue: impl Fn(&mut Director<'_>, u64)) -> Vec<(u64, usize)> {
    let (plan, mut all) = (plan(FAULTS), Vec::new());
    for seed in 0..20 {
        let mut tape = Tape::new(seed);
        tape.set_ambushes(ambushes);
        let (mut director, mut deeds) = (Director::new(&plan, &tape), Vec::new());
        for now in (0..26 * S).step_by(MS as usize) {
            cue(&mut director, now);
            deeds.extend(director.advance(now).into_iter().map(|deed| (now, deed)));
        }
        assert_eq!(most_down(&deeds), 1, "the budget holds");
        for pair in commands(&deeds).chunks(2) {
            let &[
                (at, Command::PowerLoss { node, .. }),
                (back, Command::Start { .. }),
            ] = pair
            else {
                panic!("{pair:?}");
            };
            assert!(
                at >= 10 * S && node < 3 && back - at >= 100 * MS,
                "the plan forbids {pair:?}"
            );
            all.push((at, node));
        }
    }
    assert_eq!(all.len(), 20 * 3, "the count holds");
    all
}

#[test]
fn the_power_fails_for_who_has_much_that_is_not_flushed() {
    let writes = |director: &mut Director<'_>, now| match now / MS % 10 {
        0 => director.unflushed(now, 1, 8192),
        5 => director.unflushed(now, 4, 8192),
        _ => director.unflushed(now, 0, 512),
    };
    let hits = |ambushes| {
        let all = crashes(ambushes, writes).into_iter();
        all.filter(|&(at, node)| node == 1 && at.is_multiple_of(10 * MS))
            .count()
    };
    let (drawn, aimed) = (hits(false), hits(true));
    assert!(drawn < 6 && aimed > 20, "{drawn} and {aimed}");
}

#[test]
fn who_tells_something_rare_is_hit_and_not_who_tells_the_same_all_the_time() {
    let news = |director: &mut Director<'_>, now: u64| {
        director.news(now, 0, &format!("committed {now}"));
        if now.is_multiple_of(S) {
            director.news(now, 2, "elected");
        }
    };
    let hits = |ambushes| {
        let all = crashes(ambushes, news).into_iter();
        all.filter(|&(at, node)| node == 2 && at % S <= 4 * MS)
            .count()
    };
    let (drawn, aimed) = (hits(false), hits(true));
    assert!(drawn < 2 && aimed > 8, "{drawn} and {aimed}");
}
