//! Macros that dispatch over all object kinds. The first rule of each takes the rows of `with_kinds`.

/// Evaluates `$body` with the typed object bound to `$inner`.
macro_rules! for_each_variant {
    (@($object:expr, $inner:ident, $body:expr) $($kind:ident $row:tt)*) => {
        match $object {
            $($crate::object::Object::$kind($inner) => $body,)*
        }
    };
    ($object:expr, $inner:ident => $body:expr) => {
        $crate::kind::with_kinds!([$crate::object::for_each_variant] @($object, $inner, $body))
    };
}

/// Evaluates `$body` with both typed objects if their kinds match, else `$otherwise`.
macro_rules! for_each_pair {
    (@($pair:expr, $first:ident, $second:ident, $body:expr, $otherwise:expr) $($kind:ident $row:tt)*) => {
        match $pair {
            $(($crate::object::Object::$kind($first), $crate::object::Object::$kind($second)) => $body,)*
            _ => $otherwise,
        }
    };
    ($pair:expr, ($first:ident, $second:ident) => $body:expr, else $otherwise:expr) => {
        $crate::kind::with_kinds!([$crate::object::for_each_pair] @($pair, $first, $second, $body, $otherwise))
    };
}

/// Evaluates `$body` with `$inner` as the kind's Rust type.
macro_rules! for_each_type {
    (@($wanted:expr, $inner:ident, $body:expr) $($kind:ident $row:tt)*) => {
        match $wanted {
            $($crate::kind::Kind::$kind => {
                type $inner = $crate::resource::$kind;
                $body
            })*
        }
    };
    ($wanted:expr, $inner:ident => $body:expr) => {
        $crate::kind::with_kinds!([$crate::object::for_each_type] @($wanted, $inner, $body))
    };
}

pub(crate) use for_each_pair;
pub(crate) use for_each_type;
pub(crate) use for_each_variant;
