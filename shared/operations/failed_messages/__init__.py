"""Lists, edits, resubmits and discards dead-lettered and parked messages, and advises on each.

Each layer imports only the layers below it.

    remedies                    Suggests the next step for a message.
    repair                      Selects messages, and resubmits or discards them.
    once                        The stopped keys and failed messages of `once` functions.
    copies                      Builds a message's copy, and foresees what it will do.
    sources                     Reads, locks and removes messages where they are kept.
    the loose modules           What a failed message is (`model`), its cause, and its key.
"""
