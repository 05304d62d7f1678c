//! Tests of the keys and values that need a machine model.

use crate::actions::compile_whole;

fn messages(body: &str, model: u32) -> String {
    compile_whole(&format!("model {model}; {body}")).1
}

#[test]
fn a_key_or_value_gets_one_error_under_the_model_before_its_own() {
    let fault = |text: &str| format!("faults {{ at \"1s\" {{ {text} }} }}");
    for (body, name, since) in [
        ("faults { vary }", "vary", 2),
        ("ready on=first-setup", "first-setup", 2),
        ("workload log client=nats", "workload", 2),
        ("workload log client=kafka", "kafka", 4),
        (
            "workload set client=redis { options tls=\"true\" }",
            "tls",
            4,
        ),
        (
            "template t { sysctl \"a.b\"=\"1\" }; node m { template t }",
            "sysctl",
            3,
        ),
        (
            "faults { after syscall=\"write,read\" { kill n1 } }",
            "read",
            3,
        ),
        (&fault("call-error n1 error=short"), "short", 3),
        (&fault("connection-hold n1"), "connection-hold", 4),
        (&fault("http-error n1"), "http-error", 5),
        (&fault("sql-error n1"), "sql-error", 5),
        (&fault("power-loss n1 keep=holes"), "holes", 3),
    ] {
        let refused = messages(body, since - 1);
        let error = format!("`{name}` needs machine model {since}");
        assert!(refused.contains(&error), "{body}: {refused}");
        assert_eq!(refused.matches("scenario::").count(), 1, "{refused}");
        assert!(refused.contains("scenario::conflicting_keys"), "{refused}");
        assert_eq!(messages(body, since), "", "{body}");
    }
}

#[test]
fn a_generator_needs_its_model_also_as_the_name_of_a_workload() {
    for workload in ["key-value", "store generator=key-value"] {
        let text = messages(&format!("workload {workload} on=n1 client=\"/a\""), 2);
        let error = "`key-value` needs machine model 3";
        assert_eq!(text.matches(error).count(), 1, "{text}");
    }
    assert_eq!(
        messages("workload key-value generator=set client=redis", 2),
        ""
    );
}

#[test]
fn a_newer_key_without_an_effect_is_accepted() {
    assert_eq!(messages("faults { dense #false }", 3), "");
    let unused = messages("template t { sysctl \"a.b\"=\"1\" }", 2);
    assert!(
        unused.contains("never used") && !unused.contains("machine model"),
        "{unused}"
    );
}
