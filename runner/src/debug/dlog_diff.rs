//! Formats the first divergence of two determinism logs, down to the registers or pages that
//! differ.

use chaosrun_vmm::dlog::{DlogDivergence, DlogEvent};
use serde_json::Value;

/// The maximum number of differing registers or pages to list.
const MAX_DIFFERENCES: usize = 8;

/// Formats the preceding records, the two that differ, and their differing fields.
pub(crate) fn describe(divergence: &DlogDivergence) -> String {
    let mut text = divergence.to_string();
    let (Some(left), Some(right)) = (&divergence.left, &divergence.right) else {
        return text;
    };
    for line in differing_fields(&left.event, &right.event)
        .into_iter()
        .take(MAX_DIFFERENCES)
    {
        text += &format!("  {line}\n");
    }
    text
}

/// The registers or pages in which two events of the same kind differ.
fn differing_fields(left: &DlogEvent, right: &DlogEvent) -> Vec<String> {
    match (left, right) {
        (DlogEvent::Registers { state: left, .. }, DlogEvent::Registers { state: right, .. }) => {
            let value = |state| serde_json::to_value(state).unwrap_or_default();
            let mut found = Vec::new();
            differences("", &value(left), &value(right), &mut found);
            found
        }
        (DlogEvent::Pages(left), DlogEvent::Pages(right)) => differing_pages(left, right),
        _ => Vec::new(),
    }
}

/// Compares two JSON values of the same shape and appends the paths of the leaves that differ.
fn differences(name: &str, left: &Value, right: &Value, found: &mut Vec<String>) {
    match (left, right) {
        (Value::Object(left), Value::Object(right)) => {
            for (key, value) in left {
                let name = if name.is_empty() {
                    key.clone()
                } else {
                    format!("{name}.{key}")
                };
                differences(&name, value, right.get(key).unwrap_or(&Value::Null), found);
            }
        }
        (Value::Array(left), Value::Array(right)) => {
            for (index, (left, right)) in left.iter().zip(right).enumerate() {
                differences(&format!("{name}[{index}]"), left, right, found);
            }
        }
        _ if left != right => found.push(format!(
            "{name}: {} or {}",
            format_value(left),
            format_value(right)
        )),
        _ => {}
    }
}

fn format_value(value: &Value) -> String {
    value
        .as_u64()
        .map_or_else(|| value.to_string(), |number| format!("{number:#x}"))
}

fn differing_pages(left: &[(u64, u128)], right: &[(u64, u128)]) -> Vec<String> {
    let all = left.iter().chain(right).map(|(page, _)| *page);
    let all: std::collections::BTreeSet<u64> = all.collect();
    let hash = |pages: &[(u64, u128)], page| {
        pages
            .iter()
            .find(|(index, _)| *index == page)
            .map(|(_, hash)| *hash)
    };
    let differing = all
        .into_iter()
        .filter(|&page| hash(left, page) != hash(right, page));
    differing
        .map(|page| format!("page {page:#x}, address {:#x}", page << 12))
        .collect()
}

#[cfg(test)]
mod tests {
    use chaosrun_vmm::dlog::DlogRecord;
    use chaosrun_vmm::time::VirtTime;
    use serde_json::json;

    use super::*;

    #[test]
    fn registers_are_named_by_their_path() {
        let left = json!({"rip": 4096, "gpr": [0, 1], "msrs": {"star": 1}});
        let right = json!({"rip": 4097, "gpr": [0, 2], "msrs": {"star": 1}});
        let mut found = Vec::new();
        differences("", &left, &right, &mut found);
        found.sort();
        assert_eq!(found, ["gpr[1]: 0x1 or 0x2", "rip: 0x1000 or 0x1001"]);
    }

    #[test]
    fn pages_are_named_by_their_address() {
        let found = differing_pages(&[(1, 5), (2, 6)], &[(1, 5), (2, 7), (3, 8)]);
        assert_eq!(
            found,
            ["page 0x2, address 0x2000", "page 0x3, address 0x3000"]
        );
    }

    #[test]
    fn both_records_are_shown() {
        let record = |vector| DlogRecord {
            time: VirtTime(5),
            retired: 5,
            event: DlogEvent::Interrupt { vcpu: 0, vector },
        };
        let divergence = DlogDivergence {
            index: 3,
            description: "the payloads differ",
            context: vec![record(1)],
            left: Some(record(2)),
            right: Some(record(3)),
        };
        let text = describe(&divergence);
        assert!(
            text.starts_with("record 3: the payloads differ\n"),
            "{text}"
        );
        assert!(text.contains("\n- ") && text.contains("\n+ "), "{text}");
    }
}
