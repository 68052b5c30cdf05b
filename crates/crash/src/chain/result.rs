//! Compares the committed transfers with the accounts, book and receipts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{ACCOUNTS, BALANCE};

/// A committed transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    /// Its id. A payer's ids ascend.
    pub id: String,
    /// The account to debit.
    pub payer: i32,
    /// The account to credit.
    pub payee: i32,
    /// The amount.
    pub amount: i64,
}

/// The result of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize)]
pub struct ChainResult {
    /// Committed transfers.
    pub ordered: usize,
    /// Kills performed.
    pub kills: u32,
    /// Transfers without a line in the book.
    pub lost: usize,
    /// Duplicate lines in the book.
    pub twice: usize,
    /// Lines written after that of a later transfer by the same payer.
    pub out_of_order: usize,
    /// Accounts with the wrong balance.
    pub wrong_accounts: usize,
    /// The change in the sum of all balances.
    pub made_up: i64,
    /// Transfers without a receipt in the file.
    pub without_receipt: usize,
    /// Receipts without a transfer.
    pub receipts_made_up: usize,
}

impl ChainResult {
    /// Checks `balances`, `book` (ids in write order) and `receipts` against `transfers`.
    #[must_use]
    pub fn of(
        transfers: &[Transfer],
        balances: &BTreeMap<i32, i64>,
        book: &[String],
        receipts: &BTreeSet<String>,
    ) -> Self {
        let mut due: BTreeMap<i32, i64> = BTreeMap::new();
        for account in 0..ACCOUNTS {
            due.insert(i32::try_from(account).unwrap_or(0), BALANCE);
        }
        let by_id: BTreeMap<&str, &Transfer> =
            transfers.iter().map(|transfer| (transfer.id.as_str(), transfer)).collect();
        for transfer in transfers {
            *due.entry(transfer.payer).or_default() -= transfer.amount;
            *due.entry(transfer.payee).or_default() += transfer.amount;
        }
        let mut seen: BTreeSet<&str> = BTreeSet::new();
        let mut last: BTreeMap<i32, &str> = BTreeMap::new();
        let (mut twice, mut out_of_order) = (0, 0);
        for id in book {
            twice += usize::from(!seen.insert(id));
            let Some(transfer) = by_id.get(id.as_str()) else { continue };
            if last.get(&transfer.payer).is_some_and(|last| *last > id.as_str()) {
                out_of_order += 1;
            }
            last.insert(transfer.payer, id);
        }
        let wrong = due.iter().filter(|(account, due)| balances.get(account) != Some(due));
        let whole = i64::from(ACCOUNTS) * BALANCE;
        Self {
            ordered: transfers.len(),
            kills: 0,
            lost: by_id.keys().filter(|id| !seen.contains(**id)).count(),
            twice,
            out_of_order,
            wrong_accounts: wrong.count(),
            made_up: balances.values().sum::<i64>() - whole,
            without_receipt: by_id.keys().filter(|id| !receipts.contains(**id)).count(),
            receipts_made_up: receipts.iter().filter(|id| !by_id.contains_key(id.as_str())).count(),
        }
    }

    /// Whether every guarantee held.
    #[must_use]
    pub fn passed(&self) -> bool {
        let Self { ordered, kills, .. } = *self;
        *self == Self { ordered, kills, ..Self::default() }
    }
}

impl fmt::Display for ChainResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ordered, kills, lost, twice, out_of_order, wrong_accounts, made_up, .. } = self;
        let Self { without_receipt, receipts_made_up, .. } = self;
        write!(
            f,
            "{ordered} transfers, {kills} kills: {lost} lost, {twice} applied twice, {out_of_order} out of \
             order, {wrong_accounts} accounts wrong, total balance off by {made_up}, {without_receipt} without a \
             receipt, {receipts_made_up} receipts without a transfer"
        )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::{ChainResult, Transfer};
    use crate::chain::{ACCOUNTS, BALANCE};

    fn transfers() -> Vec<Transfer> {
        let of = |id: &str, payer, payee| Transfer { id: id.to_owned(), payer, payee, amount: 5 };
        vec![of("1", 0, 1), of("2", 0, 2)]
    }

    fn balances() -> BTreeMap<i32, i64> {
        let mut balances: BTreeMap<i32, i64> =
            (0..ACCOUNTS).map(|n| (i32::try_from(n).unwrap(), BALANCE)).collect();
        balances.extend([(0, BALANCE - 10), (1, BALANCE + 5), (2, BALANCE + 5)]);
        balances
    }

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn detects_each_fault() {
        let judge = |balances: &BTreeMap<i32, i64>, book: &[&str], receipts: &[&str]| {
            let receipts: BTreeSet<String> = names(receipts).into_iter().collect();
            ChainResult::of(&transfers(), balances, &names(book), &receipts)
        };
        let whole = balances();
        assert!(judge(&whole, &["1", "2"], &["1", "2"]).passed());
        assert_eq!(judge(&whole, &["1"], &["1", "2"]).lost, 1);
        assert_eq!(judge(&whole, &["1", "2", "2"], &["1", "2"]).twice, 1);
        assert_eq!(judge(&whole, &["2", "1"], &["1", "2"]).out_of_order, 1);
        assert_eq!(judge(&whole, &["1", "2"], &["1"]).without_receipt, 1);
        assert_eq!(judge(&whole, &["1", "2"], &["1", "2", "3"]).receipts_made_up, 1);
        let mut wrong = balances();
        wrong.insert(0, BALANCE);
        let result = judge(&wrong, &["1", "2"], &["1", "2"]);
        assert_eq!((result.wrong_accounts, result.made_up), (1, 10));
        assert!(!result.passed());
    }
}
