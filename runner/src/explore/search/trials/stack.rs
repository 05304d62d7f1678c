//! The steps of a stack's next trial.
//!
//! A restart can repair what an earlier fault has broken, such as a consumer that has given up. So a trial
//! has its restarts first, then a start without a dependency and a long outage or pause, and last the other
//! faults.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat_n;

use chaosrun_language::plan::Plan;
use chaosrun_policies::trials::stack::has_stack_trials;
use chaosrun_policies::trials::stack::weights::{
    self, MAX_UNNAMED_MOMENTS, OPENING, OPENING_TURNS, OUTAGE_INSTRUCTIONS, RARE_STEPS,
    ROUTINE_INTERVALS, SHORTEST_OUTAGE_S, TRIALS_PER_DOUBLING, TURNS,
};
use chaosrun_policies::trials::{
    MAX_MOMENTS, Moment, MomentKind, SeenRequest, StackFault, TrialAim, TrialFault, TrialRecord,
    TrialStep, replicas_of,
};
use chaosrun_vmm::tape::Stream;
use serde::{Deserialize, Serialize};

use super::list::key_of;
use super::{TrialTable, moment_key};

const SECOND_NS: u64 = 1_000_000_000;
/// The time that the turns of a trial may take, if services are slow to restart.
const TURNS_NS: u64 = 300 * SECOND_NS;
/// An entry that has been tried comes again only if it is this many times better than an untried one.
const REPEAT_FACTOR: u64 = 16;
/// Beside requests with a name, other messages are mostly parts of those or of a login. They get this part
/// of a weight.
const UNNAMED_DIVISOR: u64 = 6;
/// A service that others depend on gets this many times as many long faults.
const DEPENDENCY_FACTOR: u64 = 4;
/// The most calls that a trap lets pass.
const MAX_SKIP: u64 = 3;
const START: TrialFault = TrialFault::Stack(StackFault::StartWithoutPeer);
const OUTAGE: TrialFault = TrialFault::Stack(StackFault::LongOutage);
const PAUSE: TrialFault = TrialFault::Stack(StackFault::LongPause);

/// What the search knows about a stack. A service is the first of its replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StackTable {
    downtime_s: u32,
    /// By the keys of their moments.
    pub requests: BTreeMap<u64, SeenRequest>,
    /// The pairs of a service and one that it waits for, or sends to.
    dependencies: BTreeSet<(usize, usize)>,
    /// For each node, the first that has its image and command.
    kinds: Vec<usize>,
    /// How often each entry has waited in vain for a reply.
    misses: BTreeMap<u64, u32>,
    /// The last long outage of each service: its seconds, and the instructions for each of those.
    outages: BTreeMap<usize, (u32, u64)>,
}

impl StackTable {
    pub fn for_plan(plan: &Plan) -> Option<Self> {
        let service = |node| replicas_of(plan, node).next();
        let declared = plan.nodes.iter().enumerate().flat_map(|(node, spec)| {
            spec.depends_on.iter().filter_map(move |dependency| {
                let other = plan
                    .nodes
                    .iter()
                    .position(|it| it.name == dependency.node)?;
                service(node).zip(service(other))
            })
        });
        let programs = |node: usize| {
            plan.nodes[node].workloads.iter().map(|it| {
                let guest = plan.guests.get(&it.guest);
                (guest.map(|it| (&it.program, &it.command)), &it.args)
            })
        };
        let nodes = 0..plan.nodes.len();
        let kind_of = |node| {
            (0..node)
                .find(|it| programs(*it).eq(programs(node)))
                .unwrap_or(node)
        };
        has_stack_trials(plan).then(|| Self {
            kinds: nodes.map(kind_of).collect(),
            downtime_s: plan.faults.deployment.downtime_ns.div_ceil(SECOND_NS) as u32,
            dependencies: declared.collect(),
            ..Self::default()
        })
    }

    fn is_dependency(&self, node: usize) -> bool {
        self.dependencies.iter().any(|(_, peer)| *peer == node)
    }

    pub fn finish(&mut self, steps: &[[u32; 4]], record: &TrialRecord, marks: &[u64]) {
        for request in &record.requests {
            if self.requests.len() < MAX_MOMENTS {
                let pairs = request.servers.iter().map(|it| (request.moment.node, *it));
                self.dependencies.extend(pairs);
                let known = self.requests.entry(moment_key(request.moment));
                known.or_insert_with(|| request.clone());
            }
        }
        for step in &record.missed {
            let count = self.misses.entry(key_of(*step)).or_default();
            *count = count.saturating_add(1);
        }
        for (injected, span) in record.injected.iter().zip(marks.windows(2)) {
            let step = injected
                .step
                .and_then(|it| TrialStep::try_from(*steps.get(it)?).ok());
            if let Some(step) = step.filter(|it| it.fault == OUTAGE)
                && let TrialAim::Lasting(seconds @ 1..) = step.aim
            {
                let rate = span[1].saturating_sub(span[0]) / u64::from(seconds);
                self.outages.insert(step.node, (seconds, rate));
            }
        }
    }
}

