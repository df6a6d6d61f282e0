"""The subcommands and parts that do not have a command's name."""
