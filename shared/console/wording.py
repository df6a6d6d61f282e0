"""Rewords advice that was written for the command line, so that it names the console's pages, fields and buttons."""

_BODY = "Press Show body to edit it."
IN_CONSOLE = {
    "see `effects list`": "see the Effects page",
    "See `sessions list`": "See the Sessions page",
    "Check with `explain`": "Check in its message history",
    "RESULT is JSON:": "If the call happened, press Resolve as done. The result is JSON:",
    "RESULT is the JSON that": "If it was, press Resolve as done with the JSON that",
    "use --not-done": "press Resolve as not done",
    "use `effects lift`": "press Lift refusal",
    "Add --correct": "Press Correct to done or Correct to not done",
    "To get a file to edit, run `dead-letters show NAME --save-body FILE`.": _BODY,
    "To get a file to edit, run `parked show NAME --save-body FILE`.": _BODY,
    "save it with `parked show NAME --save-body FILE`": "press Show body, copy it,",
    "save it with `dead-letters show NAME --save-body FILE`": "press Show body, copy it,",
    "give it a new id with --new-id ID": "give it a new message id on the message's page",
    "(see `explain`)": "(see its message history)",
    "Use `resubmit --to CONSUMER`": "Select its successor and press Resubmit",
    "Name its successor with --to": "Select its successor on the message's page",
    "--to applies only": "A successor applies only",
    "add --beyond-retention": "select Resubmit beyond retention on the message's page",
    "Replace it with --body": "Replace it on the message's page",
    "--new-id has no effect": "A new message id has no effect",
    "Use --body FILE": "Edit its body",
    "Use --partition-key KEY": "Set its partition key",
    "Use --subject SUBJECT": "Set its subject",
    "Use --property ": "Set the property ",
    "pass --source": "enter the CloudEvent source",
    "`dead-letters list` shows": "The Dead-lettered page shows",
    "`parked list` shows": "The Parked page shows",
    "`effects list` shows": "The Effects page shows",
    "`sessions list` shows": "The Sessions page shows",
    "`outbox list` shows": "The Outbox page shows",
    "`audit list` shows": "The Audit page shows",
}


def for_console(advice: str) -> str:
    """Reword the library's own advice. Do not pass a description or any other text that comes from a user."""
    for phrase, replacement in IN_CONSOLE.items():
        advice = advice.replace(phrase, replacement)
    return advice
