//! A persistent (copy-on-write) radix tree, used for RAM and disk pages.
//!
//! Each node has four children. A change copies only the nodes on its path, and a comparison skips
//! the subtrees that two trees share.

use std::sync::Arc;

/// The number of children per node. Copying a node touches every child's reference count, so a
/// wider node costs more than the height that it saves.
const FANOUT: usize = 4;
const BITS: u32 = FANOUT.trailing_zeros();
/// The maximum width of an index in bits.
const INDEX_BITS: u32 = 56;

/// Cheap identity comparison. `true` implies equal contents; `false` implies nothing.
pub trait PtrEq {
    /// Whether both refer to the same allocation.
    fn ptr_eq(&self, other: &Self) -> bool;
}

/// A sparse map from integer indices to values, with O(1) clone.
#[derive(Debug, Clone)]
pub struct RadixTree<T> {
    root: RadixChild<T>,
    /// The number of inner levels above the leaves.
    height: u32,
}

/// A subtree; `None` if it is empty.
type RadixChild<T> = Option<RadixNode<T>>;

#[derive(Debug)]
enum RadixNode<T> {
    Inner(Arc<[RadixChild<T>; FANOUT]>),
    Last(Arc<[Option<T>; FANOUT]>),
}

impl<T> Clone for RadixNode<T> {
    fn clone(&self) -> Self {
        match self {
            Self::Inner(children) => Self::Inner(Arc::clone(children)),
            Self::Last(values) => Self::Last(Arc::clone(values)),
        }
    }
}

impl<T> RadixNode<T> {
    fn empty(level: u32) -> Self {
        match level {
            0 => Self::Last(Arc::new([const { None }; FANOUT])),
            _ => Self::Inner(Arc::new([const { None }; FANOUT])),
        }
    }

    fn child(&self, digit: usize) -> Option<&Self> {
        match self {
            Self::Inner(children) => children[digit].as_ref(),
            Self::Last(_) => None,
        }
    }

    fn value(&self, digit: usize) -> Option<&T> {
        match self {
            Self::Inner(_) => None,
            Self::Last(values) => values[digit].as_ref(),
        }
    }
}

impl<T> PtrEq for RadixNode<T> {
    fn ptr_eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Inner(a), Self::Inner(b)) => Arc::ptr_eq(a, b),
            (Self::Last(a), Self::Last(b)) => Arc::ptr_eq(a, b),
            _ => false,
        }
    }
}

impl<T> Default for RadixTree<T> {
    fn default() -> Self {
        Self {
            root: None,
            height: 0,
        }
    }
}

impl<T> RadixTree<T> {
    /// The value at an index.
    pub fn get(&self, index: u64) -> Option<&T> {
        if index >> BITS >> (self.height * BITS) != 0 {
            return None;
        }
        let mut node = self.root.as_ref()?;
        for level in (1..=self.height).rev() {
            node = node.child(digit(index, level))?;
        }
        node.value(digit(index, 0))
    }

    /// Calls `value` with each index and its value, in ascending order.
    pub fn for_each<'a>(&'a self, value: &mut impl FnMut(u64, &'a T)) {
        if let Some(root) = &self.root {
            each(root, 0, value);
        }
    }

    /// Raises the tree to at least `height` inner levels.
    fn grow(&mut self, height: u32) {
        while self.height < height {
            self.height += 1;
            if let Some(root) = self.root.take() {
                let mut children = [const { None }; FANOUT];
                children[0] = Some(root);
                self.root = Some(RadixNode::Inner(Arc::new(children)));
            }
        }
    }
}

impl<T: Clone> RadixTree<T> {
    /// Sets many values, visiting each node once. The indices must ascend.
    ///
    /// # Panics
    /// As [`Self::entry`].
    pub fn set_all(&mut self, mut values: Vec<(u64, Option<T>)>) {
        if let Some((last, _)) = values.last() {
            self.grow(height_for(*last));
            set_below(&mut self.root, self.height, &mut values);
        }
    }

    /// The mutable slot for an index. Copies the shared nodes on its path.
    ///
    /// # Panics
    /// If the index exceeds 56 bits, which no page index does.
    pub fn entry(&mut self, index: u64) -> &mut Option<T> {
        self.grow(height_for(index));
        let mut child = &mut self.root;
        let mut level = self.height;
        loop {
            match child.get_or_insert_with(|| RadixNode::empty(level)) {
                RadixNode::Inner(children) => {
                    child = &mut Arc::make_mut(children)[digit(index, level)];
                    level -= 1;
                }
                RadixNode::Last(values) => return &mut Arc::make_mut(values)[digit(index, 0)],
            }
        }
    }
}

impl<T: Clone + PtrEq> RadixTree<T> {
    /// Calls `differs` with the index of each value that the two trees do not share, in ascending
    /// order. Such values may still be equal.
    pub fn differences(&self, other: &Self, differs: &mut impl FnMut(u64)) {
        let (mut a, mut b) = (self.clone(), other.clone());
        a.grow(b.height);
        b.grow(a.height);
        compare(a.root.as_ref(), b.root.as_ref(), a.height, 0, differs);
    }
}

fn height_for(index: u64) -> u32 {
    assert!(
        index >> INDEX_BITS == 0,
        "page index {index:#x} is out of range"
    );
    (u64::BITS - index.leading_zeros())
        .div_ceil(BITS)
        .saturating_sub(1)
}

