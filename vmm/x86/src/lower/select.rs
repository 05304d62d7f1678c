//! Macros that select the instantiation of a generic interpreter handler for a decoded instruction.

/// Selects by operand width.
macro_rules! by_width {
    ($width:expr, $func:ident $(, $g:ty)*) => {
        match $width {
            OperandWidth::Byte => $func::<$($g,)* u8>,
            OperandWidth::Word => $func::<$($g,)* u16>,
            OperandWidth::Dword => $func::<$($g,)* u32>,
            OperandWidth::Qword => $func::<$($g,)* u64>,
        }
    };
}

/// Selects by addressing mode. The last two generic arguments are the addressing mode and the
/// access path.
macro_rules! by_kind {
    ($kind:expr, $func:ident $(, $g:tt)*) => {
        match $kind {
            AddressKind::Based => $func::<$($g,)* BaseDisp, FastAccess> as OpFn,
            AddressKind::Indexed => $func::<$($g,)* BaseIndexDisp, FastAccess> as OpFn,
            AddressKind::General => $func::<$($g,)* AnyAddress, FastAccess> as OpFn,
        }
    };
}

/// Selects by operand width and addressing mode.
macro_rules! by_width_and_kind {
    ($width:expr, $kind:expr, $func:ident $(, $g:tt)*) => {
        match $width {
            OperandWidth::Byte => by_kind!($kind, $func $(, $g)*, u8),
            OperandWidth::Word => by_kind!($kind, $func $(, $g)*, u16),
            OperandWidth::Dword => by_kind!($kind, $func $(, $g)*, u32),
            OperandWidth::Qword => by_kind!($kind, $func $(, $g)*, u64),
        }
    };
}

pub(super) use {by_kind, by_width, by_width_and_kind};
