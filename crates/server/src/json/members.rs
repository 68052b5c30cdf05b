//! A barrier's members: a list of names, or an object with one list per group.

use std::fmt;

use sendoff_core::Limits;
use sendoff_core::barrier::{Change, MEMBERS_MAX, MemberName, PlanBuilder, Refusal};
use serde::de::{self, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::Capped;

/// Member names by group. The default group has an empty name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Members(Vec<(String, Vec<Vec<u8>>)>);

impl Members {
    /// Adds the members to a plan.
    pub fn add_to(self, plan: PlanBuilder) -> PlanBuilder {
        // Mark the member list as given, even if there are no groups.
        let plan = plan.members(Vec::<Vec<u8>>::new());
        self.0.into_iter().fold(plan, |plan, (group, names)| plan.group(group, names))
    }

    /// Returns the change that adds these members to a barrier.
    ///
    /// # Errors
    /// If a name is invalid or duplicated, or there are too many.
    pub fn growth(self) -> Result<Change, Refusal> {
        let mut members = Vec::new();
        for (group, names) in self.0 {
            let Change::Grow(some) = Change::grow(&group, names)? else { continue };
            members.extend(some);
        }
        Ok(Change::Grow(members))
    }

    /// Whether no group has a member.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|(_, names)| names.is_empty())
    }

    /// Members in the default group.
    pub fn ungrouped(names: Vec<Vec<u8>>) -> Self {
        Self(vec![(String::new(), names)])
    }
}

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Listed)
    }
}

struct Listed;

impl<'de> Visitor<'de> for Listed {
    type Value = Members;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of names, or an object of groups with a list of names each")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, from: A) -> Result<Members, A::Error> {
        let names = Names::deserialize(de::value::SeqAccessDeserializer::new(from))?;
        check_count::<A::Error>(names.count, "members")?;
        Ok(Members::ungrouped(bytes(names)))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Members, A::Error> {
        let (mut groups, mut count) = (Vec::new(), 0);
        while let Some(group) = from.next_key::<String>()? {
            // Checked now, because every member gets a copy of its group's name.
            if group.len() > Limits::NAME_BYTES_MAX {
                let why =
                    format!("a group name exceeds the limit of {} bytes", Limits::NAME_BYTES_MAX);
                return Err(de::Error::custom(why));
            }
            let names: Names = from.next_value()?;
            count += names.count;
            check_count::<A::Error>(count, "members")?;
            check_count::<A::Error>(groups.len() + 1, "groups")?;
            groups.push((group, bytes(names)));
        }
        Ok(Members(groups))
    }
}

type Names = Capped<MemberName, MEMBERS_MAX>;

fn bytes(names: Names) -> Vec<Vec<u8>> {
    names.items.into_iter().map(|name| name.as_bytes().to_vec()).collect()
}

fn check_count<E: de::Error>(count: usize, what: &str) -> Result<(), E> {
    if count > MEMBERS_MAX {
        return Err(E::custom(format!("more than {MEMBERS_MAX} {what}, the limit of a barrier")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::misread;

    #[test]
    fn json_is_a_list_or_groups_of_lists() {
        let list: Members = serde_json::from_str(r#"["a\nb", {"base64": "/w=="}]"#).unwrap();
        assert_eq!(list, Members(vec![(String::new(), vec![b"a\nb".to_vec(), b"\xff".to_vec()])]));
        let groups: Members = serde_json::from_str(r#"{"core": ["a"], "": []}"#).unwrap();
        assert_eq!(groups.0.len(), 2);
        assert!(serde_json::from_str::<Members>("null").is_err());
    }

    #[test]
    fn json_errors_do_not_echo_the_input() {
        let error = serde_json::from_str::<Members>(r#""a secret""#).unwrap_err();
        let message = misread(&error);
        assert!(!message.contains("secret") && message.contains("expected a list"), "{message}");
    }

    #[test]
    fn a_misshapen_list_is_refused_before_the_rest_is_read() {
        let long_group = format!(r#"{{"{}":["a","#, "g".repeat(256));
        for start in [r#"[[{"n":"a"},"#, r#"[{"n":[1,"#, r#"{"g":[[1,"#, &long_group] {
            let error = serde_json::from_str::<Members>(start).unwrap_err();
            assert!(error.is_data(), "{start}: {error}");
        }
        let capped: Capped<u8, 2> = serde_json::from_str("[1,2,3,4]").unwrap();
        assert_eq!((capped.items, capped.count), (vec![1, 2], 4));
    }
}
