//! Some of the entries of a TLB, which are gone through at the cost of how many they are.

use super::ALL;

/// Positions below [`ALL`].
#[derive(Clone)]
pub(super) struct IndexSet {
    /// A bit for each of the words that is not zero.
    filled: [u64; ALL / 64 / 64],
    /// A bit for each position.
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

    /// The first one from a position on. Unlike an iterator it leaves them free to change.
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

    /// All from a position on, ascending.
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
