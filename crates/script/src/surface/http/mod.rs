//! `native.http`. Requests are stored as messages and sent after the commit.

mod check;
mod options;

use mlua::{Lua, Value};
use sendoff_core::Message;

use super::{Arguments, Binder, secret};
use crate::draft::Draft;
use crate::failure::{Code, HostError};
use crate::request::{Login, Reply, TokenSource};
use crate::secret::{Reference, SECRET_BYTES_MAX};
use crate::topic;
use crate::value::Halt;

/// Each function and its method. The first three take the body as their second argument.
const FUNCTIONS: [(&str, &str); 6] = [
    ("http.post", "POST"),
    ("http.put", "PUT"),
    ("http.patch", "PATCH"),
    ("http.delete", "DELETE"),
    ("http.get", "GET"),
    ("http.head", "HEAD"),
];
/// DELETE takes all of these, and the other methods a part.
const OPTIONS: &[&str] =
    &["headers", "query", "basic", "sign", "key", "reply", "context", "attempts", "form", "body"];
const LOGIN_OPTIONS: &[&str] =
    &["headers", "query", "basic", "form", "body", "token_field", "token_header"];

pub(super) fn bind(binder: &Binder<'_>) -> mlua::Result<()> {
    for (name, method) in FUNCTIONS {
        binder.function(name, move |lua, draft, arguments| {
            send(lua, draft, arguments, method).map_err(|halt| named(name, halt))
        })?;
    }
    binder.function("http.login", |lua, draft, arguments| {
        login(lua, draft, arguments).map_err(|halt| named("http.login", halt))
    })
}

/// Starts an invalid request's error with the function's name.
fn named(function: &str, halt: Halt) -> Halt {
    match &halt {
        Halt::Host(error) if error.message.starts_with(function) => halt,
        _ => halt.within(function),
    }
}

fn send(lua: &Lua, draft: &mut Draft, arguments: &Arguments, method: &str) -> Result<String, Halt> {
    let (given, body) = match method {
        "GET" | "HEAD" => (arguments.options(1, &OPTIONS[..8])?, Value::Nil),
        "DELETE" => {
            let given = arguments.options(1, OPTIONS)?;
            let body = given.value("body")?;
            (given, body)
        }
        _ => (arguments.options(2, &OPTIONS[..9])?, arguments.optional(1)),
    };
    let mut request = options::request(lua, method, arguments.text(0, "the URL")?, &body, &given)?;
    let references = check::references(&draft.tenant, &request)?;
    if let Some(Reply { script, .. }) = &request.options.reply
        && draft.scripts.as_ref().is_some_and(|scripts| !scripts.contains(script))
    {
        return Err(HostError::invalid(format!("reply: there is no script {script}")).into());
    }
    if let Some(warning) = check::warning(&request) {
        draft.log("warn", &format!("{}: {warning}", arguments.function))?;
    }
    for reference in &references {
        if let Reference::Login(number) = reference {
            let login =
                secret::login(lua, number).ok_or_else(|| HostError::invalid("no such login"))?;
            request.options.logins.insert(number.clone(), login);
        }
    }
    if references.is_empty() {
        request.options.nonce.clear();
    }
    match check::headers(&request) {
        // Earlier releases accepted these, and their scripts must keep working.
        Err(why) if request.is_plain_post() => {
            draft.log("warn", &format!("http.post: {why}; it is sent as sendoff-header-HEX"))?;
        }
        checked => checked.map_err(HostError::invalid)?,
    }
    draft.guard.charge(arguments.function, 1)?;
    let tenant = draft.tenant.name();
    let mut message = Message::builder(topic::source(tenant), topic::request(tenant))
        .headers(request.stored_headers().map_err(HostError::invalid)?)
        .body(request.body);
    if let Some(key) = given.text("key")? {
        message = message.key(topic::key(tenant, &key));
    }
    let message = message.build()?;
    let id = message.id().to_owned();
    draft.send(message)?;
    Ok(id)
}

fn login(lua: &Lua, draft: &Draft, arguments: &Arguments) -> Result<String, Halt> {
    let given = arguments.options(1, LOGIN_OPTIONS)?;
    let url = arguments.text(0, "the URL")?;
    let mut request = options::request(lua, "POST", url, &given.value("body")?, &given)?;
    let references = check::references(&draft.tenant, &request)?;
    if references.iter().any(|reference| matches!(reference, Reference::Login(_))) {
        return Err(HostError::invalid("a login cannot use the token of another").into());
    }
    check::headers(&request).map_err(HostError::invalid)?;
    if request.header("accept").is_none() {
        request.headers.insert("accept".to_owned(), "application/json".to_owned());
    }
    let token = match (given.text("token_field")?, given.text("token_header")?) {
        (field, None) => TokenSource::Field(field.unwrap_or_else(|| "access_token".to_owned())),
        (None, Some(name)) => TokenSource::Header(name.to_ascii_lowercase()),
        _ => return Err(HostError::invalid("give token_field or token_header, not both").into()),
    };
    let body = String::from_utf8(request.body.into())
        .map_err(|_| HostError::invalid("the body is not UTF-8"))?;
    let (url, headers, basic) = (request.url, request.headers, request.options.basic);
    let login = Login { url, headers, body, basic, token };
    if !serde_json::to_string(&login).is_ok_and(|json| json.len() <= SECRET_BYTES_MAX) {
        let what = format!("the login has more than {SECRET_BYTES_MAX} bytes");
        return Err(HostError::new(Code::TooLarge, what).into());
    }
    Ok(secret::add_login(lua, login)?)
}
