//! The echo message and the assertions about replies, shared by both TCP stacks.

use std::sync::atomic::{AtomicU64, Ordering};

use chaosrun_sdk::{assert_always, assert_sometimes, publish};
use serde_json::json;

/// The size of a message in bytes.
pub const SIZE: usize = 64;

/// The number of replies that this process has received.
static ANSWERS: AtomicU64 = AtomicU64::new(0);

/// Builds the request with this number: the number itself, followed by bytes derived from it.
pub fn request(number: u64) -> [u8; SIZE] {
    let mut bytes = [0; SIZE];
    let mut word = number;
    for chunk in bytes.chunks_mut(8) {
        chunk.copy_from_slice(&word.to_le_bytes());
        word = word.rotate_left(7).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ number;
    }
    bytes
}

/// Asserts that a reply equals its request, and returns the total number of replies.
pub fn check_reply(number: u64, answer: &[u8; SIZE]) -> u64 {
    assert_always!(
        *answer == request(number),
        "an answer is what was asked",
        &json!({ "number": number, "answer": answer.to_vec() })
    );
    let answers = ANSWERS.fetch_add(1, Ordering::Relaxed) + 1;
    assert_sometimes!(answers >= 10, "ten questions are answered");
    publish("messages", answers);
    answers
}

/// Prints the first three reply counts and every tenth, so as not to flood the console.
pub fn print_progress(answers: u64) {
    if answers <= 3 || answers.is_multiple_of(10) {
        println!("pong {answers}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_differ_in_more_than_their_number() {
        let (first, second) = (request(1), request(2));
        assert_eq!(first[..8], 1u64.to_le_bytes());
        let equal = first.iter().zip(&second).filter(|(a, b)| a == b).count();
        assert!(equal < SIZE / 2, "{equal} bytes are equal");
        assert_eq!(request(1), first);
    }
}
