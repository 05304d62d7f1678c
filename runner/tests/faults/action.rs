//! Actions, observed by their commands on a node whose other process must be unaffected.

use crate::faults::pair::faults;

const ONE: &str = r#"
scenario "actions" schema=1 {
    kernel "debian"
    guest "worker" crate="observer" { args "watch" "worker" }
    node "n1" { guest "worker"; memory "128MiB" }
    action "report" { command "worker" "random" }
    FAULTS
    run duration="2s" seed=1
}"#;

faults! { default_tier ONE;
    "action" => actions_run_at_their_trigger_and_at_the_default_rate,
    r#"at "1ms" { action "report" }"# - "random-actions #false",
    |with, without| {
        let times = Vec::from_iter(with.events("random").iter().map(|event| event.at_ms));
        assert!(times[0] < 20 && (5..17).contains(&times.len()), "{times:?}");
        assert!(without.events("random").is_empty());
    }
}
