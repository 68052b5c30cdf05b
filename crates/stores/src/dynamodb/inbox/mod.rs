//! The DynamoDB inbox. Admissions are part of a step's transaction; admin calls commit separately.
//!
//! DynamoDB's TTL deletes expired rows late, so rows store their own expiry and readers check it.

mod admin;
mod admit;
mod claim;
