"""The plugin's subcommands."""
