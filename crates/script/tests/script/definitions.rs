//! Checks the editor type definitions against the actual `native` API.

use std::collections::BTreeSet;

use sendoff_script::DEFINITIONS;

use crate::script::fixture::Fixture;

/// Returns the declared functions as `group.name`, with bucket methods as `bucket.name`.
pub(crate) fn declared() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let (mut inside, mut group) = (false, String::new());
    for line in DEFINITIONS.lines() {
        if line.starts_with("declare native") {
            inside = true;
        } else if line.starts_with("export type Bucket = ") {
            (inside, group) = (true, "bucket".to_owned());
        } else if line.starts_with('}') {
            (inside, group) = (false, String::new());
        } else if inside {
            let depth = line.len() - line.trim_start().len();
            let Some((name, kind)) = line.trim().split_once(": ") else { continue };
            match (depth, kind) {
                (2, "{") => group = name.to_owned(),
                (2, kind) if group == "bucket" && kind.contains("->") => {
                    names.insert(format!("bucket.{name}"));
                }
                (2, kind) if kind.starts_with('(') => {
                    names.insert(name.to_owned());
                }
                (4, kind) if kind.starts_with('(') || kind == "any," => {
                    names.insert(format!("{group}.{name}"));
                }
                _ => {}
            }
        }
    }
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn the_definitions_match_the_api() {
    let fixture = Fixture::new().await;
    let given = fixture
        .returns(
            "local names = {}
             for name, value in native do
               if type(value) == 'function' then
                 names[#names + 1] = name
               elseif name ~= 'bucket' then
                 for own in value do names[#names + 1] = name .. '.' .. own end
               end
             end
             for own in native.bucket.In do names[#names + 1] = 'bucket.' .. own end
             return names",
        )
        .await;
    let there: BTreeSet<String> = serde_json::from_str(&given).unwrap();
    assert_eq!(declared(), there);
}

#[test]
fn the_definitions_compile_as_types() {
    // The part before the declaration must be valid Luau.
    let types = DEFINITIONS.split("declare native").next().unwrap();
    sendoff_script::Program::compile("acme", "types", types).unwrap();
}
