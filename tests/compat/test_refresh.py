"""`init --refresh` on a project that a released `init` created."""

from pathlib import Path

from tests.cli.conftest import cli  # noqa: F401
from tests.cli.test_predeploy import append
from tests.infra.tree import INFRA

from .recorded import files_of, write_files


def test_a_released_project_is_refreshed_without_losing_an_edit(cli):  # noqa: F811
    released = {name.removeprefix("init/"): text for name, text in files_of("cd1b625").items() if "init/" in name}
    write_files(Path(), released | {"infra/main.bicep": "// ours, with topology.json\n"})
    append("infra/hooks/azd.py", "# ours\n")
    assert "newer templates" in str(cli("init")[1]["manual_steps"])
    steps = cli("init", "--refresh")[1]["manual_steps"]
    assert Path("infra/hooks/local_settings.py").read_text() == (INFRA / "hooks/local_settings.py").read_text()
    assert Path("infra/hooks/azd.py").read_text().endswith("# ours\n")
    for name in ("main.bicep", "hooks/azd.py"):
        assert f"Merge infra/{name}.new" in str(steps)
        assert Path(f"infra/{name}.new").read_text() == (INFRA / name).read_text()
        Path(f"infra/{name}.new").unlink()
    assert cli("init", "--refresh")[1]["written"] == []
