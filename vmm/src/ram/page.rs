//! A page of RAM at a moment. What a guest changes of a page is a few lines most of the time, so that moments
//! keep those, and share the rest.

use std::ops::Deref;
use std::sync::Arc;

use chaosrun_x86::{LineBytes, PageBytes, PageContent};

use super::image::ImageMapping;
use crate::radix_tree::PtrEq;

/// Lines of a page that are kept apart; a page with more is kept whole.
const LINES_MAX: u32 = 24;

/// The content of a page that is not all zeros.
#[derive(Debug, Clone)]
pub enum PageSnapshot {
    Whole(WholePage),
    Patched(Arc<PagePatch>),
}

/// All bytes of a page, which never change.
#[derive(Debug, Clone)]
pub enum WholePage {
    Own(Arc<PageBytes>),
    /// The one with this index of what RAMs are mapped over, which is in memory anyway.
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

/// What another page holds, but for some lines.
#[derive(Debug)]
pub struct PagePatch {
    /// Zeros if there is none.
    base: Option<WholePage>,
    /// A bit for each line that is another one.
    patched: u64,
    /// Those lines.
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
    /// What a page is now that it holds `bytes`. It shares as much as possible with what it was, and is that
    /// again if nothing has changed.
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
            // Of a known length, so that room for them is made once.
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

    /// What it holds, for a memory.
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

    /// What it holds, in one piece.
    pub fn bytes(&self) -> Arc<PageBytes> {
        match self {
            Self::Whole(WholePage::Own(bytes)) => Arc::clone(bytes),
            _ => Arc::new(self.content().bytes()),
        }
    }
}

/// A copy that does not go by way of the stack, as that of `Arc::new` does.
fn shared(bytes: &PageBytes) -> Arc<PageBytes> {
    Arc::<[u8]>::from(&bytes[..])
        .try_into()
        .expect("it is as long")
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
            assert!(same || before != bytes, "what is equal is shared");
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
