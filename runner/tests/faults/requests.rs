//! Faults of single requests, observed by BusyBox's clients and servers.

use crate::faults::pair::{Observed, faults};

const WEB: &str = r#"
scenario "requests" schema=1 {
    kernel "debian"
    guest "server" {
        packages "busybox"
        command "sh" "-c" "cd /tmp; for n in 1 2 3; do echo page-$n >$n; done; busybox httpd -f -vv & \
            chaosrun-guest ready; while :; do nc -l -p 7 -e dd bs=64 count=1 status=none; done"
    }
    guest "client" {
        packages "busybox"
        command "sh" "-c" "chaosrun-guest ready; sleep 0.5; \
            for n in 1 2 3; do wget -q -O - http://$0/$n; done; \
            for n in 1 2 3 4 5 6; do echo read-$( (echo 0123456789; sleep 0.1) | nc $0 7); done; \
            sleep 9" "{ip:server}"
    }
    network "lan" latency="1ms"
    node "server" { guest "server"; memory "128MiB"; network "lan" }
    node "client" { guest "client"; memory "128MiB"; network "lan" }
    FAULTS
    run duration="3s" seed=1
}"#;

/// What follows `prefix` in each line of the consoles that has it.
pub fn after(observed: &Observed, prefix: &str) -> Vec<String> {
    let consoles = observed.consoles();
    let rests = consoles.lines().filter_map(|line| line.split_once(prefix));
    rests.map(|(_, rest)| rest.trim().to_owned()).collect()
}

faults! { default_tier WEB;
    "http-error" => requests_get_an_error_and_the_server_never_sees_them,
    r#"at "100ms" { http-error "client" to="server" status=429 times=2 }"#,
    |with, without| {
        assert_eq!(after(&with, "error: HTTP/1.1"), ["429 Too Many Requests"; 2]);
        assert_eq!([after(&with, "url:/"), after(&with, "page-")], [["3"], ["3"]]);
        assert_eq!(after(&without, "page-"), ["1", "2", "3"]);
    }
    "http-error" => a_request_is_handled_but_its_reply_is_an_error,
    r#"before syscall="send" on="client" port=80 nth=2 { http-error any=1 handled=#true }"#,
    |with, without| {
        assert_eq!(after(&with, "error: HTTP/1.1"), ["503 Service Unavailable"]);
        assert_eq!(after(&with, "url:/"), after(&without, "url:/"));
        assert_eq!(after(&with, "page-"), ["1", "3"]);
    }
    "connection-split" => one_read_gets_only_the_first_part_of_a_message,
    r#"at "100ms" { connection-split "client" at=4 }"#,
    |with, without| {
        assert_eq!(after(&with, "read-"), ["0123"; 6]);
        assert_eq!(after(&without, "read-"), ["0123456789"; 6]);
        assert_eq!(after(&with, "page-"), ["1", "2", "3"]);
    }
    "connection-split" => each_message_is_split_at_another_byte,
    r#"at "100ms" { connection-split "client" port=7 }"#,
    |with, _without| {
        let mut parts = after(&with, "read-");
        assert!(parts.iter().all(|it| !it.is_empty() && "0123456789".starts_with(it)), "{parts:?}");
        parts.dedup();
        assert!(parts.len() > 2, "{parts:?}");
    }
}
