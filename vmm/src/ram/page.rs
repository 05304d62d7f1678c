//! The snapshot of one RAM page. Guests usually change only a few cache lines of a page, so a
//! snapshot stores those as a patch over a shared base page.

use std::ops::Deref;
use std::sync::Arc;

use chaosrun_x86::{LineBytes, PageBytes, PageContent};

use super::image::ImageMapping;
use crate::radix_tree::PtrEq;

/// The maximum changed cache lines in a patch; with more, the whole page is stored.
const LINES_MAX: u32 = 24;

/// The content of a page that is not all zeros.
#[derive(Debug, Clone)]
pub enum PageSnapshot {
    Whole(WholePage),
    Patched(Arc<PagePatch>),
}

/// A complete, immutable page.
#[derive(Debug, Clone)]
pub enum WholePage {
    Own(Arc<PageBytes>),
    /// The page with this index in a shared RAM image, which needs no extra memory.
    InImage(Arc<ImageMapping>, u32),
}

impl Deref for WholePage {
    type Target = PageBytes;

    fn deref(&self) -> &PageBytes {
        match self {
            Self::Own(bytes) => bytes,
            Self::InImage(view, index) => view.page(*index),
        }
    }
}

/// A base page with some cache lines replaced.
#[derive(Debug)]
pub struct PagePatch {
    /// The base page; `None` means zeros.
    base: Option<WholePage>,
    /// Bitmask of the replaced lines.
    patched: u64,
    /// The contents of the replaced lines, in order.
    lines: Box<[LineBytes]>,
}

impl PtrEq for PageSnapshot {
    fn ptr_eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Whole(a), Self::Whole(b)) => std::ptr::eq(&**a, &**b),
            (Self::Patched(a), Self::Patched(b)) => Arc::ptr_eq(a, b),
            _ => false,
        }
    }
}

impl PageSnapshot {
    /// The snapshot of a page that now holds `bytes`, or `None` if it is all zeros. Shares as much
    /// as possible with `before`, and is pointer-equal to it if nothing changed.
    pub fn updated(before: Option<&Self>, bytes: &PageBytes) -> Option<Self> {
        let base = match before {
            Some(Self::Whole(bytes)) => Some(bytes),
            Some(Self::Patched(patch)) => patch.base.as_ref(),
            None => None,
        };
        let below = PageContent {
            base: base.map(|bytes| &**bytes),
            ..PageContent::default()
        };
        let lines: &[LineBytes] = bytes.as_chunks().0;
        let near = Some(below).filter(|below| !below.looks_unrelated_to(bytes));
        let Some(patched) = near.and_then(|near| near.differences(bytes, LINES_MAX)) else {
            let is_zero = PageContent::default().differences(bytes, 0) == Some(0);
            return (!is_zero).then(|| Self::Whole(WholePage::Own(shared(bytes))));
        };
        if patched == 0 {
            return base.cloned().map(Self::Whole);
        }
        let own = || {
            let mut left = patched;
            // An exact-size iterator, so that `collect` allocates once.
            (0..patched.count_ones()).map(move |_| {
                let line = left.trailing_zeros() as usize;
                left &= left - 1;
                line
            })
        };
        if let Some(Self::Patched(patch)) = before
            && patch.patched == patched
            && own().map(|line| &lines[line]).eq(patch.lines.iter())
        {
            return before.cloned();
        }
        Some(Self::Patched(Arc::new(PagePatch {
            base: base.cloned(),
            patched,
            lines: own().map(|line| lines[line]).collect(),
        })))
    }

    /// A borrowed view of the contents, for restoring into `Memory`.
    pub fn content(&self) -> PageContent<'_> {
        match self {
            Self::Whole(bytes) => PageContent {
                base: Some(bytes),
                ..PageContent::default()
            },
            Self::Patched(patch) => PageContent {
                base: patch.base.as_deref(),
                patched: patch.patched,
                lines: &patch.lines,
            },
        }
    }

    /// The contents as one contiguous page.
    pub fn bytes(&self) -> Arc<PageBytes> {
        match self {
            Self::Whole(WholePage::Own(bytes)) => Arc::clone(bytes),
            _ => Arc::new(self.content().bytes()),
        }
    }
}

/// Copies a page to the heap directly; `Arc::new` would go through the stack.
fn shared(bytes: &PageBytes) -> Arc<PageBytes> {
    Arc::<[u8]>::from(&bytes[..])
        .try_into()
        .expect("the slice is one page long")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::radix_tree::same;
    use crate::tape::Tape;

    #[test]
    fn an_updated_page_holds_the_new_bytes() {
        let mut stream = Tape::new(2).stream("page");
        let mut bytes = [0; 4096];
        let mut page = None;
        let (mut patches, mut wholes) = (0, 0);
        for _ in 0..2000 {
            let before = bytes;
            match stream.below(20) {
                0 => bytes = [0; 4096],
                1 => bytes = [stream.below(3) as u8; 4096],
                _ => bytes[stream.below(4096) as usize] = stream.below(3) as u8,
            }
            let after = PageSnapshot::updated(page.as_ref(), &bytes);
            let held = after.as_ref().map_or([0; 4096], |page| *page.bytes());
            assert!(held == bytes);
            let same = same(page.as_ref(), after.as_ref());
            assert!(same || before != bytes, "an unchanged page is shared");
            match &after {
                Some(PageSnapshot::Whole(_)) => wholes += 1,
                Some(PageSnapshot::Patched(_)) => patches += 1,
                None => {}
            }
            page = after;
        }
        assert!(patches > 100 && wholes > 100, "{patches} and {wholes}");
    }
}
