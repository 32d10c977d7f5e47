//! `wattle compile`: the child process in which a node compiles components.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use rustix::process::{Resource, Rlimit, getppid, nice, setrlimit};
use wattle_node_local::system::resident_memory;
use wattle_runtime::OUT_OF_MEMORY;

/// Interval between two checks of the memory usage and of the node.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Args)]
pub(super) struct Compile {
    /// The CPU time limit, in seconds.
    #[arg(long)]
    seconds: u64,
    /// The memory limit, in bytes.
    #[arg(long)]
    memory: u64,
}

impl Compile {
    /// Compiles its input, within resource limits.
    pub(super) fn run(&self) -> ExitCode {
        // If the limits can't be set, the node still kills the process at its timeout. The soft limit sends a signal
        // that identifies the cause.
        let (current, maximum) = (Some(self.seconds), Some(self.seconds.saturating_add(1)));
        let _ = setrlimit(Resource::Cpu, Rlimit { current, maximum });
        let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
        // Serving takes priority, both for the CPU and when memory runs out (proc_pid_oom_score_adj(5)).
        let _ = nice(10);
        let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
        let (memory, node) = (self.memory, getppid());
        // A system limit would count the memory that the allocator reserves, which is several times its usage.
        std::thread::spawn(move || {
            while resident_memory() <= memory {
                // A node that was killed can't end its compiler.
                if getppid() != node {
                    std::process::exit(1);
                }
                std::thread::sleep(CHECK_INTERVAL);
            }
            std::process::exit(OUT_OF_MEMORY.into())
        });
        match wattle_runtime::serve_compiler(&mut std::io::stdin(), &mut std::io::stdout()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("wattle: {error}");
                ExitCode::FAILURE
            }
        }
    }
}
