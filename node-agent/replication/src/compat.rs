//! Former public paths of items that have moved or were renamed. They keep other projects compiling; do not use them here.

#[doc(hidden)]
pub use base::pem::{certificate_refused, certificates, private_key};
#[doc(hidden)]
pub use base::{
    Reloadable as Followed, blocking, is_disk_full, port_refused, printable, read_text, strip_bom as unmarked,
};

#[doc(hidden)]
pub use crate::edge::{Guest, Host, Line};
