//! Decodes postcard from a stream. A snapshot can be gigabytes long, so only the current string or value is buffered.

use std::io::{self, Read as _};

use postcard::de_flavors::Flavor;
use postcard::{Deserializer, Error};
use replication::RestoreError;
use serde::de::DeserializeOwned;

/// Decodes one value, without reading past its end.
pub(super) fn decode<T: DeserializeOwned>(from: &mut dyn io::Read) -> Result<T, RestoreError> {
    let (mut buffer, mut io_error) = (Vec::new(), None);
    let stream = ReadFlavor {
        from,
        buffer: &mut buffer,
        io_error: &mut io_error,
    };
    let value = T::deserialize(&mut Deserializer::from_flavor(stream));
    value.map_err(|error| RestoreError {
        reason: io_error.map_or_else(|| error.to_string(), |io_error: io::Error| io_error.to_string()),
    })
}

struct ReadFlavor<'a> {
    from: &'a mut dyn io::Read,
    /// Holds the last string or byte sequence that was read.
    buffer: &'a mut Vec<u8>,
    /// The I/O error that stopped the stream. postcard's error type cannot carry it.
    io_error: &'a mut Option<io::Error>,
}

impl ReadFlavor<'_> {
    fn failed(&mut self, io_error: io::Error) -> Error {
        *self.io_error = Some(io_error);
        Error::DeserializeUnexpectedEnd
    }
}

impl<'a> Flavor<'a> for ReadFlavor<'a> {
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
        self.buffer.clear();
        // The buffer grows only with the bytes actually read, so a corrupt length cannot cause a huge allocation.
        let read = (&mut *self.from).take(count as u64).read_to_end(self.buffer);
        match read {
            Ok(read) if read == count => Ok(self.buffer),
            Ok(_) => Err(Error::DeserializeUnexpectedEnd),
            Err(error) => Err(self.failed(error)),
        }
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}
