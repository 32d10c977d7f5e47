//! Parses the arguments of a call from WAVE text, according to the parameter types.

use wasmtime::component::wasm_wave::parser::ParserError;
use wasmtime::component::wasm_wave::untyped::UntypedFuncCall;
use wasmtime::component::wasm_wave::wasm::WasmValue;

/// The WAVE library, whose types and values can be used without a component.
pub use wasmtime::component::wasm_wave;

/// The longest WAVE text that is read, in bytes.
pub const MAX_WAVE: usize = 1 << 20;

/// A failure to parse the arguments of a function.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WaveError {
    /// It is longer than [`MAX_WAVE`].
    #[error("they are longer than 1 MiB")]
    TooLong,
    /// The text is not valid WAVE, or its values have the wrong types.
    #[error(transparent)]
    Text(ParserError),
}

/// The arguments in `text`, like `"apple", 3` or `("apple", 3)`, of a function whose parameters have
/// these types.
pub fn arguments<V: WasmValue + 'static>(
    text: &str,
    types: &[V::Type],
) -> Result<Vec<V>, WaveError> {
    if text.len() > MAX_WAVE {
        return Err(WaveError::TooLong);
    }
    let text = text.trim();
    let call = if text.starts_with('(') { format!("f{text}") } else { format!("f({text})") };
    // `(1, 2), (3, 4)` are two tuples, not one list of arguments in parentheses.
    let parsed = UntypedFuncCall::parse(&call).or_else(|first| {
        UntypedFuncCall::parse(&format!("f({text})"))
            .map(UntypedFuncCall::into_owned)
            .map_err(|_| first)
    });
    parsed.and_then(|call| call.to_wasm_params::<V>(types)).map_err(WaveError::Text)
}
