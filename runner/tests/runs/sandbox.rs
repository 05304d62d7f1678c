//! The sandbox does not change results. `tests/cli/sandbox.rs` tests its restrictions.

use regex::bytes::Regex;

use crate::runs::comparing::{OutputFiles, invoke};
use crate::runs::harness::PROPERTY_FAILED;
use crate::runs::techniques::store;

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_search_and_its_finding_write_the_same_files_without_the_sandbox() {
    let project = store("early", "techniques=call-sites");
    let field = Regex::new(r#"\s*"sandbox": ?\[[^\]]*\],"#).unwrap();
    let [confined, free] = ["", "--no-sandbox"].map(|option| {
        OutputFiles::take(
            invoke(&project, &format!("test.kdl --out out {option}")).exits(PROPERTY_FAILED),
        )
        .0
    });
    assert!(confined.keys().eq(free.keys()));
    for (name, bytes) in &confined {
        assert!(
            *field.replace_all(bytes, b"") == *free[name],
            "{name} differs"
        );
    }
    // Only the original scenario, which the sandbox cannot read, has this line.
    assert!(String::from_utf8_lossy(&confined["/report.html"]).contains("explore rounds=5"));
}
