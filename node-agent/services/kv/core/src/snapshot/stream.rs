//! Encodes and decodes postcard as a stream. A snapshot can be gigabytes long, so only the current string or value is buffered.

use std::io;

use postcard::de_flavors::Flavor;
use postcard::{Deserializer, Error};
use replication::RestoreError;
use serde::de::DeserializeOwned;
use serde::ser::{Serialize, SerializeSeq as _, Serializer};

/// A string is read in parts of this size, so that a corrupt length cannot cause a huge allocation.
const PART_BYTES_MAX: usize = 1 << 20;

/// A list of this length, whose elements the function makes while they are written. It is encoded like a vector.
pub(super) struct List<F>(pub(super) usize, pub(super) F);

impl<F: Fn() -> I, I: Iterator<Item: Serialize>> Serialize for List<F> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.0))?;
        self.1().try_for_each(|element| list.serialize_element(&element))?;
        list.end()
    }
}

/// Decodes one value after the other, and never reads past the end of one.
pub(super) struct Decoder<'a> {
    from: &'a mut dyn io::Read,
    /// Starts with the last string or byte sequence that was read.
    buffer: Vec<u8>,
    /// The I/O error that stopped the stream. postcard's error type cannot carry it.
    io_error: Option<io::Error>,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(from: &'a mut dyn io::Read) -> Self {
        Self {
            from,
            buffer: Vec::new(),
            io_error: None,
        }
    }

    pub(super) fn decode<T: DeserializeOwned>(&mut self) -> Result<T, RestoreError> {
        let value = T::deserialize(&mut Deserializer::from_flavor(&mut *self));
        value.map_err(|invalid| match self.io_error.take() {
            Some(io_error) => error(io_error.to_string()),
            None => error(invalid.to_string()),
        })
    }

    /// Reads one byte; `None` at the end of the stream.
    pub(super) fn next_byte(&mut self) -> Result<Option<u8>, RestoreError> {
        let mut byte = [0];
        match self.from.read_exact(&mut byte) {
            Ok(()) => Ok(Some(byte[0])),
            Err(end) if end.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(source) => Err(error(source.to_string())),
        }
    }

    fn failed(&mut self, io_error: io::Error) -> Error {
        self.io_error = Some(io_error);
        Error::DeserializeUnexpectedEnd
    }
}

pub(super) fn error(reason: impl Into<String>) -> RestoreError {
    RestoreError {
        reason: reason.into(),
    }
}

impl<'a> Flavor<'a> for &'a mut Decoder<'_> {
    type Remainder = ();
    type Source = ();

    fn pop(&mut self) -> postcard::Result<u8> {
        let mut byte = [0];
        let read = self.from.read_exact(&mut byte);
        read.map_err(|error| self.failed(error)).map(|()| byte[0])
    }

    /// Unsupported: no type in a snapshot borrows from the input.
    fn try_take_n(&mut self, _: usize) -> postcard::Result<&'a [u8]> {
        Err(Error::WontImplement)
    }

    fn try_take_n_temp<'b>(&'b mut self, count: usize) -> postcard::Result<&'b [u8]>
    where
        'a: 'b,
    {
        for start in (0..count).step_by(PART_BYTES_MAX) {
            let end = count.min(start + PART_BYTES_MAX);
            if self.buffer.len() < end {
                self.buffer.resize(end, 0);
            }
            let read = self.from.read_exact(&mut self.buffer[start..end]);
            read.map_err(|error| self.failed(error))?;
        }
        Ok(&self.buffer[..count])
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}
