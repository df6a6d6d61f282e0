"""An operator who asks the provider, runs the commands that `status` prints, and does what their advice asks for.

Where a printed command names one item and accepts several, it is run for all items that need it.
"""

import asyncio
import json
import re

from tests.operations.endings.stage import HOUR, MINUTE
from tests.support.terminal import choices, with_reason

BY_HAND = re.compile(r"\bdo (it|its work|the work) by hand|do by hand", re.IGNORECASE)
OWN_ID = re.compile("its own id")
AGAIN = re.compile("sent again|(send|publish) it (again|as its producer)|repeat the request|manual run")
"""The words by which advice asks for something that no command does."""
MAX_ROUNDS = 8


def step_with(word, step):
    return next((choice for choice in choices(step) if word in choice["arguments"]), None)


def for_names(step, names):
    """Return a step's command with these names in place of its own."""
    command, action, *words = step["arguments"]
    options = words[next(index for index, word in enumerate(words) if word.startswith("--")) :]
    function = [words[-len(options) - 1]] if action == "resolve" else []
    return [command, action, *names, *function, *options]


class Operator:
    def __init__(self, source, provider, cells):
        self.actions = set()
        """The subcommands and the risks that the repair has needed."""
        self._source = source
        self._stage = source.stage
        self._cli = source.stage.hotel.cli
        self._provider = provider
        self._cells = {cell.name: cell for cell in cells}
        self._copied = set()

    async def repair(self):
        """Follow `status` from the top until it lists nothing."""
        for _ in range(MAX_ROUNDS):
            groups = await self._status()
            if not groups:
                return

            has_keys = any(group["command"] == "effects" for group in groups)
            keys = (await self._cli.json("effects", "list", code=1))["items"] if has_keys else []
            await self._further_copies(self._cells.values(), "status")

            for group in groups:
                await self._follow(group, keys)
            if all(group["reason"] == "failing" for group in groups):
                await self._stage.wait(HOUR)  # Only time takes a logged failure off the list.
        raise AssertionError(f"The advice does not end: {json.dumps(groups, indent=1)}")

    async def _status(self):
        await self._stage.wait(2 * MINUTE)
        await self._stage.log.export()
        ran = await self._cli("status", "--json", "--without", "schedules")
        assert ran.code == bool(ran.json["groups"]), ran
        return ran.json["groups"]

    async def _follow(self, group, keys):
        step = group["next_step"]
        if group["command"] == "effects":
            await self._resolve(step, keys)
        elif "resubmit" in step["arguments"]:
            await self._resubmit(step)
        elif group["command"] in ("parked", "dead-letters"):
            await self._decide(group)

    async def _resolve(self, step, keys):
        """Record the work that is done, and then free the other keys with the command that was printed before."""
        listed = step_with("--not-done", step)["arguments"]
        cells = {key["name"]: self._cell(key) for key in keys if key["name"] in listed}
        for cell in cells.values():
            if cell.is_done_by_hand and BY_HAND.search(step["advice"]):
                self._pay_by_hand(cell)
        await self._further_copies([cell for cell in cells.values() if cell.is_done_by_hand], "resolution")

        done = [name for name, cell in cells.items() if self._is_paid(cell)]
        if done:
            await self._run(for_names(step_with("--done", step), done))

        undone = cells.keys() - done
        if undone:
            release = step_with("release", step)
            takes_release = release and release["arguments"][2].endswith("stop_on_error")  # "stop" takes the names.
            command = release["arguments"] if takes_release else for_names(step_with("--not-done", step), undone)
            freed = (await self._run(command)).json
            assert {key["name"] for key in freed.get("items", [freed])} == undone
        await self._further_copies(cells.values(), "resolution")

    async def _resubmit(self, step):
        arguments = step["arguments"]
        if arguments[0] == "dead-letters":
            owner = arguments[3] if arguments[2] == "--consumer" else arguments[2].rpartition(":")[0]
            messages = await self._list("dead-letters", owner)
            replaced = [message for message in messages if self._was_replaced(self._cell(message))]
            await self._discard("dead-letters", replaced)
            if replaced == messages:
                return

        accepting = step_with("--accept-risk", step)
        ran = await self._run(arguments, code=1 if accepting else 0)
        if accepting:
            self.actions |= {risk for result in ran.json["results"] for risk in result["risks"]}
            await self._run(accepting["arguments"])

    async def _decide(self, group):
        """Follow advice that begins with reading a message."""
        step = group["next_step"]
        advice = " ".join(choice["advice"] for choice in choices(step))
        messages = await self._list(group["command"], group["owner"], "--reason", group["reason"])
        cells = dict.fromkeys(map(self._cell, messages))
        unpaid = [cell for cell in cells if not self._is_paid(cell)]

        if BY_HAND.search(advice):
            for cell in unpaid:
                self._pay_by_hand(cell)
        elif step_with("--body", step) and step_with("resubmit", step):
            await self._resubmit_with_own_ids(step_with("resubmit", step), messages)
            return
        elif OWN_ID.search(advice):
            await self._source.send([cell.with_own_id for cell in cells])
        elif AGAIN.search(advice):
            await self._source.send([cell.message() for cell in unpaid])

        # A message that was parked for its stopped key must leave the list without a discard.
        is_over = self._was_replaced if group["reason"] == "Uncertain" else self._is_paid
        await self._discard(group["command"], [message for message in messages if is_over(self._cell(message))])

    async def _resubmit_with_own_ids(self, step, messages):
        file = self._cli.file.with_name("body.json")
        for message in messages:
            file.write_text(json.dumps(self._cell(message).with_own_id))
            await self._run([file if word == "FILE" else word for word in for_names(step, [message["name"]])])

    async def _discard(self, command, messages):
        names = [message["name"] for message in messages]
        if names:
            shown = await self._cli.json(command, "show", names[0])
            await self._run(for_names(step_with("discard", shown["next_step"]), names))

    async def _list(self, command, owner, *filters):
        if owner.endswith("-poison"):
            await asyncio.sleep(1)  # A later command would leave a message of its own second, by Azurite's real clock.
        return (await self._cli.json(command, "list", "--consumer", owner, *filters, "--limit", 1_000))["messages"]

    async def _run(self, arguments, code=0):
        ran = await self._cli(*("null" if word == "RESULT" else word for word in with_reason(arguments)), "--json")
        assert ran.code == code, (arguments, ran)

        self.actions.add(arguments[1])
        if arguments[1] == "resubmit":
            await self._source.drain()
        return ran

    async def _further_copies(self, cells, moment):
        """Let a copy arrive during the repair: once after `status` was read, and once around its key's resolution."""
        due = [cell for cell in cells if cell.copy == "during" and (cell, moment) not in self._copied]
        self._copied |= {(cell, moment) for cell in due}
        await self._source.send([cell.message() for cell in due])

    def _cell(self, item):
        """Return the cell of a listed key or message, as its id or its body shows it."""
        id = item["message_id"] or item["name"].rpartition(":")[2]
        return self._cells[self._source.payees.get(id, id).partition("/")[0]]

    def _is_paid(self, cell):
        return self._provider.payments[cell.name] > 0

    def _was_replaced(self, cell):
        return cell.fault == "mismatch" and self._is_paid(cell)

    def _pay_by_hand(self, cell):
        if not self._is_paid(cell):
            self._provider.payments[cell.name] += 1
            self.actions.add("by hand")
