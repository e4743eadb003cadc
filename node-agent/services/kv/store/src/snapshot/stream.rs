//! Reads postcard's format from a stream. A snapshot may have gigabytes, and only the value that is being read needs memory.

use std::io::{self, Read as _};

use postcard::de_flavors::Flavor;
use postcard::{Deserializer, Error};
use replication::RestoreError;
use serde::de::DeserializeOwned;

/// Reads one value, and nothing that follows it.
pub(super) fn take<T: DeserializeOwned>(from: &mut dyn io::Read) -> Result<T, RestoreError> {
    let (mut taken, mut problem) = (Vec::new(), None);
    let stream = Stream {
        from,
        taken: &mut taken,
        problem: &mut problem,
    };
    let value = T::deserialize(&mut Deserializer::from_flavor(stream));
    value.map_err(|error| RestoreError {
        reason: problem.map_or_else(|| error.to_string(), |problem: io::Error| problem.to_string()),
    })
}

struct Stream<'a> {
    from: &'a mut dyn io::Read,
    /// The bytes of the last text or value.
    taken: &'a mut Vec<u8>,
    /// Why the stream failed: postcard's errors have no room for it.
    problem: &'a mut Option<io::Error>,
}

impl Stream<'_> {
    fn failed(&mut self, problem: io::Error) -> Error {
        *self.problem = Some(problem);
        Error::DeserializeUnexpectedEnd
    }
}

impl<'a> Flavor<'a> for Stream<'a> {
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
        self.taken.clear();
        // This asks for no more memory than there are bytes, whatever the count says.
        let read = (&mut *self.from).take(count as u64).read_to_end(self.taken);
        match read {
            Ok(read) if read == count => Ok(self.taken),
            Ok(_) => Err(Error::DeserializeUnexpectedEnd),
            Err(error) => Err(self.failed(error)),
        }
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}
