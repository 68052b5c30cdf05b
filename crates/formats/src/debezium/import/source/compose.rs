//! Resolves a Compose file's services as Compose does, as far as the file itself allows.

use serde_json::{Map, Value};

use super::{ELSEWHERE, Found, ReadText, resources};

/// Bounds a chain of `extends`, which may be a cycle.
const EXTENDS_MAX: usize = 8;

/// Merges the documents, if they are a Compose file.
pub(super) fn project(documents: &[Value]) -> Option<Value> {
    // A Helm chart's values can have `services` too.
    let has_services = |document: &Value| services(document).any(can_run);
    documents.iter().any(has_services).then(|| {
        let mut project = Value::Null;
        for mut document in documents.iter().filter(|it| it.is_object()).cloned() {
            let services = document.get_mut("services").and_then(Value::as_object_mut);
            let services = services.into_iter().flat_map(Map::values_mut);
            services.filter_map(|it| it.get_mut("environment")).for_each(normalize);
            merge(&mut project, document);
        }
        project
    })
}

pub(super) fn search(project: &Value, found: &mut Found, read: ReadText<'_>) -> Result<(), String> {
    for service in services(project) {
        let service = extended(project, service);
        // Such a service is only there to be extended.
        if !can_run(&service) {
            continue;
        }
        let (connectors, workers) = (found.connectors.len(), found.workers.len());
        resources::search(&service, None, found, read)?;
        if let Some(setting) =
            ["env_file", "extends"].into_iter().find(|it| service.get(it).is_some())
        {
            for options in
                found.connectors[connectors..].iter_mut().chain(&mut found.workers[workers..])
            {
                options.0.insert(ELSEWHERE.to_owned(), setting.to_owned());
            }
        }
    }
    // Extension fields are fragments, which count only where a service uses them.
    let others = project.as_object().into_iter().flatten();
    let mut others = others.filter(|(name, _)| *name != "services" && !name.starts_with("x-"));
    others.try_for_each(|(_, value)| resources::search(value, None, found, read))
}

fn services(project: &Value) -> impl Iterator<Item = &Value> {
    project["services"].as_object().into_iter().flat_map(Map::values)
}

fn can_run(service: &Value) -> bool {
    ["image", "build", "extends"].iter().any(|key| service.get(key).is_some())
}

/// Makes an environment a mapping. A variable without a value takes the shell's.
fn normalize(environment: &mut Value) {
    if let Some(items) = environment.as_array() {
        let pair = |item: &str| match item.split_once('=') {
            Some((name, value)) => (name.trim().to_owned(), value.into()),
            None => (item.trim().to_owned(), Value::Null),
        };
        *environment =
            items.iter().filter_map(Value::as_str).map(pair).collect::<Map<_, _>>().into();
    }
    for (name, value) in environment.as_object_mut().into_iter().flatten() {
        if value.is_null() {
            *value = format!("${{{name}}}").into();
        }
    }
}

/// Applies `extends` within the file. The result keeps one that names another file.
fn extended(project: &Value, service: &Value) -> Value {
    let mut service = service.clone();
    for _ in 0..EXTENDS_MAX {
        let extends = &service["extends"];
        let name = extends.as_str().or(extends["service"].as_str());
        let name = name.filter(|_| extends.get("file").is_none());
        let Some(mut base) = name.and_then(|name| project["services"].get(name)).cloned() else {
            break;
        };
        service.as_object_mut().map(|members| members.remove("extends"));
        merge(&mut base, service);
        service = base;
    }
    service
}

fn merge(base: &mut Value, more: Value) {
    match (base, more) {
        (Value::Object(base), Value::Object(more)) => {
            more.into_iter()
                .for_each(|(name, it)| merge(base.entry(name).or_insert(Value::Null), it));
        }
        (base, more) => *base = more,
    }
}
