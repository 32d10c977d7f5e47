//! The bytes of scripted requests and responses, written as text or in hex.

/// A pattern for a whole request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern(Vec<Token>);

/// The bytes of a response, some of which may be copied from the request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Template(Vec<Token>);

/// Text that is not valid as hex.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HexError {
    /// These characters are not a byte.
    #[error("`{0}` is not a byte: expected pairs of hex digits or `??`, such as \"00 1f ??\"")]
    NotAByte(String),
    /// A response has a `*`.
    #[error("`*` belongs in a request; in a response, `??` copies one byte of the request")]
    Wildcard,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token {
    Byte(u8),
    /// `??`
    AnyByte,
    /// `*`
    AnyBytes,
}

impl Pattern {
    /// A pattern of text, in which `*` stands for any bytes.
    pub fn text(text: &str) -> Self {
        let token = |byte| if byte == b'*' { Token::AnyBytes } else { Token::Byte(byte) };
        Self(text.bytes().map(token).collect())
    }

    /// A pattern in hex, in which `??` stands for one byte and `*` for any bytes.
    pub fn hex(text: &str) -> Result<Self, HexError> {
        tokens(text).map(Self)
    }

    /// Whether it fits only the empty request.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it fits all of `request`.
    pub fn matches(&self, request: &[u8]) -> bool {
        let mut token = 0;
        let mut byte = 0;
        // Only the last `*` ever needs to take more bytes, so one position to return to is enough.
        let mut retry = None;
        while let Some(next) = request.get(byte) {
            match self.0.get(token) {
                Some(Token::AnyBytes) => {
                    token += 1;
                    retry = Some((token, byte));
                }
                Some(own) if [Token::AnyByte, Token::Byte(*next)].contains(own) => {
                    token += 1;
                    byte += 1;
                }
                _ => {
                    let Some((after, taken)) = retry else { return false };
                    token = after;
                    byte = taken + 1;
                    retry = Some((token, byte));
                }
            }
        }
        self.0.iter().skip(token).all(|rest| *rest == Token::AnyBytes)
    }
}

impl Template {
    /// A response of exactly this text.
    pub fn text(text: &str) -> Self {
        Self(text.bytes().map(Token::Byte).collect())
    }

    /// A response in hex, in which `??` stands for the request's byte at the same position.
    pub fn hex(text: &str) -> Result<Self, HexError> {
        let tokens = tokens(text)?;
        if tokens.contains(&Token::AnyBytes) { Err(HexError::Wildcard) } else { Ok(Self(tokens)) }
    }

    /// The response to `request`. A byte beyond its end is copied as zero.
    pub fn fill(&self, request: &[u8]) -> Vec<u8> {
        let byte = |(at, token): (usize, &Token)| match token {
            Token::Byte(byte) => *byte,
            Token::AnyByte | Token::AnyBytes => request.get(at).copied().unwrap_or(0),
        };
        self.0.iter().enumerate().map(byte).collect()
    }
}

fn tokens(hex: &str) -> Result<Vec<Token>, HexError> {
    let mut tokens = Vec::new();
    for word in hex.split_whitespace() {
        let mut chars = word.chars();
        while let Some(first) = chars.next() {
            if first == '*' {
                tokens.push(Token::AnyBytes);
                continue;
            }
            let pair: String = [first].into_iter().chain(chars.next()).collect();
            let is_hex = pair.len() == 2 && pair.chars().all(|c| c.is_ascii_hexdigit());
            tokens.push(match u8::from_str_radix(&pair, 16) {
                Ok(byte) if is_hex => Token::Byte(byte),
                _ if pair == "??" => Token::AnyByte,
                _ => return Err(HexError::NotAByte(pair)),
            });
        }
    }
    Ok(tokens)
}
