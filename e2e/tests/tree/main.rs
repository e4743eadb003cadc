//! The rules of the source tree and of the manual.

mod architecture;
mod findings;
mod images;
mod layers;
mod listeners;
mod manual;
mod platform;
mod tidy;
mod words;
