//! TFTP without I/O. [`packet`] and [`netascii`] are its wire formats. [`transfer`] is the state machine of one download,
//! and [`upload`] that of one upload.

pub mod netascii;
pub mod packet;
pub mod refusal;
pub mod transfer;
pub mod upload;
