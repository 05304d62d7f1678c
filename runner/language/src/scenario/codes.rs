//! The diagnostic codes of scenarios and plans, with the text that `chaosrun explain` prints.

/// A diagnostic code and its documentation.
#[derive(Debug, PartialEq, Eq)]
pub struct DiagCode {
    /// The stable identifier, e.g. `chaosrun::scenario::unknown_key`.
    pub id: &'static str,
    /// A one-line summary.
    pub title: &'static str,
    /// The cause and the fix, in Markdown.
    pub explain: &'static str,
}

macro_rules! codes {
    ($($name:ident = $id:literal, $title:literal, $explain:literal;)*) => {
        $(
            #[doc = $title]
            pub static $name: &DiagCode = &DiagCode {
                id: concat!("chaosrun::", $id),
                title: $title,
                explain: $explain,
            };
        )*

        /// All codes, in documentation order.
        pub static ALL: &[&DiagCode] = &[$(&DiagCode {
            id: concat!("chaosrun::", $id),
            title: $title,
            explain: $explain,
        }),*];

        /// The names of this module's code constants, for the test that each is used.
        pub const CONSTANTS: &[&str] = &[$(stringify!($name)),*];
    };
}

codes! {
UNREADABLE = "scenario::unreadable", "a file can't be read",
"A scenario or an included file can't be read. The path does not exist, is a directory, is a loop \
 of symbolic links, or lacks read permission.

A path on the command line is relative to the current directory. The path of an `include` is \
 relative to the including file.";

UNKNOWN_LANGUAGE = "scenario::unknown_language", "the file extension is neither .kdl nor .toml",
"chaosrun selects the syntax of a scenario by its file extension. Name the file like \
 `raft.kdl` or `raft.toml`. Both syntaxes have the same features.";

NOT_UTF8 = "scenario::not_utf8", "the file is not UTF-8",
"Scenarios must be encoded in UTF-8, and the message gives the offset of the first invalid \
 byte. Common causes are an editor that saves as Latin-1 or UTF-16, and a binary file passed \
 by mistake.";

NUL_BYTE = "scenario::nul_byte", "the file contains a NUL byte",
"Text files do not contain NUL bytes. The path probably names a binary file, or a crash left \
 the file filled with zeros.";

TOO_LARGE = "scenario::too_large", "the file is too large",
"A scenario file is limited to 8 MiB, so that a wrong path can't exhaust memory or time. To \
 shorten a generated scenario, use `replicas`, templates, selectors (`any=1`, `tag=\"db\"`) \
 and `every`.";

TOO_DEEP = "scenario::too_deep", "blocks are nested too deeply",
"Blocks, tables or lists are nested more than 64 levels deep, while a scenario needs at most \
 five. Usually a closing brace or bracket is missing earlier in the file.";

KDL_SYNTAX = "scenario::kdl_syntax", "invalid KDL 2 syntax",
"The file is not valid KDL 2.0 (<https://kdl.dev>). The basic syntax is:

```kdl
key \"argument\" property=\"value\" {
    child \"a\" \"b\"       // a child has no `=`
    flag                 // a key without a value is true
}
```

Quote any string that contains characters other than letters, digits, `-`, `_` and `.`, and any \
 value with a unit, such as `\"5s\"`. After an error, chaosrun skips the rest of the line and \
 continues.";

KDL_BARE_KEYWORD = "scenario::kdl_bare_keyword", "a keyword needs a `#` in KDL 2",
"KDL 2 spells its keywords `#true`, `#false` and `#null`. The forms without `#` are KDL 1.

```kdl
disk \"data\" size=\"1MiB\" read-only=#true
```";

KDL_UNCLOSED = "scenario::kdl_unclosed", "a `{` is never closed",
"The file ends inside a block. The message points at one unclosed block only; check the \
 closing braces from there on.";

PROPERTY_AFTER_CHILDREN = "scenario::property_after_children",
"an argument or property follows the children",
"In KDL, a node's arguments and properties must come before its children:

```kdl
partition \"lan\" for=\"3s\" { side \"n1\"; side \"n2\" \"n3\" }    // right
partition \"lan\" { side \"n1\"; side \"n2\" \"n3\" } for=\"3s\"    // wrong
```";

OTHER_QUOTES = "scenario::other_quotes", "text in single quotes, backticks or typographic quotes",
"KDL uses only `\"` for quoting. Other quotes are ordinary characters, so `'FATAL'` is a word of \
 seven characters and `'disk error'` is two words.

In `properties` and in `console` patterns chaosrun removes such quotes, because the check could \
 never match otherwise. Everywhere else they remain part of the value. Write `\"FATAL\"`, or \
 `\"'FATAL'\"` if the quotes belong to the text.";

TOML_SYNTAX = "scenario::toml_syntax", "invalid TOML syntax",
"The file is not valid TOML (<https://toml.io>). Values with a unit must be strings: \
 `latency = \"1ms\"`. A table can be defined only once; use `[[arrays of tables]]` for \
 repeated blocks.";

TOML_1_1 = "scenario::toml_1_1", "the file needs TOML 1.1",
"The file uses syntax that only TOML 1.1 allows: an inline table that spans lines or has a \
 trailing comma, or the escapes `\\e` and `\\x`. chaosrun accepts it, but Nix's `fromTOML`, \
 editors and older tools do not. Use a `[table]` instead of an inline table.";

NO_SCENARIO = "scenario::no_scenario", "the file has no scenario",
"A KDL file must have one top-level `scenario` node that contains everything else:

```kdl
scenario \"first\" schema=1 {
    node \"n1\"
}
```

A TOML file is itself the scenario, with `name = \"first\"` and `schema = 1` at the top.";

SEVERAL_SCENARIOS = "scenario::several_scenarios", "the file has more than one scenario",
"A file can define only one scenario. Use `matrix` for several scenarios that differ in a \
 few settings, or `include` to share settings between files.";

SCHEMA_TOO_NEW = "scenario::schema_too_new", "the file needs a newer version of the language",
"`schema` gives the version of the scenario language that the file uses. This chaosrun \
 supports version 1. Update chaosrun, or set `schema` to 1 if the file uses no newer \
 features.";

UNKNOWN_KEY = "scenario::unknown_key", "unknown key",
"The block has no key of this name. Unknown keys are errors, because silently ignoring a fault or \
 a property would let a test pass without checking anything.

Keys that begin with `x-` are ignored everywhere. Use them for your own data, such as notes for other tools.";

DUPLICATE_KEY = "scenario::duplicate_key", "a key is set twice",
"A key that takes one value can appear only once in a block. chaosrun does not guess which \
 value you meant; remove one of them.";

CONFLICTING_KEYS = "scenario::conflicting_keys", "conflicting keys",
"These keys can't be used together, such as `crate` and `binary` in a guest, or `groups` and \
 `side` in a partition. Remove one of them.";

MISSING_KEY = "scenario::missing_key", "a required key is missing",
"The block requires this key, and the key has no default. The message shows an example.";

WRONG_TYPE = "scenario::wrong_type", "a value has the wrong type",
"The key takes a different type of value. Durations, sizes, rates and probabilities are \
 strings with a unit: `\"5s\"`, `\"128MiB\"`, `\"1/s\"`, `\"0.1%\"`. Integers have no quotes. \
 KDL booleans are `#true` and `#false`.";

MISSING_UNIT = "scenario::missing_unit", "a number has no unit",
"A bare number could mean seconds or milliseconds, bytes or mebibytes. Add the unit:

| quantity | units |
|---|---|
| duration | `ns` `us` `ms` `s` `m` `h`, which combine as in `1m30s` |
| size | `B` `KiB` `MiB` `GiB` `TiB` |
| bandwidth | `bit` `kbit` `Mbit` `Gbit` (per second) |
| rate | `1/s`, `5/100ms` |
| probability | `0.1%`, `1/1000` |
| drift | `ppm` `ppb` `%` |";

AMBIGUOUS_UNIT = "scenario::ambiguous_unit", "ambiguous unit",
"`MB` can mean 1,000,000 or 1,048,576 bytes, and `Mbps` is read as both bits and bytes per \
 second. Write `MiB` for sizes and `Mbit` for bandwidths.";

BAD_VALUE = "scenario::bad_value", "malformed value",
"The value does not have the format that its key requires. The message says which part is \
 wrong and shows an example.";

OUT_OF_RANGE = "scenario::out_of_range", "a value is out of range",
"The value is well-formed, but too large or too small for its key. The message gives the limits.";

PROBABILITY_ABOVE_ONE = "scenario::probability_above_one", "a probability is above 100%",
"A probability must be between `0%` and `100%`. To say how often something happens per unit \
 of time, use a key that takes a rate, such as `5/s`.";

SEED_OUT_OF_RANGE = "scenario::seed_out_of_range", "a seed is out of range",
"A seed is an integer from 0 to 9223372036854775807 (2^63 - 1). KDL, TOML and JSON tools all \
 represent this range exactly as a signed 64-bit integer.";

NOT_ONE_OF = "scenario::not_one_of", "a value is not one of the allowed choices",
"The key takes one of a fixed set of values. The message lists them and suggests the closest match.";

TOO_MANY_VALUES = "scenario::too_many_values", "too many values for a key",
"The key takes fewer values than were given. To define several blocks of one kind, repeat the key:

```kdl
network \"lan\"
network \"wan\"
```";

EMPTY_LIST = "scenario::empty_list", "empty list",
"An empty list would select nothing and have no effect. Add an item, or remove the key to \
 use its default.";

BAD_NAME = "scenario::bad_name", "invalid name",
"Names are used as host names, as file names and in reports. They may contain letters, \
 digits and `-`; names other than node names may also contain `_`, `.` and spaces. A name \
 must begin and end with a letter or digit and have at most 63 characters. A node can't be \
 named `all`, `any`, `minority` or `majority`.";

INCLUDE_CYCLE = "scenario::include_cycle", "files include each other in a cycle",
"A file includes itself, directly or through other files. Move the shared settings into a \
 third file that includes neither. The same code reports a template that inherits from \
 itself.";

TOO_MANY_INCLUDES = "scenario::too_many_includes", "too many files are included",
"Includes are limited to 16 levels and 256 files in total, so that loading always ends \
 quickly. Combine some of the files.";

COMPOSE = "scenario::compose", "a Compose file is invalid, or has a key that chaosrun does not simulate",
"An error means that the file is not valid, or that the services could not work as it describes. A \
 warning names a key that has no effect here, and says what is different as a result.

`chaosrun import FILE` prints the scenario that the file becomes. An override file with `!reset` removes a \
 key without editing the original.";

HOST_ACCESS = "scenario::host_access", "`--no-build` forbids the scenario's access to the host",
"A scenario's `build` commands and crates run code on the host with your permissions, and its \
 paths can name any of your files. `--no-build` rejects a scenario that has a `build` command, a \
 `crate`, or a path that leaves its directory through `..`, an absolute path or a symbolic link.

`chaosrun check FILE` lists these without running anything. Omit `--no-build` if you trust all of them.";

BAD_AXIS = "scenario::bad_axis", "a matrix axis does not name a setting",
"The path of an axis names a setting by keys and names separated by dots, starting at the \
 scenario: `kernel`, `run.duration`, `network.lan.loss`, `node.n1.memory`. A `*` in place of \
 a name matches all names: `node.*.memory`. The path must end at a value, not at a block.";

MATRIX_TOO_LARGE = "scenario::matrix_too_large", "the matrix has too many combinations",
"A matrix expands to every combination of its axes, and is limited to 1,000 combinations. \
 Shorten the axes, or use `run seeds=` for many runs of the same scenario.";

UNDEFINED_NAME = "plan::undefined_name", "undefined name",
"The scenario refers to a node, guest, network, disk, template, tag or role that is not \
 defined. Check the spelling; the second label, if there is one, shows where names of that \
 kind are defined.";

DUPLICATE_NAME = "plan::duplicate_name", "a name is defined twice",
"Two nodes, networks, guests, faults or properties have the same name, so references to it \
 would be ambiguous. This includes replicas: `node \"n\" replicas=3` defines n1, n2 and n3.";

NO_NODES = "plan::no_nodes", "the scenario has no nodes",
"There is nothing to run. Add at least one node: `node \"n1\"` in KDL, or a table \
 `[node.n1]` in TOML.";

TOO_MANY_NODES = "plan::too_many_nodes", "the scenario has too many nodes",
"A scenario can have up to 4,096 nodes, including replicas. That is already far more than \
 one host can simulate quickly.";

MISSING_SOURCE = "plan::missing_source", "a guest, kernel, disk or file has no source",
"A guest needs one of `crate`, `binary`, `initrd`, `directory`, `packages` and `image`. A \
 kernel needs a name or a `path`. A disk needs a `size`, an `image` or a `base`. A file needs \
 `from`, `build` or `content`. The same code reports other missing prerequisites, such as a \
 readiness probe or the file system of a mounted disk.";

MISSING_FILE = "plan::missing_file", "a file that the scenario needs is missing",
"A kernel, initrd, image, binary, crate or other file can't be read. Paths are relative to \
 the scenario file that contains them. All other errors are reported too, so you can check a \
 scenario before its files exist.";

BAD_FILE = "plan::bad_file", "a path has the wrong kind of content",
"The path exists, but is not what the key needs: for example a directory instead of a file, \
 or a `crate` directory without a Cargo.toml.";

BAD_LOCK = "plan::bad_lock", "a lock file is invalid",
"The `.lock` file beside the scenario, or beside a file that it includes, cannot be parsed. Restore \
 it from version control, or write a new one with `chaosrun lock --update FILE`.";

STALE_LOCK = "plan::stale_lock", "a lock file lacks a kernel or packages",
"The scenario is locked, and needs a Debian kernel or a list of packages for which the lock has no \
 versions. `chaosrun lock FILE` adds them, and keeps the other entries.";

EMPTY_SELECTOR = "plan::empty_selector", "a selector matches nothing",
"The selector matches no node, so the fault would never be injected or the property never \
 checked. If both tags and roles are given, a node must match both.";

TOO_FEW_NODES = "plan::too_few_nodes", "a selector needs more nodes than exist",
"There are not enough nodes for the selection. Examples are `any=5` of three nodes, a \
 minority of one or two nodes, and five partition groups of three nodes.";

OVERLAPPING_SIDES = "plan::overlapping_sides", "a node is on two sides of a partition",
"A node can be on only one side of a partition. A node that is on no side keeps all its links.";

NOT_CONNECTED = "plan::not_connected", "a node is not on the network",
"A fault, link or address refers to a network that the node is not on. Add `network \"...\"` \
 to the node.";

NO_SUCH_DISK = "plan::no_such_disk", "a node has no such disk",
"A disk fault names a disk that none of the selected nodes has, or those nodes have no disks \
 at all.";

BAD_ADDRESS = "plan::bad_address", "invalid address",
"Write subnets as `10.1.0.0/16`, IPv4 addresses as `10.1.0.7`, and MAC addresses as \
 `52:54:00:00:00:01`. An address must be inside its network's subnet, must not be its first \
 or last address, and must be unique. A subnet must be large enough for all its nodes.";

BAD_PATTERN = "plan::bad_pattern", "invalid pattern",
"A pattern is either plain text, which is matched literally, or a regular expression between \
 slashes: `console=\"/panicked at .*raft/\"`. An `i` after the last slash ignores case. This \
 pattern is empty, or its regular expression is invalid.";

MISLEADING_PATTERN = "plan::misleading_pattern", "a pattern probably does not match what you intend",
"The pattern is valid, but probably matches no line or every line, so a property that uses it can't fail.

A pattern is plain text unless it begins and ends with a slash: `\"FATAL|PANIC\"` looks for a \
 literal `|`, and `\"/FATAL|PANIC/\"` for either word. Flags go inside, as in `\"/(?i)fatal/\"`. \
 Each line is matched separately. In double quotes `\\b` is a backspace, so double the backslashes \
 or use a raw string: `#\"/\\bFATAL\\b/\"#` in KDL, `'/\\bFATAL\\b/'` in TOML.

To match such text literally, write a regular expression with escapes: `#\"/a\\|b/\"#`.";

SINGLE_SEED = "plan::single_seed", "`seeds` names only one seed; a sweep needs a range",
"`seeds=20` is one run with the seed 20, not twenty runs. Write `seeds=\"1..20\"` for \
 twenty runs, or `seed=20` for that one.";

OUTSIDE_RUN = "plan::outside_run", "a fault is scheduled too late",
"The fault is scheduled after the end of the run or during the quiet period. Times count \
 from when all nodes are ready, and faults must begin before `duration - quiet`. A fault that \
 is still active when the quiet period begins is healed then.";

CANCELLED_FAULT = "plan::cancelled_fault", "a fault conflicts with an earlier one",
"A node is killed while it is paused or already down, or paused while it is down or already \
 paused. The later fault has no effect or cuts the earlier one short, which is rarely \
 intended.";

HEAL_WITHOUT_FAULT = "plan::heal_without_fault", "nothing to heal",
"A `heal` or `resume` is scheduled when no fault can be active for it to end. Its time may \
 be wrong, or the fault has a `for` and has already ended.";

NO_QUIET = "plan::no_quiet", "a liveness property needs a quiet period",
"The property is checked during the quiet period, but `faults` defines none. While faults \
 continue, even a correct system may be unable to make progress. Add `quiet \"10s\"` to \
 `faults`, or `after=\"start\"` to the property.";

TOO_SHORT_QUIET = "plan::too_short_quiet", "the quiet period is too short for a property",
"The property's deadline is after the end of the run, so its verdict may be inconclusive. \
 Lengthen `quiet` or the run, or shorten `within`.";

OVER_BUDGET = "plan::over_budget", "a fault always exceeds the budget",
"The fault affects more nodes at once than the budget allows, so it would be postponed \
 forever. Raise the budget, or target fewer nodes.";

UNKNOWN_ASSERTION = "plan::unknown_assertion", "no guest has this assertion",
"None of the guests' SDK assertions has this message, so the property could never be \
 checked. chaosrun knows a guest's assertions once the guest has been built.";

NO_PUBLISHER = "plan::no_sdk", "no guest can provide the property's data",
"The property checks SDK assertions, published values or recorded operations, but no node \
 runs a guest. Add a guest, or check the console instead.";

UNUSED = "plan::unused", "a definition is never used",
"No node uses this guest, network or template, or no node schedules its vCPUs in a way that \
 uses the `steps` of a fork. A line may be missing from a node.";
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_code_is_unique_and_explained() {
        let ids: BTreeSet<_> = ALL.iter().map(|c| c.id).collect();
        assert_eq!(ids.len(), ALL.len());
        for code in ALL {
            assert!(
                code.explain.len() > 60,
                "{} needs a longer explanation",
                code.id
            );
        }
    }

    #[test]
    fn every_code_is_used_somewhere() {
        let mut text = String::new();
        let mut dirs = vec![std::path::PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src")];
        while let Some(dir) = dirs.pop() {
            for entry in std::fs::read_dir(dir).unwrap().map(|e| e.unwrap().path()) {
                match entry.extension().and_then(|e| e.to_str()) {
                    _ if entry.is_dir() => dirs.push(entry),
                    Some("rs") => text.push_str(&std::fs::read_to_string(entry).unwrap()),
                    _ => {}
                }
            }
        }
        for name in CONSTANTS {
            assert!(
                text.contains(&format!("codes::{name}")),
                "{name} is explained but never used"
            );
        }
    }
}
