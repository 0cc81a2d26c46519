//! Recently compiled filters, shared by the watches of a stream and by repeated blocking queries.

use super::shape::Fields;
use super::{Filter, FilterError};
use lictor_base::sync::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// Maximum total size in bytes. A full cache is emptied.
const BYTES_MAX: usize = 8 << 20;

struct Cache {
    /// The filters by expression, with one filter for each kind of row.
    filters: BTreeMap<Arc<str>, Vec<Filter>>,
    bytes: usize,
}

const EMPTY: Cache = Cache { filters: BTreeMap::new(), bytes: 0 };
static CACHE: Mutex<Cache> = Mutex::new(EMPTY);

impl Filter {
    /// As [`Filter::compile`], but reuses a recent result.
    pub(crate) fn cached(source: &str, fields: Fields) -> Result<Self, FilterError> {
        let lock = || lock(&CACHE);
        let fits = |filter: &&Self| std::ptr::eq(filter.fields, fields);
        if let Some(filter) = lock().filters.get(source).and_then(|filters| filters.iter().find(fits)) {
            return Ok(filter.clone());
        }
        let filter = Self::compile(source, fields)?;
        let mut cache = lock();
        if cache.bytes + filter.size > BYTES_MAX {
            *cache = EMPTY;
        }
        cache.bytes += filter.size;
        cache.filters.entry(Arc::clone(&filter.source)).or_default().push(filter.clone());
        Ok(filter)
    }
}