/// An entry that a trial may take.
#[derive(Clone, Copy)]
struct StackOffer {
    step: TrialStep,
    weight: u64,
    /// Its tries, including those that are planned or have missed.
    tries: u64,
    /// The service and its peer. `None` stands for any service, and for a disk.
    route: [Option<usize>; 2],
    /// Changes its rank by up to a factor of two.
    luck: u64,
}

/// The entries of one trial, and the tries that they share.
#[derive(Default)]
struct StackOffers {
    all: Vec<StackOffer>,
    /// The tries of all classes at each site, and those of each class on each route.
    at_sites: BTreeMap<(usize, u32), u64>,
    on_routes: BTreeMap<(u32, [Option<usize>; 2]), u64>,
}

impl StackOffers {
    fn add(&mut self, offer: StackOffer) {
        self.count(offer, offer.tries);
        self.all.push(offer);
    }

    fn count(&mut self, offer: StackOffer, tries: u64) {
        if let TrialAim::Call(site, _) = offer.step.aim {
            *self.at_sites.entry((offer.step.node, site)).or_default() += tries;
        }
        *self
            .on_routes
            .entry((offer.step.fault.into(), offer.route))
            .or_default() += tries;
    }

    /// Lower is better.
    fn rank(&self, offer: &StackOffer, cost: u64) -> u64 {
        let (repeats, at_site) = match offer.step.aim {
            // The trial aims each of these at another request.
            TrialAim::Request => (0, 0),
            TrialAim::Call(site, _) => (offer.tries, self.at_sites[&(offer.step.node, site)]),
            _ => (offer.tries, 0),
        };
        let factors = [
            1 + REPEAT_FACTOR * repeats,
            4 + at_site,
            1 + self.on_routes[&(offer.step.fault.into(), offer.route)],
            offer.luck,
        ];
        factors.into_iter().fold(cost, u64::saturating_mul) / offer.weight.max(1)
    }

    /// Takes the best entry among those that are `wanted`.
    fn take(
        &mut self,
        wanted: impl Fn(&StackOffer) -> bool,
        cost_of: impl Fn(TrialFault) -> u64,
    ) -> Option<TrialStep> {
        let candidates = self.all.iter().enumerate().filter(|(_, it)| wanted(it));
        let (index, &offer) =
            candidates.min_by_key(|(_, it)| self.rank(it, cost_of(it.step.fault)))?;
        self.count(offer, 1);
        self.all[index].tries += 1;
        Some(offer.step)
    }
}

impl TrialTable {
    /// The most time that a trial of a stack adds to the scenario's faults.
    pub fn stack_extension_ns(&self) -> Option<u64> {
        let downtime_ns = u64::from(self.stack.as_ref()?.downtime_s) * SECOND_NS;
        // The wait after an outage is as long as the outage.
        Some(TURNS_NS + 2 * downtime_ns)
    }

    /// Whether a class can slow down a dependency of a starting service. If that then exits, its restart
    /// policy must start it again.
    pub(super) fn slows_start(&self, node: usize, fault: TrialFault) -> bool {
        matches!(
            fault,
            TrialFault::Stack(StackFault::LateRequest | StackFault::SlowLookup)
        ) && self.allows(node, START)
    }

    /// Whether a step waits for a moment of a service's start.
    fn is_at_start(&self, step: TrialStep) -> bool {
        self.moments.values().any(|it| {
            it.is_in_start
                && it.moment.node == step.node
                && matches!(step.aim, TrialAim::Call(site, _) if site == it.moment.id)
        })
    }

    /// A step, or in place of a service's first graceful restart, one of each replica in turn.
    fn rolled_out(&self, step: TrialStep) -> Vec<TrialStep> {
        let is_deployment = (step.fault, step.aim) == (TrialFault::RESTART, TrialAim::Leader);
        let aimed = |node: &usize| TrialStep {
            aim: TrialAim::Replica(*node),
            ..step
        };
        match self.groups.iter().find(|it| it.nodes[0] == step.node) {
            Some(group) if is_deployment => group.nodes.iter().take(TURNS).map(aimed).collect(),
            _ => vec![step],
        }
    }

