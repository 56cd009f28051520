//! The functions of Sprig. Templates call them with the prefix `sprig_`.
//!
//! Many of them return an empty value or the text of an error where their `must` variant fails.
//! Here both fail, because such a result would be written to the file.

mod collections;
mod encodings;
mod numbers;
mod paths;
mod strings;

use super::library::Pure;
use super::patterns;

pub(super) use paths::unescaped;

pub(super) const TABLES: &[&[Pure]] =
    &[collections::ALL, encodings::ALL, numbers::ALL, paths::ALL, patterns::SPRIG, strings::ALL];
