//! Encrypted files of an archive.
//!
//! ```text
//!  8 bytes      32 bytes  up to 65,552 bytes each
//! | "QRSEAL01" | salt    | chunk | chunk | ...
//! ```
//!
//! Each chunk is up to 65,536 bytes of the file, encrypted with AES-256-GCM, followed by its 16-byte tag. The file's
//! key is derived from the archive's key and the salt with HKDF-SHA-256 (RFC 5869). A chunk's nonce is its number (11
//! bytes, big endian), followed by 1 for the last chunk and 0 for the others. So dropping, reordering or truncating
//! chunks is detected (the STREAM construction of Hoang, Reyhanitabar, Rogaway and Vizár, 2015).
//!
//! The salt binds the file's name, so that an old backup cannot be renamed to be the newest:
//!
//! ```text
//!  8 bytes      16 bytes  8 bytes
//! | "QRNAME01" | random  | start of HMAC-SHA-256(key, "quorate archive name", random, name) |
//! ```
//!
//! A changed salt gives another key, so the binding cannot be stripped. Earlier versions wrote 32 random bytes: their files
//! open under any name.

use std::path::Path;
use std::{fmt, io};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::chunks::{ChunkStream, cut, damaged, from_bytes, peek};

/// The first bytes of an encrypted file.
pub(super) const MAGIC: &[u8; 8] = b"QRSEAL01";
/// The first bytes of a salt that binds the file's name.
const NAMED: &[u8; 8] = b"QRNAME01";
const RANDOM_BYTES: usize = 16;
const SALT_BYTES: usize = 32;
const HEAD_BYTES: usize = MAGIC.len() + SALT_BYTES;
/// Plaintext bytes per encrypted chunk.
const CHUNK_BYTES: usize = 64 << 10;

/// An encryption key of an archive.
#[derive(Clone)]
pub(super) struct ArchiveKey(pub(super) String);

/// Identifies a key without revealing it. Written as 8 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Fingerprint([u8; 4]);

/// Why a file cannot be decrypted.
#[derive(Debug, thiserror::Error)]
pub(super) enum OpenError {
    #[error(transparent)]
    Read(io::Error),
    #[error("the file is not encrypted")]
    NotEncrypted,
    #[error(
        "the file cannot be read because it is encrypted: pass the group's secret or the archive's key file with --archive-key"
    )]
    NoKey,
    #[error("the file is truncated")]
    CutOff,
    #[error(
        "decryption failed: the key is wrong, or the file was modified. --archive-key takes another group's secret or key file"
    )]
    OtherKey,
    #[error("the file was encrypted under another name: rename it back to its original name")]
    Renamed,
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl From<Fingerprint> for String {
    fn from(fingerprint: Fingerprint) -> Self {
        fingerprint.to_string()
    }
}

impl TryFrom<String> for Fingerprint {
    type Error = hex::FromHexError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        hex::FromHex::from_hex(text).map(Self)
    }
}

impl fmt::Debug for ArchiveKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

impl ArchiveKey {
    /// Reads a file with one key on each line, of at least [`KEY_CHARS_MIN`] characters. Blank lines are skipped.
    pub(super) fn read_all(file: &Path) -> anyhow::Result<Vec<Self>> {
        let about = || format!("the archive's key file {}", file.display());
        let bytes = base::read_text(file).with_context(about)?;
        Self::parse_all(&String::from_utf8_lossy(&bytes)).with_context(about)
    }

    fn parse_all(text: &str) -> anyhow::Result<Vec<Self>> {
        let mut keys = Vec::new();
        let lines = (1..).zip(text.lines().map(str::trim));
        for (number, line) in lines.filter(|(_, line)| !line.is_empty()) {
            ensure!(
                line.bytes().all(|byte| byte.is_ascii_graphic()),
                "line {number} must be one key of visible ASCII characters, without spaces"
            );
            ensure!(
                line.len() >= KEY_CHARS_MIN,
                "the key in line {number} has {} characters: it needs at least {KEY_CHARS_MIN}, such as `openssl rand -hex 32` \
                 prints",
                line.len()
            );
            keys.push(Self(line.into()));
        }
        ensure!(!keys.is_empty(), "the key file is empty");
        ensure!(
            keys.len() <= KEYS_MAX,
            "the key file has more than {KEYS_MAX} keys"
        );
        Ok(keys)
    }

    pub(super) fn fingerprint(&self) -> Fingerprint {
        let sum = digest(
            &SHA256,
            &[b"quorate archive key".as_slice(), self.0.as_bytes()].concat(),
        );
        Fingerprint(std::array::from_fn(|at| sum.as_ref()[at]))
    }

