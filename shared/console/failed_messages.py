"""Defines the console's actions for `resubmit` and `discard`."""

from collections.abc import Mapping
from dataclasses import replace

from ..operations.audit.trail import Audit
from ..operations.environment.app_code import AppCode
from ..operations.environment.services import Services
from ..operations.errors import Gaps, InvalidRequest, ServiceUnavailable
from ..operations.failed_messages.discard import Discard
from ..operations.failed_messages.grouping import Cause
from ..operations.failed_messages.model import FailedMessage, FailedMessages, Selection
from ..operations.failed_messages.repair import Repair
from ..operations.failed_messages.resubmission import Resubmission
from ..operations.failed_messages.results import Disposition, Result, not_reached, remarks_on
from ..operations.failed_messages.selection import find_selected, require_one_partition
from ..operations.shown import versions_of
from ..operations.status.report import source_for
from .forms import choices_of, edit_of, filters_of, selection_of
from .previews import Preview
from .runs import Plan, Results, Row

_NOT_FOUND = "Not found. Another command may have removed it."


async def matching_names(services: Services, section: str, form: Mapping[str, str]) -> list[str]:
    """Name the unsettled messages that the list page has for the form's filters."""
    selection, gaps = selection_of(filters_of(form)), Gaps()
    source = source_for(services, section, selection)
    found = await find_selected(services, source, selection, gaps, partial=True)
    if gaps.errors:
        raise gaps.errors[0]

    messages = [message for message in found if not message.state]
    await require_one_partition(source, selection, messages)
    return [message.name for message in messages]


def messages_plan(services: Services, preview: Preview, max_rows: int) -> Plan:
    """The results' remarks are repeated above Confirm for a discard, and if there are more than `max_rows` results."""
    form, discards = preview.form, preview.action == "discard"
    selection = Selection(names=frozenset(preview.names))

    async def run(audit: Audit | None, results: Results) -> None:
        source = source_for(services, preview.section, selection)
        repair = Repair(_work(services, source, preview, audit, results), selection, Gaps(), results.shown)
        messages = await repair.select()
        results.seen |= versions_of(messages)

        by_name = {message.name: message for message in messages}
        reported: list[Result] = []

        def report(result: Result) -> None:
            if result.outcome is Disposition.FINISHED:
                result = replace(result, remarks=())  # A new warning would ask for another confirmation.
            reported.append(result)
            results.rows.append(_row(result, by_name.get(result.name), dry_run=audit is None))

        try:
            await repair.run(report)
        except (InvalidRequest, ServiceUnavailable):
            left = by_name.keys() - {result.name for result in reported}
            if audit and reported and left:
                results.gaps.note(not_reached(len(left)))
            raise
        finally:
            results.gaps.warnings += repair.gaps.notes
            if len(results.rows) > max_rows or (discards and audit is None):
                results.gaps.warnings += remarks_on(reported)
            AppCode.current().report(results.gaps)

        for name in sorted(selection.names - {result.name for result in reported}):
            report(Result(name, Disposition.UNAVAILABLE, _NOT_FOUND))

    title = preview.action.capitalize() + preview.part
    is_irreversible = discards or "beyond" in form or bool(form.get("new_id"))
    choices = choices_of(form, with_edits=not discards)
    return Plan(title, preview.section, run, is_irreversible, filters_of(form), choices=choices)


def _work(
    services: Services, source: FailedMessages, preview: Preview, audit: Audit | None, results: Results
) -> Discard | Resubmission:
    form = preview.form
    if preview.action == "discard":
        is_named = "listed" not in form or bool(form.get("consumer"))
        return Discard(services=services, source=source, audit=audit, is_named=is_named)

    return Resubmission(
        services=services,
        source=source,
        audit=audit,
        edit=edit_of(form),
        beyond_retention="beyond" in form,
        to=form.get("to") or None,
        is_by_name="listed" not in form,
        gaps=results.gaps,
        risks=results.risks,
    )


def _row(result: Result, message: FailedMessage | None, *, dry_run: bool) -> Row:
    return Row(
        result.name,
        result.outcome.label(dry_run=dry_run),
        result.why or result.detail,
        result.outcome.removes,
        result.diff,
        partitions=result.partitions,
        message_id=message.message_id if message else None,
        warnings=result.remarks,
        cause=Cause.of(message) if message else None,
    )
