//! State of one evaluation, shared by the interpreter and the library: cost budget and compiled patterns.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::HashMap;
use std::rc::Rc;

use api::regexp::{self, RegexpError};
use lru::LruCache;
use regex::Regex;

use super::value::Value;
use super::{Budget, Error, Variables};

/// Compiled size, in bytes, above which a regular expression costs [`LARGE_REGEX_COST`].
const SMALL_REGEX_SIZE: usize = 256 << 10;

/// Bounds the time and memory that one evaluation spends on large regular expressions.
const LARGE_REGEX_COST: u64 = 100_000;

/// Compiled regular expressions that an evaluation keeps.
const REGEXES: usize = 32;

/// What an evaluation gives.
pub(super) type Outcome = Result<Value, Error>;

/// One evaluation.
pub(super) struct Run<'r> {
    pub(super) variables: &'r dyn Variables,
    pub(super) budget: &'r Budget,
    regexes: RefCell<HashMap<String, Rc<Regex>>>,
}

impl<'r> Run<'r> {
    pub(super) fn new(variables: &'r dyn Variables, budget: &'r Budget) -> Self {
        Self { variables, budget, regexes: RefCell::default() }
    }

    /// Spends some of the budget.
    pub(super) fn charge(&self, units: u64) -> Result<(), Error> {
        self.budget.charge(units)
    }

    /// Spends what it takes to look at all of a value.
    pub(super) fn charge_for(&self, value: &Value) -> Result<(), Error> {
        let limit = self.budget.call.get().min(self.budget.left.get()).saturating_add(1);
        self.charge(value.size(limit))
    }

    /// Spends what it takes to go through, or to make, a text.
    pub(super) fn charge_text(&self, bytes: usize) -> Result<(), Error> {
        self.charge(1 + bytes as u64 / 10)
    }

    /// A regular expression, compiled once.
    pub(super) fn regex(&self, pattern: &str) -> Result<Rc<Regex>, Error> {
        if let Some(known) = self.regexes.borrow().get(pattern) {
            return Ok(known.clone());
        }
        self.charge(10 + pattern.len() as u64)?;
        let mut made = compile_small(pattern);
        if matches!(made, Err(RegexpError::TooLarge)) {
            self.charge(LARGE_REGEX_COST)?;
            made = regexp::compile_stored(pattern, regexp::SIZE_LIMIT).map(Rc::new);
        }
        let made = made.map_err(|error| Error::Failed(error.to_string()))?;
        self.charge(100)?;
        let mut known = self.regexes.borrow_mut();
        if known.len() < REGEXES {
            known.insert(pattern.to_owned(), made.clone());
        }
        Ok(made)
    }
}

/// Compiles through a per-thread cache: validation rules repeat their patterns for every object.
/// The cost is charged either way, so that an evaluation's result does not depend on the cache.
fn compile_small(pattern: &str) -> Result<Rc<Regex>, RegexpError> {
    const LONGEST_CACHED: usize = 1024;
    thread_local! {
        static RECENT: RefCell<LruCache<String, Rc<Regex>>> = RefCell::new(LruCache::unbounded());
    }
    RECENT.with_borrow_mut(|recent| {
        if let Some(regex) = recent.get(pattern) {
            return Ok(Rc::clone(regex));
        }
        let regex = Rc::new(regexp::compile_stored(pattern, SMALL_REGEX_SIZE)?);
        if pattern.len() <= LONGEST_CACHED {
            recent.put(pattern.to_owned(), Rc::clone(&regex));
        }
        if recent.len() > REGEXES {
            recent.pop_lru();
        }
        Ok(regex)
    })
}

/// An error in the expression's own terms.
pub(super) fn failed<T>(why: impl Into<String>) -> Result<T, Error> {
    Err(Error::Failed(why.into()))
}

pub(super) fn no_overload<T>() -> Result<T, Error> {
    failed("no such overload")
}

/// Whether `one` comes before or after `other`; types without an order have none.
pub(super) fn ordered(one: &Value, other: &Value) -> Result<Ordering, Error> {
    one.order(other).map_or_else(no_overload, Ok)
}
