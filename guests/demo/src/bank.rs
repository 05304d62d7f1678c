//! A bank that makes random transfers. It demonstrates assertions with details, random numbers,
//! events, published values, histories and fault points.

use chaosrun_sdk::random::{self, ChaosRng};
use chaosrun_sdk::{
    assert_always, assert_always_greater_than, assert_always_greater_than_or_equal_to,
    assert_always_less_than, assert_always_less_than_or_equal_to, assert_always_or_unreachable,
    assert_always_some, assert_sometimes, assert_sometimes_all, assert_sometimes_greater_than,
    assert_sometimes_greater_than_or_equal_to, assert_sometimes_less_than,
    assert_sometimes_less_than_or_equal_to, buggify, history, lifecycle, publish,
};
use rand_core::Rng;
use serde_json::json;

const ACCOUNTS: usize = 4;
const START: i64 = 100;
const TOTAL: i64 = ACCOUNTS as i64 * START;

/// The account balances and the number of completed transfers.
struct Bank {
    accounts: [i64; ACCOUNTS],
    transfers: u64,
}

/// Attempts `iterations` random transfers.
pub fn run(iterations: u64) {
    let mut bank = Bank {
        accounts: [START; ACCOUNTS],
        transfers: 0,
    };
    // A named stream is independent: random numbers that other parts of the program draw do not
    // affect it, in this run or in a replay.
    let mut amounts = ChaosRng::named("amounts");
    for number in 0..iterations {
        // chaosrun decides the result of `choice` and related functions, and varies it between
        // runs.
        let accounts = [0, 1, 2, 3];
        let from = random::choice(&accounts).copied().unwrap_or_default();
        let to = random::choice_from(
            accounts
                .into_iter()
                .filter(|a| *a != from)
                .collect::<Vec<_>>(),
        );
        // `ChaosRng` works with any code that takes a `rand` generator.
        let amount = (amounts.next_u32() % 60) as i64;
        bank.transfer(from, to.unwrap_or_default(), amount);
        bank.check();
        if number % 10 == 0 {
            bank.balance_sheet(number);
        }
    }
    bank.extremes();
}

impl Bank {
    /// Transfers `amount`, unless the source account has too little money.
    fn transfer(&mut self, from: usize, to: usize, amount: i64) {
        // A history records a client's requests and their results, which a scenario can check with
        // `linearizable "bank"`. Here, each transfer writes the number of transfers to a register.
        history::invoke("bank", 0, "write", None, &(self.transfers + 1));
        if self.accounts[from] < amount {
            history::fail("bank", 0, "write", None, &"not enough money");
            return;
        }
        self.accounts[from] -= amount;
        // A fault point makes rare but legal behavior frequent enough to be tested. It is never
        // taken outside chaosrun.
        if buggify!("the teller drops a coin and picks it up", 1, 10) {
            std::thread::yield_now();
        }
        self.accounts[to] += amount;
        self.transfers += 1;
        history::ok("bank", 0, "write", None, &self.transfers);
        // Checkers track published values: `monotonic "transfers"`, `progress "transfers"`.
        publish("transfers", self.transfers);
    }

    /// Asserts the invariants that hold between transfers.
    fn check(&self) {
        let total: i64 = self.accounts.iter().sum();
        // This must be reached, and must hold every time. The report shows the details on failure.
        // They are evaluated only on the first success and on reported failures.
        assert_always!(
            total == TOTAL,
            "the bank neither makes nor loses money",
            &json!({ "accounts": self.accounts })
        );
        for balance in self.accounts {
            // Comparison assertions report both operands.
            assert_always_greater_than_or_equal_to!(balance, 0, "no account is overdrawn");
            assert_always_less_than_or_equal_to!(
                balance,
                TOTAL,
                "no account has more than there is"
            );
            assert_always_greater_than!(balance, -1, "a balance is not negative");
            assert_always_less_than!(
                balance,
                TOTAL + 1,
                "a balance is below what there cannot be"
            );
        }
        // This must hold at least once, which shows that the test reaches interesting states.
        assert_sometimes!(
            self.accounts[0] != START,
            "the first account changes",
            &json!({ "balance": self.accounts[0] })
        );
        // At least one of several conditions must hold every time; all of several must hold
        // together at least once.
        assert_always_some!(
            { first: self.accounts[0] >= START, others: self.accounts[0] < START },
            "the first account has at least its start or less"
        );
        assert_sometimes_all!(
            { moved: self.transfers > 0, whole: total == TOTAL },
            "money moves and is still all there"
        );
    }

    /// Audits the bank, which the history records as a read of the register.
    fn balance_sheet(&self, number: u64) {
        // If the function returns early, the guard records the outcome as unknown (`info`).
        let read = history::begin("bank", 0, "read", None, &());
        read.ok(&self.transfers);
        // A scenario can trigger faults on an event: `after "audit" { ... }`.
        lifecycle::send_event(
            "audit",
            &json!({ "number": number, "accounts": self.accounts }),
        );
        if self.accounts.contains(&TOTAL) {
            // This must hold if it is reached, but need not be reached.
            assert_always_or_unreachable!(
                self.accounts.iter().filter(|a| **a == 0).count() == ACCOUNTS - 1,
                "who has everything leaves nothing to the others"
            );
        }
    }

    /// Makes assertions about the final state of the run.
    fn extremes(&self) {
        let highest = self.accounts.iter().max().copied().unwrap_or_default();
        let lowest = self.accounts.iter().min().copied().unwrap_or_default();
        assert_sometimes_greater_than_or_equal_to!(
            highest,
            START,
            "an account gains, or none does"
        );
        assert_sometimes_less_than_or_equal_to!(lowest, START, "an account loses, or none does");
        // `fill` draws one random number for every eight bytes.
        let mut bytes = [0; 16];
        random::fill(&mut bytes);
        let ones: u32 = bytes.iter().map(|byte| byte.count_ones()).sum();
        assert_sometimes_greater_than!(ones, 0, "of many random bits one is set");
        assert_sometimes_less_than!(ones, 128, "of many random bits one is clear");
    }
}