    /// Whether a stack has enough moments like this new one.
    pub(super) fn is_crowded_out(&self, new: Moment) -> bool {
        let Some(stack) = &self.stack else {
            return false;
        };
        let crowd_of = |moment: Moment| {
            let request = stack.requests.get(&moment_key(moment));
            (
                moment.node,
                moment.kind,
                request.and_then(SeenRequest::server),
            )
        };
        let alike = self
            .moments
            .values()
            .filter(|it| crowd_of(it.moment) == crowd_of(new));
        !matches!(
            new.kind,
            MomentKind::Request | MomentKind::HttpRequest | MomentKind::SqlRequest
        ) && alike.count() >= MAX_UNNAMED_MOMENTS
    }

    /// The long outages and pauses, and the starts without a dependency. They wait for the first trial, which
    /// shows who sends to whom. Services that are alike or send to each other may be members of one cluster,
    /// which need not survive the loss of two.
    pub(super) fn long_steps(&self) -> Vec<TrialStep> {
        let Some(stack) = self.stack.as_ref().filter(|_| self.finished.trials > 0) else {
            return Vec::new();
        };
        let starts = stack.dependencies.iter().filter(|&&(node, peer)| {
            self.allows(node, START)
                && self.allows(peer, TrialFault::KILL)
                && !stack.dependencies.contains(&(peer, node))
                && stack.kinds.get(node) != stack.kinds.get(peer)
                && self.groups.iter().any(|it| it.nodes == [peer])
        });
        let starts = starts.map(|&(node, peer)| TrialStep::new(START, node, TrialAim::Peer(peer)));
        let services = self.groups.iter().map(|it| it.nodes[0]);
        // A dependency that is down refuses at once. Only one that hangs makes every client time out.
        let pause = TrialAim::Lasting(SHORTEST_OUTAGE_S.min(stack.downtime_s));
        let pauses = (services.clone())
            .filter(|node| stack.is_dependency(*node) && self.allows(*node, PAUSE))
            .map(|node| TrialStep::new(PAUSE, node, pause));
        let outages = services
            .filter(|node| self.allows(*node, OUTAGE))
            .map(|node| {
                let seconds = self.affordable_seconds(stack, node).max(SHORTEST_OUTAGE_S);
                TrialStep::new(
                    OUTAGE,
                    node,
                    TrialAim::Lasting(seconds.min(stack.downtime_s)),
                )
            });
        starts.chain(outages).chain(pauses).collect()
    }

    /// How long a service can be away at the usual cost, going by its own last outage or the costliest one.
    fn affordable_seconds(&self, stack: &StackTable, node: usize) -> u32 {
        let own = stack.outages.get(&node);
        let Some((_, rate)) = own.or(stack.outages.values().max_by_key(|(_, rate)| *rate)) else {
            return 0;
        };
        let instructions =
            OUTAGE_INSTRUCTIONS << (self.finished.trials / TRIALS_PER_DOUBLING).min(16);
        u32::try_from(instructions / (*rate).max(1)).unwrap_or(u32::MAX)
    }

    /// A step that leaves the choice of a request to its trial, if some service allows the class.
    fn at_any_request(&self, fault: TrialFault) -> Option<TrialStep> {
        let group = self.groups.iter().find(|it| it.faults.contains(&fault))?;
        Some(TrialStep::new(fault, group.nodes[0], TrialAim::Request))
    }

    /// The fixed steps of the first trial.
    fn opening(&self) -> Vec<TrialStep> {
        let faults = OPENING
            .into_iter()
            .flat_map(|(fault, count)| repeat_n(fault, count));
        faults.filter_map(|it| self.at_any_request(it)).collect()
    }

