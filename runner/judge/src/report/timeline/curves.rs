//! Time series of the numbers that guests publish, downsampled for plotting.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};
use serde_json::{Number, Value, json};

use crate::outcome::text;
use crate::outcome::traffic::{ClientTraffic, TrafficInterval};

/// Maximum points per curve. Beyond that, every second point is dropped.
const MAX_POINTS: usize = 4_000;
/// Maximum number of curves. Guests choose the names, so there could be any number.
const MAX_CURVES: usize = 200;

/// The curves, keyed by value name and node index.
#[derive(Debug, Default)]
pub(super) struct ValueCurves(BTreeMap<(String, usize), ValueCurve>);

/// The changes of one published number on one node.
#[derive(Debug)]
struct ValueCurve {
    points: Vec<(u64, Number)>,
    /// The total number of changes, including dropped ones.
    changes: usize,
    /// The sampling interval: one point is kept per this many changes.
    stride: usize,
}

impl ValueCurves {
    /// Adds the clients' throughput, errors and latency. A leading space sorts them first.
    pub fn add_traffic(&mut self, node: usize, traffic: &ClientTraffic) {
        let per_second =
            |count: u64| count.saturating_mul(1_000_000_000) / traffic.interval_ns.max(1);
        for (number, interval) in (0_u64..)
            .zip(&traffic.intervals)
            .chain([(traffic.intervals.len() as u64, &TrafficInterval::default())])
        {
            let at = number.saturating_mul(traffic.interval_ns);
            self.add(" ok/s", node, at, &per_second(interval.ok).into());
            self.add(" errors/s", node, at, &per_second(interval.errors).into());
            self.add(
                " latency ms",
                node,
                at,
                &interval.latency_ns.div_ceil(1_000_000).into(),
            );
        }
    }

    /// Records a published value. Non-numeric and unchanged values are ignored.
    pub fn add(&mut self, key: &str, node: usize, at: u64, value: &Value) {
        let Value::Number(number) = value else { return };
        let key = (text::line(key, 80), node);
        if self.0.len() >= MAX_CURVES && !self.0.contains_key(&key) {
            return;
        }
        let empty = || ValueCurve {
            points: Vec::new(),
            changes: 0,
            stride: 1,
        };
        let curve = self.0.entry(key).or_insert_with(empty);
        if curve.points.last().is_some_and(|(_, last)| last == number) {
            return;
        }
        if curve.changes.is_multiple_of(curve.stride) {
            curve.points.push((at, number.clone()));
        }
        curve.changes += 1;
        if curve.points.len() > MAX_POINTS {
            let mut index = 0..;
            curve.points.retain(|_| {
                index
                    .next()
                    .is_some_and(|index: usize| index.is_multiple_of(2))
            });
            curve.stride *= 2;
        }
    }
}

impl ValueCurves {
    /// The points of all curves as (value name, node index, time, value).
    pub fn points(&self) -> impl Iterator<Item = (&str, usize, u64, &Number)> {
        self.0.iter().flat_map(|((key, node), curve)| {
            let points = curve.points.iter();
            points.map(|(at, value)| (key.as_str(), *node, *at, value))
        })
    }
}

impl Serialize for ValueCurves {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let curve = |((key, node), curve): (&(String, usize), &ValueCurve)| {
            let (at, value): (Vec<_>, Vec<_>) = curve.points.iter().cloned().unzip();
            json!({ "key": key, "node": node, "at": at, "value": value })
        };
        serializer.collect_seq(self.0.iter().map(curve))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_curve_keeps_its_shape_in_few_points() {
        let mut curves = ValueCurves::default();
        for at in 0..100_000 {
            curves.add("operations", 0, at, &at.into());
        }
        let curve = &curves.0[&("operations".to_owned(), 0)];
        assert!((MAX_POINTS / 2..=MAX_POINTS).contains(&curve.points.len()));
        let steps = curve.points.windows(2).map(|pair| pair[1].0 - pair[0].0);
        assert!(steps.clone().all(|step| step == curve.stride as u64));
    }

    #[test]
    fn repeated_and_non_numeric_values_add_no_points() {
        let mut curves = ValueCurves::default();
        for (at, value) in [
            (1, json!(4)),
            (2, json!(4)),
            (3, json!("n2")),
            (4, json!(5)),
        ] {
            curves.add("term", 0, at, &value);
        }
        let expected = json!([{ "key": "term", "node": 0, "at": [1, 4], "value": [4, 5] }]);
        assert_eq!(json!(curves), expected);
    }
}
