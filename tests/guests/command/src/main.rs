//! A command-line program that prints its input.
//!
//! | first argument | behaviour |
//! | --- | --- |
//! | `show` | writes its other arguments and its environment, a line each |
//! | `cat` | writes its standard input to its standard output |
//! | `exit N` | writes to both streams and exits with status N |
//! | `fail` | returns an error from `main` |
//! | `flood` | writes until the reader closes the stream |
//! | `sleep` | writes a line, and waits forever |

use std::io::{self, Write as _};

mod bindings {
    wit_bindgen::generate!({ path: "../wit/cli", world: "guest", generate_all });
}

fn main() -> Result<(), String> {
    let mut arguments = std::env::args().skip(1);
    let failed = |error: io::Error| error.to_string();
    match arguments.next().as_deref() {
        Some("show") => {
            arguments.for_each(|argument| println!("argument {argument}"));
            std::env::vars().for_each(|(name, value)| println!("{name}={value}"));
            Ok(())
        }
        Some("cat") => io::copy(&mut io::stdin(), &mut io::stdout()).map(drop).map_err(failed),
        Some("exit") => {
            let status = arguments.next().and_then(|text| text.parse().ok());
            println!("out");
            eprintln!("err");
            bindings::wasi::cli::exit::exit_with_code(status.ok_or("exit wants a number")?);
            Ok(())
        }
        Some("flood") => loop {
            io::stdout().write_all(&[b'y'; 4096]).map_err(failed)?;
        },
        Some("sleep") => {
            println!("asleep");
            loop {
                std::thread::sleep(std::time::Duration::from_secs(3600));
            }
        }
        other => Err(format!("what is {other:?}?")),
    }
}
