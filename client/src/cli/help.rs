//! The program's own help, which lists the commands by task. clap has headings only for flags.

use clap::Command;
use std::ffi::OsString;

const GROUPS: [(&str, &str); 9] = [
    ("get started", "init invite join doctor status mount umount undo snapshot replica"),
    ("manage volumes", "format volumes usage config quota destroy"),
    ("mount and serve", "attach detach remount warmup cache proxy gateway webdav csi"),
    ("work with files", "clone diff versions untrash rmr summary info compact watch"),
    ("keep data safe", "upkeep backup restore fsck gc owner"),
    ("move data in and out", "import export dump load"),
    ("run a cluster", "cluster machines leave setup cert renew access token keys"),
    ("find problems", "who stats top profile debug"),
    ("measure speed", "bench bench-meta bench-fleet objbench"),
];

/// Whether clap answers this command line with the list of commands.
pub fn is_wanted(args: &[OsString]) -> bool {
    match args {
        [] | [_] => true,
        [_, word] if word == "help" => true,
        [_, word, ..] => word == "-h" || word == "--help",
    }
}

pub fn grouped(program: Command) -> Command {
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n\n");
    for (task, names) in GROUPS {
        template += &format!("Commands to {task}:\n");
        for command in names.split(' ').filter_map(|name| program.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            template += &format!("  {:11}  {about}\n", command.get_name());
        }
        template.push('\n');
    }
    template += "`holdfast help COMMAND` shows the flags of a command.\n\nOptions:\n{options}{after-help}";
    program.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let program = crate::cli::Cli::command();
        for command in program.get_subcommands() {
            let names = GROUPS.iter().flat_map(|(_, names)| names.split(' '));
            let count = names.filter(|name| *name == command.get_name()).count();
            assert_eq!(count, usize::from(!command.is_hide_set()), "{}", command.get_name());
        }
    }
}