    fn stack_offers(
        &self,
        stack: &StackTable,
        pending: &[TrialStep],
        draws: &mut Stream,
    ) -> StackOffers {
        let mut offers = StackOffers::default();
        let mut add = |step: TrialStep, weight, route| {
            let key = key_of(step);
            let planned = pending.iter().filter(|it| key_of(**it) == key).count() as u64;
            let missed = u64::from(stack.misses.get(&key).copied().unwrap_or(0));
            let is_foreign = self.island.is_some_and(|(own, count)| key % count != own);
            offers.add(StackOffer {
                step,
                weight,
                tries: u64::from(self.list.tries(key)) + planned + missed + u64::from(is_foreign),
                route,
                luck: draws.range(256, 512),
            });
        };
        for (step, weight) in self.singles() {
            add(step, weight, [None; 2]);
        }
        for step in self.long_steps() {
            let factor = if stack.is_dependency(step.node) && step.fault != START {
                DEPENDENCY_FACTOR
            } else {
                1
            };
            add(step, factor, [None; 2]);
        }
        if self.finished.trials == 0 {
            for &(fault, _, weight) in &weights::AT_REQUESTS {
                if let Some(step) = self.at_any_request(fault).filter(|_| fault != PAUSE) {
                    add(step, weight, [None; 2]);
                }
            }
        }
        for (key, known) in &self.moments {
            let server = stack.requests.get(key).and_then(SeenRequest::server);
            let is_rare = known.intervals < ROUTINE_INTERVALS * u64::from(known.seen.trials);
            let is_named = |it: &&SeenRequest| it.moment.kind != MomentKind::Message;
            let mut named = stack.requests.values().filter(is_named);
            let is_minor = known.moment.kind == MomentKind::Message
                && named.any(|it| (it.moment.node, it.server()) == (known.moment.node, server));
            let divisor = if is_minor { UNNAMED_DIVISOR } else { 1 };
            // One name can stand for several requests in a row, as `SELECT` does.
            let row = known.occurrences / known.rows.max(1);
            let max_skip = row.saturating_sub(1).min(MAX_SKIP) as u8;
            for (step, weight) in self.interruptions(known) {
                let route = [Some(step.node), server];
                add(
                    TrialStep {
                        is_rare,
                        max_skip,
                        ..step
                    },
                    weight.div_ceil(divisor),
                    route,
                );
            }
        }
        offers
    }

    /// Chooses the steps of a trial, if the table is that of a stack. The `pending` steps are those of the
    /// trials that have not finished.
    pub fn choose_for_stack<'a>(
        &self,
        pending: impl Iterator<Item = &'a [u32; 4]>,
        draws: &mut Stream,
    ) -> Option<Vec<[u32; 4]>> {
        let stack = self.stack.as_ref()?;
        let pending = Vec::from_iter(pending.flat_map(|it| TrialStep::try_from(*it)));
        // A single service sends no requests to another.
        let is_opening = self.finished.trials == 0 && pending.is_empty() && self.groups.len() > 1;
        let (mut steps, turns) = match is_opening {
            true => (self.opening(), OPENING_TURNS),
            false => (Vec::new(), TURNS),
        };
        let mut offers = self.stack_offers(stack, &[&pending[..], &steps].concat(), draws);
        let cost_of = self.costs.relative();
        let is_short = |it: &StackOffer| ![START, OUTAGE, PAUSE].contains(&it.step.fault);
        for (is_rare, count) in [
            (false, turns.saturating_sub(steps.len())),
            (true, RARE_STEPS),
        ] {
            let wanted = |it: &StackOffer| is_short(it) && it.step.is_rare == is_rare;
            steps.extend((0..count).filter_map(|_| offers.take(wanted, &cost_of)));
        }
        // The rare ones must be waiting when the turns lead to their moments.
        steps.sort_by_cached_key(|it| (!it.is_rare, draws.any()));
        let (mut steps, mut last): (Vec<_>, Vec<_>) = steps
            .into_iter()
            .flat_map(|it| self.rolled_out(it))
            .partition(|it| weights::restarts(it.fault) || self.is_at_start(*it));
        steps.push(TrialStep::new(
            TrialFault::EndOfCrashes,
            self.groups[0].nodes[0],
            TrialAim::Leader,
        ));
        steps.extend(last.extract_if(.., |it| it.is_rare));

        // Each of these costs as much as several turns, and its effect hardly depends on its time.
        let rounds = u64::from(self.finished.trials / TRIALS_PER_DOUBLING);
        let start = offers.take(|it| it.step.fault == START && it.tries <= rounds, &cost_of);
        let is_due = |it: &StackOffer| match it.step.aim {
            TrialAim::Lasting(_) if start.is_some_and(|start| start.node == it.step.node) => false,
            TrialAim::Lasting(seconds) => {
                let is_longer = stack
                    .outages
                    .get(&it.step.node)
                    .is_some_and(|(last, _)| seconds / 2 >= *last);
                it.tries <= rounds || is_longer && !pending.contains(&it.step)
            }
            _ => false,
        };
        let is_affordable = |it: &StackOffer| {
            it.step.fault == PAUSE
                && !it.step.is_rare
                && self.affordable_seconds(stack, it.step.node) >= SHORTEST_OUTAGE_S
        };
        let long = offers.take(is_due, &cost_of);
        let long = long.or_else(|| offers.take(is_affordable, &cost_of));
        let all = steps.into_iter().chain(start).chain(long).chain(last);
        Some(all.map(Into::into).collect())
    }
}

#[cfg(test)]
mod tests;
