//! The differences between two lists of members.

use lictor_gossip::Member;
use std::cmp::Ordering;
use std::sync::Arc;

/// Compares two lists, both sorted by name and ID. Returns the members that are missing in `new` or have another name
/// there, and those of `new` that are new or changed. An unchanged member costs only a comparison of pointers.
pub(crate) fn differences<'a>(old: &'a [Member], new: &'a [Member]) -> (Vec<&'a Member>, Vec<&'a Member>) {
    let mut removed = Vec::new();
    let mut changed = Vec::new();
    let mut old = old.iter().peekable();
    for member in new {
        while let Some(earlier) = old.next_if(|earlier| order(earlier, member).is_lt()) {
            removed.push(earlier);
        }
        let previous = old.next_if(|previous| order(previous, member).is_eq());
        if previous.is_none_or(|previous| !is_unchanged(previous, member)) {
            changed.push(member);
        }
    }
    removed.extend(old);
    (removed, changed)
}

fn order(a: &Member, b: &Member) -> Ordering {
    if a.id == b.id && std::ptr::eq(a.name.as_str(), b.name.as_str()) {
        return Ordering::Equal;
    }
    (&a.name, a.id).cmp(&(&b.name, b.id))
}

fn is_unchanged(old: &Member, new: &Member) -> bool {
    old.status == new.status
        && old.address == new.address
        && (Arc::ptr_eq(&old.tags, &new.tags) || old.tags == new.tags)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_gossip::MemberStatus::{self, Alive, Dead};
    use uuid::Uuid;

    fn member(name: &str, id: u128, status: MemberStatus) -> Member {
        let address = ([10, 0, 0, 1], 8301).into();
        Member { id: Uuid::from_u128(id), name: name.into(), address, status, tags: Arc::default() }
    }

    #[test]
    fn only_what_differs_is_returned() {
        let old = [member("a", 1, Alive), member("b", 2, Alive), member("c", 3, Alive), member("e", 5, Alive)];
        let new = [member("b", 2, Alive), member("c", 3, Dead), member("d", 1, Alive)];
        assert_eq!(differences(&old, &new), (vec![&old[0], &old[3]], vec![&new[1], &new[2]]));
        assert_eq!(differences(&new, &new), (Vec::new(), Vec::new()));
    }
}
