//! Page sizes, and pages of lists that are already in memory.

use serde::Deserialize;
use utoipa::IntoParams;

use super::failure::{Failure, Result};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct Paging {
    /// The previous page's `next_after`
    after: Option<usize>,
    /// The page size
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<u32>,
}

impl Paging {
    /// The page, and where the next one starts.
    pub(crate) fn of<T>(&self, all: Vec<T>) -> Result<(Vec<T>, Option<usize>)> {
        let (start, size) = (self.after.unwrap_or(0), page_size(self.limit)? as usize);
        let next = start.checked_add(size).filter(|next| *next < all.len());
        Ok((all.into_iter().skip(start).take(size).collect(), next))
    }
}

pub(super) fn page_size(limit: Option<u32>) -> Result<u32> {
    in_range("limit", limit.unwrap_or(50), 1_000)
}

pub(super) fn in_range(name: &str, value: u32, max: u32) -> Result<u32> {
    let invalid = || Failure::invalid(format!("{name} must be a number from 1 to {max}"));
    (1..=max).contains(&value).then_some(value).ok_or_else(invalid)
}
