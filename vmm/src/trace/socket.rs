//! What the arguments of a call on a socket say: its addresses, and the type of its message.

use std::net::{Ipv4Addr, Ipv6Addr};

use syscalls::x86_64::Sysno;

use super::request::{REQUEST_BYTES, TracedRequest};
use super::{ThreadView, mix};

const AF_INET: u16 = 2;
const AF_INET6: u16 = 10;
/// The offset of `sin6_addr` in a `struct sockaddr_in6`, and of `msg_iov` in a `struct msghdr`.
const SIN6_ADDR: u64 = 8;
const MSG_IOV: u64 = 16;
/// A message's type is in this many words of its first bytes. Later ones are often data.
const CLASS_WORDS: usize = 2;
const CLASS_BYTES: u64 = 32;

/// A hash of the first names in a text: its first word, quoted words and the parts of a path. Other words are
/// often keys or random IDs, and so are those with digits. `is_cut` says that the text goes on.
fn class_of(start: &[u8], is_cut: bool) -> Option<u32> {
    let is_text = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    if !start.iter().all(is_text) {
        return None;
    }
    let mut runs = start.chunk_by(|a, b| a.is_ascii_alphanumeric() && b.is_ascii_alphanumeric());
    if is_cut {
        runs.next_back();
    }
    let mut is_name_next = true;
    let names = runs.filter(|run| {
        std::mem::replace(&mut is_name_next, matches!(run, [b'"' | b'/']))
            && run.iter().all(u8::is_ascii_alphabetic)
    });
    let letters = names.take(CLASS_WORDS).flatten();
    Some((letters.copied().map(u64::from).fold(0, mix) >> 32) as u32)
}

impl ThreadView<'_> {
    /// The IPv4 address in the second argument of `connect`, or of an `accept` that has returned.
    pub(super) fn socket_address(self) -> Option<Ipv4Addr> {
        let address = self.argument(1);
        match u16::from_le_bytes(self.bytes(address)?) {
            AF_INET => self.bytes::<4>(address.wrapping_add(4)).map(Ipv4Addr::from),
            AF_INET6 => {
                Ipv6Addr::from(self.bytes::<16>(address.wrapping_add(SIN6_ADDR))?).to_ipv4_mapped()
            }
            _ => None,
        }
    }

    /// The port in the address that a call sends to, if it has one.
    pub(super) fn destination_port(self, number: Sysno) -> Option<u16> {
        let address = match number {
            Sysno::sendto => self.argument(4),
            // The address is the first field of a message's header.
            Sysno::sendmsg | Sysno::sendmmsg => self.word(self.argument(1))?,
            _ => return None,
        };
        Some(u16::from_be_bytes(self.bytes(address.wrapping_add(2))?))
    }

    /// Up to `most` bytes from the start of a send's message, and whether it has more.
    fn message_start(self, number: Sysno, most: u64) -> Option<(Vec<u8>, bool)> {
        let first_buffer = |list: u64| Some((self.word(list)?, self.word(list.wrapping_add(8))?));
        let (address, length) = match number {
            Sysno::write | Sysno::sendto => (self.argument(1), self.argument(2)),
            Sysno::writev => first_buffer(self.argument(1))?,
            Sysno::sendmsg => first_buffer(self.word(self.argument(1).wrapping_add(MSG_IOV))?)?,
            _ => return None,
        };
        Some((
            self.vector(address, length.min(most) as usize)?,
            length > most,
        ))
    }

    /// What tells the message of a send from those of other types, if it starts as text.
    pub(super) fn message_class(self, number: Sysno) -> Option<u32> {
        let (start, is_cut) = self.message_start(number, CLASS_BYTES)?;
        class_of(&start, is_cut)
    }

    /// The request that a send begins, if its protocol is known.
    pub(super) fn request(self, number: Sysno) -> Option<TracedRequest> {
        TracedRequest::of(&self.message_start(number, REQUEST_BYTES)?.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_differ_by_their_first_words_and_not_by_their_data() {
        let class = |text: &str| class_of(text.as_bytes(), true).unwrap();
        let append = class(r#"{"Append":{"term":1,"entries":["#);
        assert_eq!(append, class(r#"{"Append":{"term":1234,"entr"#));
        assert_ne!(append, class(r#"{"Vote":{"term":1,"entries":["#));
        assert_eq!(class("SET alice 1\n"), class("SET bob 2\n"));
        assert_eq!(class("RMSG $G _R_.AbCdEf "), class("RMSG $G _R_.xYzW "));
        assert_eq!(class("GET /sets/a7f3 "), class("GET /sets/alice "));
        assert_ne!(class("GET /sets/1 "), class("GET /status "));
        assert_eq!(class_of(b"\x17\x03\x03 random text", false), None);
    }
}