fn set_below<T: Clone>(child: &mut RadixChild<T>, level: u32, values: &mut [(u64, Option<T>)]) {
    match child.get_or_insert_with(|| RadixNode::empty(level)) {
        RadixNode::Inner(children) => {
            let children = Arc::make_mut(children);
            for some in values.chunk_by_mut(|a, b| digit(a.0, level) == digit(b.0, level)) {
                set_below(&mut children[digit(some[0].0, level)], level - 1, some);
            }
        }
        RadixNode::Last(old) => {
            // Do not clone a value that is about to be replaced, which would cost a cache miss.
            *old = Arc::new(std::array::from_fn(|place| {
                let new = values
                    .iter_mut()
                    .find(|(index, _)| digit(*index, 0) == place);
                new.map_or_else(|| old[place].clone(), |(_, value)| value.take())
            }));
        }
    }
}

fn digit(index: u64, level: u32) -> usize {
    (index >> (level * BITS)) as usize % FANOUT
}

fn each<'a, T>(node: &'a RadixNode<T>, index: u64, value: &mut impl FnMut(u64, &'a T)) {
    for digit in 0..FANOUT {
        let index = index << BITS | digit as u64;
        if let Some(child) = node.child(digit) {
            each(child, index, value);
        } else if let Some(found) = node.value(digit) {
            value(index, found);
        }
    }
}

fn compare<T: PtrEq>(
    a: Option<&RadixNode<T>>,
    b: Option<&RadixNode<T>>,
    level: u32,
    index: u64,
    differs: &mut impl FnMut(u64),
) {
    if same(a, b) {
        return;
    }
    for digit in 0..FANOUT {
        let index = index << BITS | digit as u64;
        if level > 0 {
            let (a, b) = (
                a.and_then(|a| a.child(digit)),
                b.and_then(|b| b.child(digit)),
            );
            compare(a, b, level - 1, index, differs);
        } else {
            let (a, b) = (
                a.and_then(|a| a.value(digit)),
                b.and_then(|b| b.value(digit)),
            );
            if !same(a, b) {
                differs(index);
            }
        }
    }
}

/// Whether both are `None` or both are the same allocation.
pub fn same<T: PtrEq>(a: Option<&T>, b: Option<&T>) -> bool {
    match (a, b) {
        (Some(a), Some(b)) => a.ptr_eq(b),
        (None, None) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tape::Tape;

    const COUNT: u64 = 5000;

    impl PtrEq for Arc<u64> {
        fn ptr_eq(&self, other: &Self) -> bool {
            Arc::ptr_eq(self, other)
        }
    }

    fn set(tree: &mut RadixTree<Arc<u64>>, index: u64, value: u64) {
        *tree.entry(index) = (value != 0).then(|| Arc::new(value));
    }

    fn differences(a: &RadixTree<Arc<u64>>, b: &RadixTree<Arc<u64>>) -> Vec<u64> {
        let mut found = Vec::new();
        a.differences(b, &mut |index| found.push(index));
        found
    }

    #[test]
    fn trees_hold_what_was_set_in_each() {
        let mut stream = Tape::new(3).stream("tree");
        let mut now = (RadixTree::default(), vec![0; COUNT as usize]);
        let mut kept = Vec::new();
        for _ in 0..200 {
            for _ in 0..20 {
                let (index, value) = (stream.below(COUNT), stream.below(5));
                set(&mut now.0, index, value);
                now.1[index as usize] = value;
            }
            kept.push(now.clone());
        }
        for (tree, expected) in &kept {
            let mut held = vec![0; COUNT as usize];
            let mut last = None;
            tree.for_each(&mut |index, value| {
                assert!(last < Some(index), "they come in ascending order");
                last = Some(index);
                held[index as usize] = **value;
            });
            assert_eq!(held, *expected);
            let found = |index| tree.get(index).map_or(0, |value| **value);
            assert!((0..COUNT).all(|index| found(index) == expected[index as usize]));
        }
    }

    #[test]
    fn differences_are_where_something_was_set() {
        let mut a = RadixTree::default();
        set(&mut a, 7, 1);
        set(&mut a, 4999, 2);
        let mut b = a.clone();
        assert!(differences(&a, &b).is_empty());
        set(&mut b, 7, 1);
        set(&mut b, 300, 3);
        set(&mut b, 4999, 0);
        assert_eq!(differences(&a, &b), [7, 300, 4999]);
        assert_eq!(differences(&b, &a), [7, 300, 4999]);
        assert_eq!(differences(&RadixTree::default(), &a), [7, 4999]);
        let mut taller = a.clone();
        set(&mut taller, 1 << 40, 1);
        assert_eq!(differences(&a, &taller), [1 << 40]);
    }

    #[test]
    fn indices_of_any_size_have_a_place() {
        let indices = [0, 15, 16, 17, 255, 256, 1 << 19, 1 << 40, (1 << 56) - 1];
        let mut tree = RadixTree::default();
        for index in indices {
            assert!(tree.get(index).is_none());
            set(&mut tree, index, 9);
            assert_eq!(tree.get(index).map(|value| **value), Some(9));
        }
        let mut held = Vec::new();
        tree.for_each(&mut |index, _| held.push(index));
        assert_eq!(held, indices);
    }
}
