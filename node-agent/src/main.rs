//! `quorate-agent`.

fn main() -> std::process::ExitCode {
    node_agent::main(std::env::args_os().collect())
}
