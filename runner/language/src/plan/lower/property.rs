//! Properties.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::words::{choice, variant};
use super::{Lower, clip};
use crate::plan::fault::Faults;
use crate::plan::model::RestartPolicy;
use crate::plan::property::{Check, Property, Since, Subject};
use crate::scenario::block::{Block, Datum};
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Span;
use crate::scenario::suggest::did_you_mean;
use crate::scenario::units::duration;
use crate::scenario::vocab;

/// The time that properties after the quiet period have.
struct Time {
    duration_ns: u64,
    quiet_from_ns: u64,
}

/// The keys of the block `properties`.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum PropertyKind {
    Assertions,
    Always,
    Never,
    Sometimes,
    Eventually,
    Reachable,
    Exit,
    NoPanic,
    NoHang,
    Progress,
    Converge,
    Unique,
    Monotonic,
    Linearizable,
    AppendList,
}

impl Lower<'_> {
    /// Lowers the block `properties`, with those that are judged always.
    pub(super) fn properties(
        &mut self,
        body: &Block,
        duration_ns: u64,
        faults: &Faults,
    ) -> Vec<Property> {
        let empty = Block::empty(&vocab::PROPERTIES, body.span);
        let block = body.block("properties").cloned();
        let block = block.as_deref().unwrap_or(&empty);
        let time = Time {
            duration_ns,
            quiet_from_ns: faults.quiet_from_ns,
        };
        let mut out: BTreeMap<String, (Property, Option<Span>)> = BTreeMap::new();
        for field in &block.fields {
            let Datum::Block(inner) = &field.value.value else {
                continue;
            };
            let kind = field.key.name;
            let Some((label, check)) = self.property(kind, inner, &time) else {
                continue;
            };
            let name = if label.is_empty() {
                kind.to_owned()
            } else {
                format!("{kind}: {label}")
            };
            if let Some((_, first)) = out.get(&name) {
                let diag = Diag::error(
                    codes::DUPLICATE_NAME,
                    format!("there are two properties `{}`", clip(&name)),
                )
                .label(inner.span, "the second one")
                .label_opt(*first, "the first one");
                self.push(diag.help(if kind == "exit" || inner.has("console") {
                    "give one of them a name of its own"
                } else {
                    "remove one of them"
                }));
                continue;
            }
            let location = self.location(inner.span);
            self.origins.properties.insert(name.clone(), location);
            out.insert(name.clone(), (Property { name, check }, Some(inner.span)));
        }
        self.built_in(block, &mut out);
        if !block.has("exit") {
            self.services(&mut out);
        }
        out.into_values().map(|(p, _)| p).collect()
    }

    /// Adds for each guest of which it is said when it is ready that it does not fail: a server that has
    /// ended answers nobody, and a run in which nothing was asked finds nothing wrong.
    fn services(&mut self, out: &mut BTreeMap<String, (Property, Option<Span>)>) {
        let used = |name: &str| {
            self.nodes
                .iter()
                .any(|node| node.guests.iter().any(|g| g == name))
        };
        for (process, (guest, _)) in &self.guests {
            let stays = guest.ready.is_some() && guest.restart == RestartPolicy::Never;
            if !stays || !used(process) {
                continue;
            }
            let name = format!("exit: {process}");
            let check = Check::Exit {
                on: "all".into(),
                process: Some(process.clone()),
                codes: vec![0],
                required: false,
            };
            out.insert(name.clone(), (Property { name, check }, None));
        }
    }

    /// Adds `no-panic` and `no-hang` unless they are written or turned off.
    fn built_in(&mut self, block: &Block, out: &mut BTreeMap<String, (Property, Option<Span>)>) {
        for (name, check) in [
            ("no-panic", Check::NoPanic { on: "all".into() }),
            (
                "no-hang",
                Check::NoHang {
                    on: "all".into(),
                    within_ns: 10_000_000_000,
                },
            ),
        ] {
            if !block.has(name) {
                out.insert(
                    name.into(),
                    (
                        Property {
                            name: name.into(),
                            check,
                        },
                        None,
                    ),
                );
            }
        }
    }

    /// One property: what it is called, and what must hold. Nothing if it is turned off or invalid.
    fn property(&mut self, kind: &str, block: &Block, time: &Time) -> Option<(String, Check)> {
        let check = match variant(kind) {
            PropertyKind::Assertions => self.assertions(block)?,
            PropertyKind::Always => Check::Always {
                subject: self.subject(kind, block)?,
            },
            PropertyKind::Never => Check::Never {
                subject: self.subject(kind, block)?,
            },
            PropertyKind::Sometimes => Check::Sometimes {
                subject: self.subject(kind, block)?,
            },
            PropertyKind::Eventually => {
                let subject = self.subject(kind, block)?;
                let (within_ns, after) = self.when(block, time)?;
                Check::Eventually {
                    subject,
                    within_ns,
                    after,
                }
            }
            PropertyKind::Reachable => Check::Reachable {
                message: self.assertion(kind, block)?,
            },
            PropertyKind::Exit => return self.exit(block),
            PropertyKind::NoPanic | PropertyKind::NoHang if !block.bool("enabled") => return None,
            PropertyKind::NoPanic => Check::NoPanic {
                on: self.nodes_of(block, "on")?,
            },
            PropertyKind::NoHang => Check::NoHang {
                on: self.nodes_of(block, "on")?,
                within_ns: block.amount("within")?,
            },
            PropertyKind::Progress => self.progress(block, time)?,
            PropertyKind::Converge => self.converge(block, time)?,
            PropertyKind::Unique => self.unique(block)?,
            PropertyKind::Monotonic => Check::Monotonic {
                value: self.reported(kind, block)?,
                on: self.nodes_of(block, "on")?,
                strict: block.bool("strict"),
                across_restarts: block.bool("across-restarts"),
            },
            PropertyKind::Linearizable => Check::Linearizable {
                history: self.reported(kind, block)?,
                model: choice(block, "model")?,
            },
            PropertyKind::AppendList => Check::AppendList {
                history: self.reported(kind, block)?,
                level: choice(block, "level")?,
            },
        };
        let label = match (block.text("name"), block.text("console")) {
            (Some(name), _) => name.to_owned(),
            (None, Some(pattern)) => format!("console {pattern}"),
            (None, None) => String::new(),
        };
        Some((label, check))
    }

    fn assertions(&mut self, block: &Block) -> Option<Check> {
        self.needs_guest("assertions", block.span)?;
        let [only, except] = ["only", "except"].map(|key| {
            let messages = block.texts(key);
            for message in &messages {
                self.known_assertion(&message.value, message.span);
            }
            messages.into_iter().map(|message| message.value).collect()
        });
        Some(Check::Assertions { only, except })
    }

    /// The name of the value or history that guests report for a property.
    fn reported(&mut self, kind: &str, block: &Block) -> Option<String> {
        self.needs_guest(kind, block.span)?;
        Some(block.text("name").unwrap_or_default().to_owned())
    }

    fn progress(&mut self, block: &Block, time: &Time) -> Option<Check> {
        let value = self.reported("progress", block)?;
        let on = self.nodes_of(block, "on")?;
        let (within_ns, after) = self.when(block, time)?;
        Some(Check::Progress {
            value,
            on,
            within_ns,
            after,
        })
    }

    fn unique(&mut self, block: &Block) -> Option<Check> {
        let value = self.reported("unique", block)?;
        let on = self.nodes_of(block, "on")?;
        if self.members(&on).len() == 1 {
            self.push(
                Diag::warning(
                    codes::TOO_FEW_NODES,
                    "`unique` can't fail with only one node",
                )
                .label(block.span_of("on"), "compares nothing")
                .help("choose at least two nodes"),
            );
        }
        let per = block.text("per").map(ToOwned::to_owned);
        Some(Check::Unique { value, on, per })
    }

    fn converge(&mut self, block: &Block, time: &Time) -> Option<Check> {
        let value = self.reported("converge", block)?;
        let on = self.nodes_of(block, "on")?;
        let (within_ns, after) = self.when(block, time)?;
        if self.members(&on).len() < 2 && !self.nodes.is_empty() {
            self.push(
                Diag::error(
                    codes::TOO_FEW_NODES,
                    "one node alone always agrees with itself",
                )
                .label(block.span_of("on"), "compares nothing")
                .help("choose at least two nodes"),
            );
            return None;
        }
        Some(Check::Converge {
            value,
            on,
            within_ns,
            after,
        })
    }

    /// What a property is about: lines on consoles, or an assertion.
    fn subject(&mut self, kind: &str, block: &Block) -> Option<Subject> {
        Some(match block.has("console") {
            true => Subject::Console {
                pattern: self.pattern(block, "console")?,
                on: self.nodes_of(block, "on")?,
            },
            false => Subject::Assertion {
                message: self.assertion(kind, block)?,
            },
        })
    }

    /// The message of the assertion that a property names.
    fn assertion(&mut self, kind: &str, block: &Block) -> Option<String> {
        let Some(name) = block.spanned_text("name") else {
            self.push(
                Diag::error(
                    codes::MISSING_KEY,
                    format!("nothing says what `{kind}` is about"),
                )
                .label(block.span, "a name or `console` is missing")
                .help(format!(
                    "write `{kind} \"message of the assertion\"` or `{kind} console=\"text\"`"
                )),
            );
            return None;
        };
        if block.has("on") {
            self.push(
                Diag::error(
                    codes::CONFLICTING_KEYS,
                    "`on` is for consoles; an assertion counts wherever it is",
                )
                .label(block.span_of("on"), "unused")
                .help("remove it, or add `console`"),
            );
        }
        self.needs_guest(kind, block.span)?;
        self.known_assertion(name.value, name.span);
        Some(name.value.to_owned())
    }

    /// How long, and from when on.
    fn when(&mut self, block: &Block, time: &Time) -> Option<(u64, Since)> {
        let within_ns = block.amount("within")?;
        let quiet_ns = time.duration_ns - time.quiet_from_ns;
        // Without a quiet period the default is the start.
        let after = match quiet_ns == 0 && !block.has("after") {
            true => Since::Start,
            false => choice(block, "after")?,
        };
        if after == Since::Quiet && quiet_ns == 0 {
            self.push(
                Diag::error(
                    codes::NO_QUIET,
                    "there is no quiet period after which this could be judged",
                )
                .label(block.span_of("after"), "needs a quiet period")
                .help("add `quiet \"10s\"` to `faults`, or write `after=\"start\"`"),
            );
            return None;
        }
        let left = if after == Since::Start {
            time.duration_ns
        } else {
            quiet_ns
        };
        if within_ns > left && after != Since::LastFault {
            let span = if block.has("within") {
                block.span_of("within")
            } else {
                block.span
            };
            self.push(
                Diag::warning(
                    codes::TOO_SHORT_QUIET,
                    format!(
                        "this may take {}, but only {} are left of the run",
                        duration(within_ns),
                        duration(left)
                    ),
                )
                .label(span, "could not be decided")
                .help("make `within` shorter, or the quiet period or the run longer"),
            );
        }
        Some((within_ns, after))
    }

    fn exit(&mut self, block: &Block) -> Option<(String, Check)> {
        let on = self.nodes_of(block, "on")?;
        let process = match block.spanned_text("process") {
            Some(name) => Some(self.process(name.value, name.span, &on)?),
            None => None,
        };
        let mut codes: Vec<u32> = block
            .ints("code")
            .into_iter()
            .filter_map(|n| u32::try_from(n).ok())
            .collect();
        codes.sort_unstable();
        codes.dedup();
        let label = match &process {
            Some(process) => format!("{process} on {on}"),
            None => on.clone(),
        };
        Some((
            label,
            Check::Exit {
                on,
                process,
                codes,
                required: block.bool("required"),
            },
        ))
    }

    fn needs_guest(&mut self, kind: &str, span: Span) -> Option<()> {
        if self.nodes.iter().any(|n| !n.guests.is_empty()) {
            return Some(());
        }
        if !self.nodes.is_empty() {
            self.push(
                Diag::error(
                    codes::NO_PUBLISHER,
                    format!("`{kind}` needs a guest that reports to it, but no node runs one"),
                )
                .label(span, "nothing reports")
                .label(self.nodes[0].span, "this node runs no guest")
                .help(
                    "add a guest to a node, or look at the console instead: `never \
                     console=\"...\"`",
                ),
            );
        }
        None
    }

    /// Warns of an assertion that no guest has, as far as that is known.
    fn known_assertion(&mut self, message: &str, span: Span) {
        let mut known: Vec<String> = Vec::new();
        for (name, folder) in &self.guest_folders {
            let used = self
                .nodes
                .iter()
                .any(|n| n.guests.iter().any(|g| g == name));
            match self.files.assertions(folder) {
                Some(messages) => known.extend(messages),
                None if used => return,
                None => {}
            }
        }
        // Guests that are no crates may have assertions that are not known.
        let all_are_crates = self
            .nodes
            .iter()
            .flat_map(|n| &n.guests)
            .all(|g| self.guest_folders.contains_key(g));
        if !all_are_crates || known.iter().any(|k| k == message) {
            return;
        }
        let help = did_you_mean(message, known.iter().map(String::as_str))
            .unwrap_or_else(|| "check the message in the guest's source".into());
        self.push(
            Diag::warning(
                codes::UNKNOWN_ASSERTION,
                format!("no guest has an assertion `{}`", clip(message)),
            )
            .label(span, "never judged")
            .help(help),
        );
    }
}
