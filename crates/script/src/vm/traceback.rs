//! Records where in the script an error was raised.

use mlua::Lua;

use crate::failure::TRACEBACK;

/// The prelude's chunk name in errors. No script can have this name.
pub(super) const OWN_NAME: &str = "[native]";

/// Deeper than this, a frame on the same line as the last is taken for recursion without reading
/// its function's name, which may be very long.
const NAMED_LEVELS: usize = 64;
/// Maximum size of the frames. It leaves room for a message in a quarantined event's error.
const FRAMES_BYTES_MAX: usize = 240;
const FUNCTION_BYTES_MAX: usize = 40;
/// Maximum size of the message before a traceback.
const MESSAGE_BYTES_MAX: usize = 1_700;

/// The frames of a script and its modules, innermost first. Direct recursion is listed once.
#[derive(Debug, Default)]
pub(super) struct Traceback {
    /// Each is `file:line`, or `file:line in function`.
    frames: Vec<String>,
    /// The innermost `file:line`.
    location: Option<String>,
    is_truncated: bool,
}

impl Traceback {
    pub(super) fn capture(lua: &Lua) -> Self {
        let (mut traceback, mut bytes, mut last) = (Self::default(), 0, String::new());
        // The VM limits the depth of its stack.
        for level in 0.. {
            let frame = lua.inspect_stack(level, |at| {
                let file = at.source().short_src.filter(|file| file != OWN_NAME)?;
                let location = format!("{file}:{}", at.current_line().filter(|line| *line > 0)?);
                if level > NAMED_LEVELS && location == last {
                    return None;
                }
                let function = at.names().name.filter(|name| !name.is_empty()).map(|name| {
                    format!(" in {}", &name[..name.floor_char_boundary(FUNCTION_BYTES_MAX)])
                });
                Some((format!("{location}{}", function.unwrap_or_default()), location))
            });
            let Some(frame) = frame else { break };
            let Some((frame, location)) = frame else { continue };
            if traceback.frames.last() == Some(&frame) {
                continue;
            }
            bytes += frame.len() + ", ".len();
            if bytes > FRAMES_BYTES_MAX && !traceback.frames.is_empty() {
                traceback.is_truncated = true;
                break;
            }
            traceback.location.get_or_insert_with(|| location.clone());
            traceback.frames.push(frame);
            last = location;
        }
        traceback
    }

    /// Prefixes a message with the innermost location, and appends the frames.
    pub(super) fn locate(&self, message: &str) -> String {
        match &self.location {
            Some(location) => self.append_to(&format!("{location}: {message}")),
            None => message.to_owned(),
        }
    }

    /// Appends the frames to a message, unless it already names the only one.
    pub(super) fn append_to(&self, message: &str) -> String {
        let Some(location) = &self.location else { return message.to_owned() };
        if self.frames.len() == 1 && message.starts_with(&format!("{location}:")) {
            return message.to_owned();
        }
        let message = &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)];
        let more = if self.is_truncated { ", ..." } else { "" };
        format!("{message}{TRACEBACK}{}{more})", self.frames.join(", "))
    }
}