    /// Builds a salt that binds the file name `name`.
    fn salt(&self, random: &[u8], name: &str) -> Vec<u8> {
        let signed = [b"quorate archive name".as_slice(), random, name.as_bytes()].concat();
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.0.as_bytes()), &signed);
        let mut salt = [NAMED.as_slice(), random, tag.as_ref()].concat();
        salt.truncate(SALT_BYTES);
        salt
    }

    /// Derives the key of one file from its salt.
    fn of_file(&self, salt: &[u8]) -> LessSafeKey {
        let secret = Salt::new(HKDF_SHA256, salt).extract(self.0.as_bytes());
        let info = [b"quorate archive file".as_slice()];
        let key = secret.expand(&info, &AES_256_GCM);
        LessSafeKey::new(UnboundKey::from(
            key.expect("HKDF can derive a key of this length"),
        ))
    }
}

/// Encrypts a file. `name` excludes the archive's own path, so that an archive can be moved.
pub(super) fn seal(key: &ArchiveKey, name: &str, chunks: ChunkStream) -> ChunkStream {
    let salt = key.salt(&rand::random::<[u8; RANDOM_BYTES]>(), name);
    let of_file = key.of_file(&salt);
    let head = Bytes::from([MAGIC.as_slice(), &salt].concat());
    let sealed = numbered(cut(chunks, CHUNK_BYTES)).map(move |chunk| {
        let (number, chunk, is_last) = chunk?;
        let mut bytes = chunk.to_vec();
        of_file
            .seal_in_place_append_tag(nonce(number, is_last), Aad::empty(), &mut bytes)
            .map_err(|_| io::Error::other("a chunk could not be encrypted"))?;
        Ok(bytes.into())
    });
    stream::iter([Ok(head)]).chain(sealed).boxed()
}

/// Decrypts the file `name` with the key among `keys` that authenticates its first chunk. Corruption in a later chunk
/// ends the stream with an error.
pub(super) async fn open(
    keys: &[ArchiveKey],
    name: &str,
    chunks: ChunkStream,
) -> Result<(Fingerprint, ChunkStream), OpenError> {
    let (head, chunks) = peek(chunks, HEAD_BYTES).await.map_err(OpenError::Read)?;
    if !head.starts_with(MAGIC) {
        return Err(OpenError::NotEncrypted);
    }
    if keys.is_empty() {
        return Err(OpenError::NoKey);
    }
    let salt = head.get(MAGIC.len()..HEAD_BYTES).ok_or(OpenError::CutOff)?;
    // The stream from `peek` yields `head` as its first chunk.
    let sealed = from_bytes(head.slice(HEAD_BYTES..)).chain(chunks.skip(1)).boxed();
    let mut sealed = numbered(cut(sealed, CHUNK_BYTES + MAX_TAG_LEN)).boxed();
    let first = sealed.try_next().await.map_err(OpenError::Read)?;
    let first = first.ok_or(OpenError::CutOff)?;
    let opens = keys
        .iter()
        .find_map(|key| Some((key, decrypt(&key.of_file(salt), &first).ok()?)));
    let (key, first) = opens.ok_or(OpenError::OtherKey)?;
    if salt
        .strip_prefix(NAMED)
        .is_some_and(|rest| key.salt(&rest[..RANDOM_BYTES], name) != salt)
    {
        return Err(OpenError::Renamed);
    }
    let of_file = key.of_file(salt);
    let rest = sealed.map(move |chunk| decrypt(&of_file, &chunk?));
    Ok((key.fingerprint(), from_bytes(first).chain(rest).boxed()))
}

fn decrypt(key: &LessSafeKey, (number, chunk, is_last): &(u64, Bytes, bool)) -> io::Result<Bytes> {
    let mut bytes = chunk.to_vec();
    let opened = key.open_in_place(nonce(*number, *is_last), Aad::empty(), &mut bytes);
    let length = opened
        .map_err(|_| damaged("decryption failed: the file was modified or truncated"))?
        .len();
    bytes.truncate(length);
    Ok(bytes.into())
}

fn numbered(
    chunks: impl Stream<Item = io::Result<(Bytes, bool)>> + Send,
) -> impl Stream<Item = io::Result<(u64, Bytes, bool)>> + Send {
    let numbers = stream::iter(0..);
    numbers
        .zip(chunks)
        .map(|(number, chunk)| chunk.map(|(chunk, is_last)| (number, chunk, is_last)))
        .into_stream()
}

fn nonce(number: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[3..11].copy_from_slice(&number.to_be_bytes());
    nonce[11] = is_last.into();
    Nonce::assume_unique_for_key(nonce)
}

/// Minimum key length in characters: 128 random bits in hexadecimal.
const KEY_CHARS_MIN: usize = 32;

