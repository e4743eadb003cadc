//! A highly available Direct Connect hub (ADC protocol), whose users stay online when a member fails.

pub mod server;

pub use server::{Adc, Metrics, Options};
