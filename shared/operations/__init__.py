"""Implements the operator tasks that the command line and the web console share. These modules print nothing.

A layer imports only the layers below it, and the members of one layer do not import each other. An import contract in
pyproject.toml holds this order.

    changes, doctor,            Preview and apply a change, check the configuration,
    history, sending            explain a message, and send a test message.
    status, replay              List what needs attention, and replay messages from files.
    dev, stuck_work             Read what `dev` has recorded, and repair calls, sessions, timers and the outbox.
    search                      Find the records of a message from any of its ids.
    failed_messages             List, resubmit and discard dead letters and parked messages, and advise on them.
    pending                     Select an item that waits for an operator, and change it.
    database                    Read an app's documents, and write them to local services.
    audit, project              The audit trail, and a project's files.
    environment                 The target of a command, and the clients of its services.
    message_ids, next_steps     The identifiers of a message, and the next step that is suggested to an operator.
    commands                    The command of such a step, as fields and as words.
    risks, shown                The harm that a change may do, and the state to which a confirmation applies.
    errors                      The errors that all tasks raise.
    groups, text, times         Grouping, formatting, quoting, ages, and the bounds of time.
    platforms                   What differs on Windows.
"""
