//! Reads postcard's format from a stream. A snapshot may have gigabytes, and only the value that is being read needs memory.

use std::io::{self, Read as _};

use postcard::de_flavors::Flavor;
use postcard::{Deserializer, Error};
use replication::RestoreError;
use serde::de::DeserializeOwned;

/// Reads one value, and nothing that follows it.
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
    /// The bytes of the last text or value.
    buffer: &'a mut Vec<u8>,
    /// Why the stream failed: postcard's errors have no room for it.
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

    /// Nothing that a snapshot holds borrows from its bytes.
    fn try_take_n(&mut self, _: usize) -> postcard::Result<&'a [u8]> {
        Err(Error::WontImplement)
    }

    fn try_take_n_temp<'b>(&'b mut self, count: usize) -> postcard::Result<&'b [u8]>
    where
        'a: 'b,
    {
        self.buffer.clear();
        // This asks for no more memory than there are bytes, whatever the count says.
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
