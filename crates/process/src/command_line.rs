//! Parses a program's command line, and generates its man pages and shell completions from the same definition.

use clap::{Command, Parser};
use clap_complete::Shell;
use std::path::Path;
use std::{env, fs, io, process};

/// Parses the arguments, or exits with a usage error.
///
/// For packagers, `PROGRAM --write-manual DIR` writes man pages and completions below `DIR`, laid out as in
/// `/usr/share`, and exits.
#[must_use]
pub fn parse<T: Parser>() -> T {
    let args: Vec<_> = env::args_os().collect();
    if let [_, flag, dir] = args.as_slice()
        && flag == "--write-manual"
    {
        if let Err(error) = write_manual(T::command(), Path::new(dir)) {
            eprintln!("cannot write the manual to {}: {error}", dir.display());
            process::exit(1);
        }
        process::exit(0);
    }
    T::parse_from(args)
}

fn write_manual(mut command: Command, share: &Path) -> io::Result<()> {
    let create = |dir: &str| fs::create_dir_all(share.join(dir)).map(|()| share.join(dir));
    let name = command.get_name().to_owned();
    let mut described = command.clone().disable_help_subcommand(true);
    described.build();
    let source = format!("{name} {}", command.get_version().unwrap_or_default());
    write_pages(&described, &source, &create("man/man1")?)?;
    for (shell, dir, file) in [
        (Shell::Bash, "bash-completion/completions", name.clone()),
        (Shell::Zsh, "zsh/vendor-completions", format!("_{name}")),
        (Shell::Fish, "fish/vendor_completions.d", format!("{name}.fish")),
    ] {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command, &name, &mut script);
        fs::write(create(dir)?.join(file), script)?;
    }
    Ok(())
}

/// Writes the man pages of `command` and its subcommands, with `source` in each footer.
fn write_pages(command: &Command, source: &str, dir: &Path) -> io::Result<()> {
    clap_mangen::Man::new(command.clone()).source(source).generate_to(dir)?;
    command.get_subcommands().filter(|sub| !sub.is_hide_set()).try_for_each(|sub| write_pages(sub, source, dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_covers_subcommands_and_three_shells() {
        let dir = tempfile::tempdir().unwrap();
        write_manual(Command::new("tool").subcommand(Command::new("drain").about("Moves traffic")), dir.path())
            .unwrap();
        let read = |file: &str| fs::read_to_string(dir.path().join(file)).unwrap();
        assert!(read("man/man1/tool-drain.1").contains("Moves traffic"));
        for file in
            ["bash-completion/completions/tool", "zsh/vendor-completions/_tool", "fish/vendor_completions.d/tool.fish"]
        {
            assert!(read(file).contains("drain"), "{file}");
        }
    }
}
