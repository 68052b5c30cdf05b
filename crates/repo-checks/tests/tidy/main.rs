//! Repository conventions, checked on every file. See CONTRIBUTING.md.

mod code;
mod cycles;
mod docs;
mod failure_modes;
mod layers;
mod promise;
mod schema;
mod text;