/// Maximum number of keys in a key file. Each one is tried on every file that is read.
const KEYS_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use super::super::chunks::read_to_end;
    use super::*;

    fn key(byte: u8) -> ArchiveKey {
        ArchiveKey(char::from(byte).to_string().repeat(32))
    }

    async fn opened(keys: &[ArchiveKey], sealed: &Bytes) -> anyhow::Result<Bytes> {
        let (_, chunks) = open(keys, "name", from_bytes(sealed.clone())).await?;
        Ok(read_to_end(chunks, usize::MAX).await?)
    }

    #[tokio::test]
    async fn file_of_any_length_opens_with_its_key_only() {
        for length in [
            0,
            1,
            CHUNK_BYTES - 1,
            CHUNK_BYTES,
            CHUNK_BYTES + 1,
            3 * CHUNK_BYTES,
        ] {
            let file = Bytes::from(vec![7; length]);
            let sealed = read_to_end(seal(&key(1), "name", from_bytes(file.clone())), usize::MAX)
                .await
                .unwrap();
            assert_eq!(
                opened(&[key(2), key(1)], &sealed).await.unwrap(),
                file,
                "{length}"
            );
            let error = opened(&[key(2)], &sealed).await.unwrap_err();
            assert!(error.to_string().contains("the key is wrong"), "{error}");
            let error = opened(&[], &sealed).await.unwrap_err();
            assert!(error.to_string().contains("it is encrypted"), "{error}");
        }
        let plain = Bytes::from_static(b"QRBACK01 as it is");
        let error = opened(&[key(1)], &plain).await.unwrap_err();
        assert_eq!(error.to_string(), "the file is not encrypted");
    }

    #[tokio::test]
    async fn renamed_file_is_refused_also_without_the_mark_in_its_salt() {
        let sealed = read_to_end(seal(&key(1), "other", from_bytes("abc".into())), usize::MAX)
            .await
            .unwrap();
        let error = opened(&[key(1)], &sealed).await.unwrap_err();
        assert!(error.to_string().contains("under another name"), "{error}");
        let mut stripped = sealed.to_vec();
        stripped[MAGIC.len()] ^= 1;
        assert!(opened(&[key(1)], &stripped.into()).await.is_err());
    }

    #[test]
    fn key_file_has_a_key_on_each_line() {
        let (new, old) = ("n".repeat(32), "o".repeat(32));
        let keys = ArchiveKey::parse_all(&format!("\r\n{new} \r\n\r\n{old}\r\n\r\n")).unwrap();
        let keys: Vec<_> = keys.into_iter().map(|key| key.0).collect();
        assert_eq!(keys, [new.as_str(), old.as_str()]);
        for (text, why) in [
            (" \n".to_owned(), "the key file is empty"),
            (format!("{new}\nshort"), "line 2 has 5 characters"),
            (format!("{new} {old}"), "line 1 must be one key"),
        ] {
            let error = ArchiveKey::parse_all(&text).unwrap_err().to_string();
            assert!(error.contains(why) && !error.contains(&new), "{error}");
        }
    }

    #[tokio::test]
    async fn change_anywhere_is_noticed() {
        let file = Bytes::from(vec![7; 2 * CHUNK_BYTES + 9]);
        let sealed = read_to_end(seal(&key(1), "name", from_bytes(file)), usize::MAX)
            .await
            .unwrap();
        let chunk = CHUNK_BYTES + MAX_TAG_LEN;
        let head = MAGIC.len() + SALT_BYTES;
        let mut flipped = sealed.to_vec();
        flipped[head + 5] ^= 1;
        let swapped = [
            &sealed[..head],
            &sealed[head + chunk..head + 2 * chunk],
            &sealed[head..head + chunk],
            &sealed[head + 2 * chunk..],
        ];
        let cut_off = &sealed[..head + 2 * chunk];
        for changed in [flipped, swapped.concat(), cut_off.to_vec()] {
            assert!(opened(&[key(1)], &changed.into()).await.is_err());
        }
    }

    /// Every later release must be able to decrypt existing archives.
    #[tokio::test]
    async fn golden_bytes() {
        let salt = [3; SALT_BYTES];
        let mut text = b"abc".to_vec();
        let of_file = key(1).of_file(&salt);
        of_file
            .seal_in_place_append_tag(nonce(0, true), Aad::empty(), &mut text)
            .unwrap();
        assert_eq!(hex::encode(&text), "2cfe69276442667c1b44314d7bcdd8303b6026");
        let sealed = [MAGIC.as_slice(), &salt, &text].concat();
        assert_eq!(opened(&[key(1)], &sealed.into()).await.unwrap(), "abc");
        assert_eq!(key(1).fingerprint().to_string(), "b24c4c3a");
        assert_eq!(
            hex::encode(key(1).salt(&[3; RANDOM_BYTES], "name")),
            "51524e414d453031030303030303030303030303030303038b22198a19ee6e6b"
        );
    }
}
