//! Kills and partitions.

use crate::server::{JETSTREAM, NatsProcess};
use crate::support::*;

fn restart(server: &mut NatsProcess, proxy: &NatsProxy, delete_store: bool) {
    proxy.route(None);
    server.kill();
    if delete_store {
        std::fs::remove_dir_all(server.dir.path().join("store")).unwrap();
    }
    server.child = NatsProcess::spawn(server.dir.path());
    server.wait_for_port();
    proxy.route(Some(server));
}

#[test]
#[ignore = "merge: needs nats-server"]
fn a_running_job_survives_the_server_and_its_store() {
    let mut server = NatsProcess::start(JETSTREAM);
    let proxy = NatsProxy::new(&server);
    let campaign = NatsCampaign::start(&proxy.url, LONG);
    let worker = worker(&proxy.url, "w");
    for delete_store in [false, true] {
        let job = campaign.submit(b"");
        let lease = take(&worker);
        restart(&mut server, &proxy, delete_store);
        lease.complete("x".into());
        assert_eq!(campaign.event(), done(job, "x"));
    }
    let _worker = echo(worker);
    campaign.run(&[600_000]);
    assert_eq!(campaign.coordinator.status().reissued, 0);
    assert_eq!(
        ["lost the", "reconnected"].map(|words| campaign.notes_with(words)),
        [2, 2]
    );
}

#[test]
#[ignore = "merge: needs nats-server"]
fn a_busy_campaign_survives_repeated_kills_of_the_server() {
    let mut server = NatsProcess::start(JETSTREAM);
    let proxy = NatsProxy::new(&server);
    let campaign = NatsCampaign::start(&proxy.url, 2 * SHORT);
    let _workers =
        ["a", "b", "c"].map(|name| echo(connect_worker(&at(&proxy.url), name, 1, 2).unwrap()));
    let sizes: Vec<_> = (0..400)
        .map(|index| if index % 8 == 0 { 600_000 } else { index })
        .collect();
    std::thread::scope(|scope| {
        scope.spawn(|| campaign.run(&sizes));
        for round in 1..=6 {
            until(|| campaign.coordinator.status().completed >= 50 * round);
            restart(&mut server, &proxy, round % 2 == 0);
        }
    });
    assert_eq!(campaign.coordinator.status().completed, 400);
}

#[test]
#[ignore = "merge: needs nats-server"]
fn a_worker_that_is_cut_off_loses_its_job_and_rejoins() {
    for cut in [NatsProxy::sever, NatsProxy::partition] {
        let server = NatsProcess::start(JETSTREAM);
        let proxy = NatsProxy::new(&server);
        let campaign = NatsCampaign::start(&server.url(), SHORT);
        let worker = worker(&proxy.url, "w");
        let job = campaign.submit(b"x");
        let lease = take(&worker);
        cut(&proxy);
        until(|| campaign.coordinator.slots() == 0);
        assert_eq!(campaign.coordinator.status().queued, 1);
        proxy.route(Some(&server));
        until(|| lease.is_cancelled());
        let _worker = echo(worker);
        assert_eq!(campaign.event(), done(job, "x"));
        assert_eq!(campaign.notes_with("although worker w is alive"), 1);
    }
}

#[test]
#[ignore = "merge: needs nats-server"]
fn workers_drop_a_silent_campaign_and_rejoin_it() {
    for is_killed in [true, false] {
        let server = NatsProcess::start(JETSTREAM);
        let proxy = NatsProxy::new(&server);
        let campaign = NatsCampaign::start(&proxy.url, SHORT);
        let worker = worker(&server.url(), "w");
        let job = campaign.submit(b"x");
        let lease = take(&worker);
        if is_killed {
            proxy.sever();
            until(|| server.usage("streams") == 1);
        } else {
            proxy.partition();
        }
        until(|| lease.is_cancelled() && !campaign.coordinator.status().connected);
        proxy.route(Some(&server));
        let _worker = echo(worker);
        assert_eq!(campaign.event(), done(job, "x"));
    }
}

#[test]
#[ignore = "merge: needs nats-server"]
fn a_new_coordinator_removes_a_killed_one_and_gets_its_workers() {
    let server = NatsProcess::start(JETSTREAM);
    let proxy = NatsProxy::new(&server);
    let killed = NatsCampaign::start(&proxy.url, LONG);
    let _worker = echo(worker(&server.url(), "w"));
    killed.run(&[10]);
    proxy.sever();
    let ping = format!("chaosrun.{}.ping", server.campaign_id());
    let answer =
        || server.with_client(async |client| client.request(ping.clone(), "".into()).await);
    until(|| {
        answer().is_err_and(|error| error.kind() == async_nats::RequestErrorKind::NoResponders)
    });
    let campaign = NatsCampaign::start(&server.url(), LONG);
    assert_eq!(server.usage("streams"), 3);
    campaign.run(&[10]);
}

#[test]
#[ignore = "merge: needs nats-server"]
fn deleted_streams_are_recreated() {
    let server = NatsProcess::start(JETSTREAM);
    let campaign = NatsCampaign::start(&server.url(), SHORT);
    let _worker = echo(worker(&server.url(), "w"));
    campaign.run(&[10]);
    for kind in ["OBJ", "QUEUE"] {
        let delete = format!(
            "$JS.API.STREAM.DELETE.{kind}_chaosrun_{}",
            server.campaign_id()
        );
        assert_eq!(server.request(&delete, "")["success"], true);
        campaign.run(&[10]);
    }
}

#[test]
#[ignore = "merge: needs nats-server"]
fn a_worker_recreates_its_deleted_consumer() {
    let server = NatsProcess::start(JETSTREAM);
    let campaign = NatsCampaign::start(&server.url(), 2 * SHORT);
    let _worker = echo(worker(&server.url(), "w"));
    campaign.run(&[10]);
    let queue = format!("QUEUE_chaosrun_{}", server.campaign_id());
    let names = server.request(&format!("$JS.API.CONSUMER.NAMES.{queue}"), "");
    let mut names = names["consumers"].as_array().unwrap().iter();
    let name = names.find(|name| *name != "results").unwrap();
    let delete = format!("$JS.API.CONSUMER.DELETE.{queue}.{}", name.as_str().unwrap());
    assert_eq!(server.request(&delete, "")["success"], true);
    campaign.run(&[10]);
}
