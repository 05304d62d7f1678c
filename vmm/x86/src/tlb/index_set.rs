//! A two-level bit set of TLB entry indices, which is iterated in time proportional to its size.

use super::ALL;

/// A set of indices below [`ALL`].
#[derive(Clone)]
pub(super) struct IndexSet {
    /// One bit per nonzero element of `words`.
    filled: [u64; ALL / 64 / 64],
    /// One bit per index.
    words: [u64; ALL / 64],
}

impl IndexSet {
    pub(super) const NONE: Self = Self {
        filled: [0; _],
        words: [0; _],
    };

    pub(super) fn set(&mut self, position: usize, is_member: bool) {
        let word = position / 64;
        set_bit(&mut self.words[word], position, is_member);
        set_bit(&mut self.filled[word / 64], word, self.words[word] != 0);
    }

    /// Removes the first nonzero word, and returns its index and bits.
    pub(super) fn pop_word(&mut self) -> Option<(usize, u64)> {
        let word = self.first_from(0)? / 64;
        let members = self.words[word];
        self.remove_from_word(word, members);
        Some((word, members))
    }

    pub(super) fn remove_from_word(&mut self, word: usize, members: u64) {
        self.words[word] &= !members;
        set_bit(&mut self.filled[word / 64], word, self.words[word] != 0);
    }

    /// The smallest member at or after `position`. Unlike an iterator, this allows changing the set
    /// between calls.
    #[inline]
    pub(super) fn first_from(&self, position: usize) -> Option<usize> {
        let near = self.words.get(position / 64)? >> (position % 64);
        if near != 0 {
            return Some(position + near.trailing_zeros() as usize);
        }
        let mut word = position / 64 + 1;
        loop {
            match self.filled.get(word / 64)? >> (word % 64) {
                0 => word = (word | 63) + 1,
                filled => {
                    word += filled.trailing_zeros() as usize;
                    return Some(word * 64 + self.words[word].trailing_zeros() as usize);
                }
            }
        }
    }

    /// Iterates over the members at or after `position`, in ascending order.
    pub(super) fn all_from(&self, position: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(self.first_from(position), |last| self.first_from(last + 1))
    }
}

fn set_bit(word: &mut u64, number: usize, is_set: bool) {
    *word = *word & !(1 << (number % 64)) | u64::from(is_set) << (number % 64);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_found_across_empty_words() {
        let (mut positions, members) = (IndexSet::NONE, [0, 63, 64, 4095, 4096, 20_000, ALL - 1]);
        for position in members.into_iter().chain([9_000]) {
            positions.set(position, true);
        }
        positions.set(9_000, false);
        assert!(positions.all_from(0).eq(members));
        assert_eq!(positions.first_from(4097), Some(20_000));
        assert_eq!(positions.first_from(ALL), None);
    }
}
