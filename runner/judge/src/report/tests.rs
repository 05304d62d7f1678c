//! Tests of the writers on the sample reports.

mod junit_schema;
mod totals;
mod untrusted_text;
mod writers;
