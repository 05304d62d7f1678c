//! Sizes, the server's limits, and cleanup.

use futures_util::StreamExt;
use tokio::io::AsyncReadExt;

use crate::server::{JETSTREAM, NatsProcess};
use crate::support::*;

fn with_account_limit(limit: &str) -> NatsProcess {
    NatsProcess::start(&format!(
        "{JETSTREAM}no_auth_user: u\n\
         accounts {{ A {{ jetstream {{ {limit} }}, users: [{{user: u, password: p}}] }} }}"
    ))
}

#[test]
#[ignore = "merge: needs nats-server"]
fn a_worker_outlives_campaigns_and_they_leave_nothing_behind() {
    let server = NatsProcess::start(JETSTREAM);
    let _worker = echo(worker(&server.url(), "w"));
    for _ in 0..3 {
        NatsCampaign::start(&server.url(), LONG).run(&[
            0,
            1,
            1,
            512 << 10,
            (512 << 10) + 1,
            3 << 20,
        ]);
        until(|| ["streams", "consumers", "storage"].map(|what| server.usage(what)) == [1, 0, 0]);
    }
}

#[test]
#[ignore = "merge: needs nats-server"]
fn a_campaign_moves_far_more_data_than_the_store_holds() {
    let server = NatsProcess::start("jetstream { store_dir: store, max_file_store: 16MB }");
    let campaign = NatsCampaign::start(&server.url(), 5 * SHORT);
    let _worker = echo(worker(&server.url(), "w"));
    campaign.run(&[400_000, 600_000].repeat(40));
    // Only the artifact of 50,000 bytes stays.
    until(|| server.usage("storage") < 52_000);
}

#[test]
#[ignore = "merge: needs nats-server"]
fn chunks_adapt_to_max_payload() {
    let server = NatsProcess::start(&format!("{JETSTREAM}max_payload: 4096"));
    let _worker = echo(worker(&server.url(), "w"));
    NatsCampaign::start(&server.url(), LONG).run(&[3072, 3073, 4096, 200_000]);
    let server = NatsProcess::start(&format!("{JETSTREAM}max_payload: 512"));
    assert_error(
        NatsCampaign::connect(&at(&server.url()), LONG, 0),
        "max_payload",
        "512",
    );
}

#[test]
#[ignore = "merge: needs nats-server"]
fn a_full_store_ends_the_campaign_whoever_fills_it() {
    let small = NatsProcess::start("jetstream { store_dir: store, max_file_store: 2MB }");
    for server in [small, with_account_limit("max_file: 2MB")] {
        let worker = worker(&server.url(), "w");
        let mut campaign = NatsCampaign::start(&server.url(), LONG);
        campaign.artifact = campaign.coordinator.add_artifact(noise(4 << 20));
        campaign.submit(b"");
        assert_error(
            campaign.coordinator.poll(DEADLINE),
            "store_full",
            "resource",
        );
        drop(campaign);

        let campaign = NatsCampaign::start(&server.url(), LONG);
        campaign.submit(b"");
        take(&worker).complete(noise(4 << 20));
        assert_error(
            campaign.coordinator.poll(DEADLINE),
            "store_full",
            "worker w",
        );
        drop(campaign);

        let _worker = echo(worker);
        NatsCampaign::start(&server.url(), LONG).run(&[1000]);
    }
}

#[test]
#[ignore = "merge: needs nats-server"]
fn limits_on_streams_and_consumers_are_named() {
    let server = with_account_limit("max_streams: 2");
    assert_error(
        NatsCampaign::connect(&at(&server.url()), LONG, 0),
        "limit",
        "streams",
    );
    until(|| server.usage("streams") == 1);

    let server = with_account_limit("max_streams: 3, max_consumers: 2");
    let campaign = NatsCampaign::start(&server.url(), LONG);
    let _first = echo(campaign.join(&server.url(), "first"));
    assert_error(
        worker(&server.url(), "second").next(DEADLINE),
        "limit",
        "consumers",
    );
    until(|| campaign.notes_with("worker second left: a JetStream limit") == 1);
    campaign.run(&[600_000]);
}

#[test]
#[ignore = "merge: needs nats-server"]
fn an_artifact_is_a_standard_object_and_is_uploaded_again_if_corrupt() {
    let server = NatsProcess::start(JETSTREAM);
    let campaign = NatsCampaign::start(&server.url(), LONG);
    let _worker = echo(worker(&server.url(), "w"));
    campaign.run(&[10]);
    let bucket = format!("chaosrun_{}", server.campaign_id());
    let upload = server.with_client(async |client| {
        let store = async_nats::jetstream::new(client)
            .get_object_store(&bucket)
            .await
            .unwrap();
        let info = store.list().await.unwrap().next().await.unwrap().unwrap();
        let mut bytes = Vec::new();
        store
            .get(&info.name)
            .await
            .unwrap()
            .read_to_end(&mut bytes)
            .await
            .unwrap();
        assert!(bytes == noise(50_000));
        info.nuid
    });
    server.request(&format!("$JS.API.STREAM.PURGE.OBJ_{bucket}"), "");
    server.request(&format!("$O.{bucket}.C.{upload}"), vec![0; 50_000]);
    campaign.run(&[10]);
    assert_eq!(campaign.coordinator.status().reissued, 1);
}

/// A server with a full disk stops acknowledging writes. The stream option `no_ack` imitates that.
fn write_without_acknowledgement(by_worker: bool) {
    let server = NatsProcess::start(JETSTREAM);
    let campaign = NatsCampaign::start(&server.url(), 2 * SHORT);
    let worker = worker(&server.url(), "w");
    campaign.submit(b"");
    let lease = take(&worker);
    let stream = format!("OBJ_chaosrun_{}", server.campaign_id());
    let mut config = server.request(&format!("$JS.API.STREAM.INFO.{stream}"), "")["config"].take();
    config["no_ack"] = true.into();
    server.request(
        &format!("$JS.API.STREAM.UPDATE.{stream}"),
        config.to_string(),
    );
    if by_worker {
        lease.complete(noise(600_000));
    } else {
        lease.complete(Vec::new());
        campaign.event();
        campaign.submit(&noise(600_000));
    }
    assert_error(
        campaign.coordinator.poll(DEADLINE),
        "store_full",
        "disk is probably full",
    );
}

#[test]
#[ignore = "merge: needs nats-server"]
fn unacknowledged_writes_are_reported_as_a_full_disk() {
    std::thread::scope(|scope| {
        scope.spawn(|| write_without_acknowledgement(true));
        write_without_acknowledgement(false);
    });
}
