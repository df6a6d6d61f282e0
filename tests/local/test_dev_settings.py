"""What `dev` does about missing app settings."""

import pytest

from local import settings_file
from local.dev.placeholders import placeholder_notices, placeholders, replacements
from local.dev.plan import Plan
from local.dev.server import missing_settings_advice

ENTRY = {"default": "https://mail.invalid", "requiredBy": ["mail"]}
SWITCH = "AzureWebJobs.mail.Disabled"


def plan_with(entries):
    return Plan({"deployment": {"appSettings": entries}}, {}, [], ["Url"])


def test_the_printed_json_is_a_valid_settings_file(tmp_path):
    file = tmp_path / settings_file.NAME
    advice, example = missing_settings_advice(["Url", "Key"], file).splitlines()
    assert "Create local.settings.json" in advice
    file.write_text(example)
    assert settings_file.read_values(file) == {"FUNCTIONS_WORKER_RUNTIME": "python", "Url": "VALUE", "Key": "VALUE"}
    assert "Merge this into" in missing_settings_advice(["Other"], file)


@pytest.mark.parametrize(
    ("own", "added", "notice"),
    [
        ({}, {"Url": ENTRY["default"], SWITCH: "true"}, "Url is not set, so mail is disabled"),
        ({SWITCH: "false"}, {"Url": ENTRY["default"]}, "mail gets its default"),
        ({"Url": "mine", SWITCH: "true"}, {}, f'delete the line "{SWITCH}"'),
        ({"Url": "mine"}, {}, None),
        ({"URL": "as Windows spells a variable"}, {}, None),
    ],
)
def test_a_placeholder_never_replaces_the_users_value(own, added, notice):
    plan = plan_with({"Url": ENTRY})
    assert placeholders(plan, own) == added
    assert [notice in line for line in placeholder_notices(plan, added, own)] == ([True] if notice else [])


@pytest.mark.parametrize(
    "entries",
    [
        {"Url": {"default": "https://real.invalid"}},
        {"Url": {"requiredBy": ["mail"]}},
        {"Url": ENTRY | {"requiredBy": []}},
        {"Url": ENTRY | {"requiredBy": "mail"}},
        {"Url": ENTRY | {"default": ""}},
        {"Url": ENTRY | {"default": 1}},
        {"Url": ENTRY | {"default": "Endpoint=sb://prod.invalid/;SharedAccessKey=a2V5"}},
        {"Undeclared": ENTRY},
        {"Url": "text"},
        ["Url"],
    ],
)
def test_any_other_setting_stays_missing(entries):
    assert placeholders(plan_with(entries), {}) == {}


def test_no_other_variable_is_written_into_the_file_for_func():
    plan = Plan({"deployment": {"appSettings": {"Url": ENTRY}}}, {}, [], ["Url", "ApiKey"])
    assert replacements(plan, {"Url": "mine", "ApiKey": "secret"}) == {"Url": "mine"}
