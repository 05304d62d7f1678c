//! The workload `key-value`. Each cycle verifies the store, loads it, reopens it and verifies it again.

use std::time::Duration;

use chaosrun_sdk::random;
use chaosrun_sdk::serde_json::json;

use super::adapter::{AdapterProcess, KeyValues};
use super::load::{KEYS, LoadGenerator, StoreRequest};
use super::{StoreDriver, StoreProblem};

/// The steps after a crash, and after an error. They show whether the store still takes writes.
const SHORT_LOAD: u64 = 3;
/// The most steps in a cycle of a workload without an end, and the pause after each.
const MAX_CYCLE: u64 = 100;
const PAUSE: Duration = Duration::from_millis(10);
/// Checkpoints and compactions often run every 30 or 60 seconds. Idle virtual time costs little.
const REST: Duration = Duration::from_secs(65);

struct KeyValueDriver<'a, 'd> {
    driver: &'d mut StoreDriver<'a>,
    load: LoadGenerator<'a>,
    is_endless: bool,
}

pub fn drive(driver: &mut StoreDriver<'_>, is_first: bool) {
    let (operations, concurrency) = (
        driver.settings["operations"].as_u64(),
        driver.settings["concurrency"].as_u64(),
    );
    let load = LoadGenerator::new(random::u64(), driver.directory, concurrency.unwrap_or(1));
    let mut store = KeyValueDriver {
        driver,
        load,
        is_endless: operations.is_none(),
    };
    let (mut steps, mut adapter) = (operations.filter(|_| is_first).unwrap_or(SHORT_LOAD), None);
    loop {
        match store.cycle(adapter.take(), steps) {
            // Closing it could hide a failure that nothing would verify.
            Ok(Some(open)) if !store.is_endless => return std::mem::forget(open),
            Ok(open) => adapter = open,
            Err(problem) => store.driver.fail(problem),
        }
        steps = match adapter {
            Some(_) => 1 + store.load.below(MAX_CYCLE),
            None => {
                store.driver.back_off();
                SHORT_LOAD
            }
        };
    }
}

impl KeyValueDriver<'_, '_> {
    fn open(&mut self, scans: bool) -> Result<AdapterProcess, StoreProblem> {
        let (mut adapter, supported) = AdapterProcess::open(self.driver)?;
        self.driver
            .report("opened", json!({ "supports": supported }));
        self.load.supported = supported;
        self.verify(&mut adapter, scans)?;
        Ok(adapter)
    }

    fn report_read(&self, values: &KeyValues) {
        if !values.is_empty() {
            self.driver.report("read", json!({ "values": values }));
        }
    }

    /// Reads all keys: with one request if it `scans` and the adapter can, and otherwise one by one.
    fn verify(&mut self, adapter: &mut AdapterProcess, scans: bool) -> Result<(), StoreProblem> {
        let (mut values, mut requests) = (KeyValues::new(), vec![StoreRequest::Scan]);
        if !scans || !self.load.supports("scan") {
            requests = (0..KEYS).map(StoreRequest::Get).collect();
        }
        for request in requests {
            values.extend(adapter.exchange(self.driver, &[request])??);
        }
        self.report_read(&values);
        Ok(())
    }

    /// Returns the open store, or `None` if it has answered with an error.
    fn cycle(
        &mut self,
        adapter: Option<AdapterProcess>,
        steps: u64,
    ) -> Result<Option<AdapterProcess>, StoreProblem> {
        let mut adapter = adapter.map_or_else(|| self.open(false), Ok)?;
        let (mut step, mut end, mut has_failed) = (0, self.load.length(steps), false);
        while step < end {
            if !self.is_endless && !has_failed && LoadGenerator::rests_before(step, steps) {
                std::thread::sleep(REST);
            }
            let requests = self.load.step(step, if has_failed { 0 } else { steps });
            step += 1;
            match adapter.exchange(self.driver, &requests)? {
                Ok(values) => self.report_read(&values),
                // The adapter has no store left to go on with.
                Err(problem) if matches!(requests[..], [StoreRequest::Reopen]) => {
                    return Err(problem);
                }
                Err(problem) => {
                    self.driver.fail(problem);
                    if !std::mem::replace(&mut has_failed, true) {
                        end = step + SHORT_LOAD;
                    }
                }
            }
            if self.is_endless {
                std::thread::sleep(PAUSE);
            }
        }
        self.driver.offer_crash();
        if has_failed {
            return adapter.close(self.driver).map(|()| None);
        }
        let needs_disk = self.driver.canary.is_some() || self.driver.has_stale_cache;
        if steps == SHORT_LOAD && self.load.supports("reopen") && !needs_disk {
            // This saves the start of a process, which can cost more than all the rest.
            adapter.exchange(self.driver, &[StoreRequest::Reopen])??;
            self.verify(&mut adapter, true)?;
        } else {
            adapter.close(self.driver)?;
            self.driver.strike_canary();
            self.driver.evict();
            adapter = self.open(true)?;
        }
        self.driver.report_verified();
        Ok(Some(adapter))
    }
}
