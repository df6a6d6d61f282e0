"""What all commands share: their options, the app that they load, prompts and output."""
