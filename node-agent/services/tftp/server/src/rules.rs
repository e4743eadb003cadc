//! Decides what a client gets for the name that it requests, and what it may upload. The rules are the same over TFTP
//! and HTTP.
//!
//! [`names`] and [`template`] are pure. [`Naming`] applies them to the group's files, and renders templates in worker
//! processes.

pub mod boot;
mod memory;
pub mod names;
pub mod naming;
pub mod template;
pub mod templates;
pub mod upload_rate;
pub mod uploads;
mod users;

pub use naming::Naming;
pub use templates::{Preview, render_templates};
pub use uploads::{UploadRule, Uploads};
pub use users::Users;
