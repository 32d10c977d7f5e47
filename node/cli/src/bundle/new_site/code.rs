//! The setup code, which encrypts the invitation on a stick and travels by another way.

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::pbkdf2;
use ring::rand::{SystemRandom, generate};
use wattle_contracts::id::Digest;
use zeroize::Zeroizing;

/// Crockford's Base32, which has no letters that look like digits.
const ALPHABET: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/// Number of random symbols (80 bits), and of the check symbols that follow them.
const RANDOM_SYMBOLS: usize = 16;
const CHECK_SYMBOLS: usize = 4;
const SYMBOLS: usize = RANDOM_SYMBOLS + CHECK_SYMBOLS;

/// Iterations of PBKDF2-HMAC-SHA256.
const ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(599_999);

const MAGIC: &[u8] = b"wattle encrypted invitation 1\n";
const SALT_BYTES: usize = 16;

/// A setup code, as positions in [`ALPHABET`].
#[derive(Clone, PartialEq, Eq)]
pub(in crate::bundle) struct SetupCode([u8; SYMBOLS]);

/// The reason why an invitation can't be encrypted or decrypted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::bundle) enum CodeError {
    #[error("a setup code has {SYMBOLS} letters and digits, and this has {0}")]
    Length(usize),
    #[error("the setup code has more than one typing error")]
    Mistyped,
    #[error(
        "the setup code does not open this invitation: each `pack --new-site` prints another code. \
         If it is the right one, the stick is damaged: pack it again"
    )]
    Wrong,
    #[error("this machine can't generate or derive a key")]
    Key,
}

impl SetupCode {
    pub(super) fn generate() -> Result<Self, CodeError> {
        let mut symbols = random::<SYMBOLS>()?.map(|byte| byte % 32);
        let check = check_of(&symbols);
        symbols.iter_mut().skip(RANDOM_SYMBOLS).zip(check).for_each(|(at, symbol)| *at = symbol);
        Ok(Self(symbols))
    }

    /// Whether `file` needs a code.
    pub(super) fn is_needed_for(file: &[u8]) -> bool {
        file.starts_with(MAGIC)
    }

    pub(super) fn encrypt(&self, plain: &[u8]) -> Result<Vec<u8>, CodeError> {
        let (salt, mut sealed) = (random::<SALT_BYTES>()?, plain.to_vec());
        let done = self.key(&salt)?.seal_in_place_append_tag(nonce(), Aad::empty(), &mut sealed);
        done.map_err(|_| CodeError::Key)?;
        Ok([MAGIC, &salt, &sealed].concat())
    }

    pub(super) fn decrypt(&self, file: &[u8]) -> Result<Zeroizing<Vec<u8>>, CodeError> {
        let rest = file.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk);
        let (salt, sealed) = rest.ok_or(CodeError::Wrong)?;
        let mut sealed = Zeroizing::new(sealed.to_vec());
        let plain = self.key(salt)?.open_in_place(nonce(), Aad::empty(), &mut sealed);
        Ok(plain.map_err(|_| CodeError::Wrong)?.to_vec().into())
    }

    fn key(&self, salt: &[u8; SALT_BYTES]) -> Result<LessSafeKey, CodeError> {
        let mut key = Zeroizing::new([0; 32]);
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, salt, &self.0, key.as_mut_slice());
        let key = UnboundKey::new(&CHACHA20_POLY1305, key.as_slice());
        key.map(LessSafeKey::new).map_err(|_| CodeError::Key)
    }
}

/// Accepts any case and any separators, and corrects one wrong symbol or two swapped neighbours.
impl FromStr for SetupCode {
    type Err = CodeError;

    fn from_str(text: &str) -> Result<Self, CodeError> {
        let typed: Vec<u8> = text.chars().filter(|c| c.is_alphanumeric()).map(symbol).collect();
        let typed = <[u8; SYMBOLS]>::try_from(typed).map_err(|all| CodeError::Length(all.len()))?;
        let replaced = (0..SYMBOLS).flat_map(|at| {
            (0..32).filter_map(move |symbol| {
                let mut symbols = typed;
                *symbols.get_mut(at)? = symbol;
                Some(symbols)
            })
        });
        let swapped = (1..SYMBOLS).map(|at| {
            let mut symbols = typed;
            symbols.swap(at - 1, at);
            symbols
        });
        let mut candidates = [typed].into_iter().chain(swapped).chain(replaced);
        let found = candidates.find(|symbols| symbols.ends_with(&check_of(symbols)));
        found.map(Self).ok_or(CodeError::Mistyped)
    }
}

impl fmt::Display for SetupCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letter = |symbol: &u8| ALPHABET.get(usize::from(*symbol)).copied().map(char::from);
        let groups = self.0.chunks(4).map(|group| group.iter().filter_map(letter).collect());
        f.write_str(&groups.collect::<Vec<String>>().join("-"))
    }
}

/// The symbol that a character stands for. One outside the alphabet becomes a typing error.
fn symbol(typed: char) -> u8 {
    let typed = match typed.to_ascii_uppercase() {
        'O' => '0',
        'I' | 'L' => '1',
        'U' => 'V',
        other => other,
    };
    (0..).zip(ALPHABET).find(|(_, letter)| char::from(**letter) == typed).map_or(0, |(at, _)| at)
}

fn check_of(symbols: &[u8; SYMBOLS]) -> [u8; CHECK_SYMBOLS] {
    let digest = Digest::of(symbols.split_at(RANDOM_SYMBOLS).0);
    digest.as_bytes().first_chunk().copied().unwrap_or_default().map(|byte: u8| byte % 32)
}

/// Each salt gives another key, which encrypts once.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn random<const N: usize>() -> Result<[u8; N], CodeError> {
    generate(&SystemRandom::new()).map(|bytes| bytes.expose()).map_err(|_| CodeError::Key)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CODE: &str = "0123-4567-89AB-CDEF-Y5B6";

    #[test]
    fn one_typing_error_is_corrected_and_more_are_reported() {
        let read = |text: &str| text.parse::<SetupCode>().map(|code| code.to_string());
        let sloppy = CODE.to_lowercase().replace('-', " ").replace('0', "o").replace('1', "l");
        for text in [CODE, &sloppy, &CODE.replacen('4', "ä", 1), &CODE.replacen("45", "54", 1)] {
            assert_eq!(read(text).as_deref(), Ok(CODE), "{text}");
        }
        assert_eq!(read(&CODE.replacen("45", "XY", 1)), Err(CodeError::Mistyped));
        assert_eq!(read(&CODE[1..]), Err(CodeError::Length(19)));
    }

    #[test]
    fn only_its_code_decrypts_an_invitation() {
        let code: SetupCode = SetupCode::generate().unwrap().to_string().parse().unwrap();
        let file = code.encrypt(b"a token").unwrap();
        assert!(SetupCode::is_needed_for(&file));
        assert_eq!(**code.decrypt(&file).unwrap(), *b"a token");
        assert_eq!(CODE.parse::<SetupCode>().unwrap().decrypt(&file), Err(CodeError::Wrong));
        assert_eq!(code.decrypt(&file[..MAGIC.len() + 3]), Err(CodeError::Wrong));
    }
}
