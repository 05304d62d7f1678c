//! Error replies of databases and of gRPC, observed by the servers' own clients.

use crate::faults::pair::faults;
use crate::faults::requests::after;

/// A scenario with these two guests.
macro_rules! base {
    ($server:literal, $client:literal) => {
        concat!(
            r#"scenario "replies" schema=1 { kernel "debian"; guest "server" {"#,
            $server,
            r#"}; guest "client" {"#,
            $client,
            r#"}
            network "lan" latency="1ms"
            node "server" { guest "server"; disk "data" size="256MiB" filesystem="ext4" mount="/data"; network "lan" }
            node "client" { guest "client"; network "lan" }
            FAULTS
            ready within="2m"
            run duration="4s" seed=1
            }"#
        )
    };
}

mod postgres {
    use super::*;

    // psql sends simple queries, and pgbench binds prepared statements.
    const BASE: &str = base!(
        r#"
        packages "postgresql-15"
        without "postgresql-common" "postgresql-client-common" "libllvm14" "/usr/lib/postgresql/15/lib/bitcode"
        env PATH="/usr/lib/postgresql/15/bin:/usr/bin:/bin"
        file "/start" from="../scenarios/services/postgres.sh" mode="0755"
        file "/trust" content="host all all all trust"
        command "/start"; user "postgres"; cwd "/data/main"; ready port=5432
        "#,
        r#"
        packages "postgresql-15"
        without "postgresql-common" "postgresql-client-common" "libllvm14" "/usr/lib/postgresql/15/lib/bitcode"
        env PATH="/usr/lib/postgresql/15/bin:/usr/bin:/bin" PGHOST="{ip:server}" PGUSER="postgres"
        file "/script" content="BEGIN;\nINSERT INTO t VALUES (:client_id);\nCOMMIT;\n\
            \\shell echo committed\n\\sleep 300 ms\n"
        command "sh" "-c" "until pg_isready -q; do sleep 1; done; psql -c 'CREATE TABLE t (a int)'; \
            chaosrun-guest ready; sleep 0.5; \
            psql -At -v VERBOSITY=verbose -c BEGIN -c 'INSERT INTO t VALUES (1)' \
                -c '\\! echo inserted; sleep 0.3' -c 'UPDATE t SET a = 2' \
                -c COMMIT -c \"SELECT 'rows: ' || count(*) FROM t\"; \
            pgbench -n -f /script -t 2 -M prepared --max-tries=2; sleep 9"
        "#
    );

    faults! { nightly BASE;
        "sql-error" => a_conflict_rolls_the_transaction_back_and_the_connection_goes_on,
        r#"after console="inserted" on="client" { sql-error "client" }"#,
        |with, without| {
            let errors = after(&with, "ERROR:  40001:");
            assert_eq!(errors, ["could not serialize access due to concurrent update"]);
            assert_eq!([after(&with, "rows:"), after(&without, "rows:")], [["0"], ["1"]]);
        }
        "sql-error" => pgbench_retries_a_prepared_statement_after_a_deadlock,
        r#"after console="committed" on="client" { sql-error "client" deadlock=#true }"#,
        |with, without| {
            assert_eq!(after(&with, "actually processed:"), ["2/2"], "{}", with.consoles());
            let retries = [&with, &without].map(|it| after(it, "total number of retries:"));
            assert_eq!(retries, [["1"], ["0"]]);
        }
    }
}

mod mariadb {
    use super::*;

    const BASE: &str = base!(
        r#"
        packages "mariadb-server-core" "e2fsprogs"
        file "/start" from="../scenarios/services/mariadb.sh" mode="0755"
        command "/start" "--innodb-log-file-size=4M" "--innodb-buffer-pool-size=8M"
        user "mysql"; cwd "/data/db"; ready port=3306
        "#,
        r#"
        packages "mariadb-client-core"
        file "/script" content="BEGIN;\nINSERT INTO t VALUES (1);\nSELECT 'inserted';\nDO sleep(0.5);\n\
            UPDATE t SET a = 2 WHERE a = 1;\nCOMMIT;\nSELECT concat('rows: ', count(*)) FROM t;\n"
        command "sh" "-c" "until mariadb -h $0 -e 'CREATE DATABASE d; CREATE TABLE d.t (a int)'; do sleep 1; done; \
            chaosrun-guest ready; sleep 0.5; mariadb -h $0 --force --skip-reconnect -Nn d </script; sleep 9" \
            "{ip:server}"
        "#
    );

    faults! { nightly BASE;
        "sql-error" => a_deadlock_rolls_the_transaction_back_and_the_connection_goes_on,
        r#"after console="inserted" on="client" { sql-error "client" }"#,
        |with, without| {
            let errors = after(&with, "ERROR 1213 (40001) at line 5:");
            assert_eq!(errors, ["Deadlock found when trying to get lock; try restarting transaction"]);
            assert_eq!([after(&with, "rows:"), after(&without, "rows:")], [["0"], ["1"]]);
        }
    }
}

mod grpc {
    use super::*;

    const BASE: &str = base!(
        r#"
        packages "etcd-server"
        command "etcd" "--data-dir=/data/etcd" "--listen-client-urls=http://0.0.0.0:2379"
        args "--advertise-client-urls=http://{ip}:2379"
        ready port=2379
        "#,
        r#"
        packages "etcd-client"
        env ETCDCTL_ENDPOINTS="{ip:server}:2379"
        command "sh" "-c" "until etcdctl put key old; do sleep 1; done; chaosrun-guest ready; sleep 0.5; \
            etcdctl put key new; echo value: $(etcdctl get key --print-value-only); sleep 9"
        "#
    );

    faults! { nightly BASE;
        "http-error" => a_call_is_unavailable_and_the_server_never_sees_it,
        r#"at "100ms" { http-error "client" }"#,
        |with, without| {
            assert!(with.consoles().contains("code = Unavailable"), "{}", with.consoles());
            assert_eq!([after(&with, "value:"), after(&without, "value:")], [["old"], ["new"]]);
        }
        "http-error" => a_call_is_unavailable_although_the_server_has_handled_it,
        r#"at "100ms" { http-error "client" handled=#true }"#,
        |with, _without| {
            assert!(with.consoles().contains("code = Unavailable"), "{}", with.consoles());
            assert_eq!(after(&with, "value:"), ["new"]);
        }
    }
}

pub const TESTED: &[&[&str]] = &[postgres::TESTED, mariadb::TESTED, grpc::TESTED];
