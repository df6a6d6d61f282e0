"""Runs a release of this library and saves its output, as fixtures for the compatibility tests.

Add the release's commit to the end of `RELEASES`, and run `python -m tests.compat.record`. Recording needs the git
history and `bicep`, but the tests do not. Never edit a file in releases/ by hand.
"""

import asyncio
import json
import os
import re
import shutil
import sys
import tempfile
from pathlib import Path

from tests.compat import services
from tests.compat.recorded import HERE, RELEASES, ROOT, SNAPSHOT, folder_of, write_files
from tests.compat.test_surface import incompatibilities
from tests.infra.arm import Deployment
from tests.infra.compiler import compile_bicep
from tests.support.source_folders import copy_sources

_EDITED_BY_USERS = (
    *("function_app.py", "topology.json"),
    *("shared/topology.json", "shared/wiring.py", "shared/consumers.py", "shared/resources.py"),
)
_KEYED_APP = """\
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="shop")
orders = app.container("orders", partition_key="/customer")


def order_id(delivery):
    return delivery.properties["order"].lower()


@app.on_subscription(
    "sales", "billing", subject=["Placed", "Paid"], container=orders, partition="customer", identity=order_id
)
async def bill(order: dict, work) -> None: ...


@app.queue_trigger("message", "labels", "AzureWebJobsStorage")
@app.once("label", identity=lambda message: message.get_json()["parcel"])
def label(message) -> None: ...
"""


async def run(*command, cwd, **settings):
    environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(cwd), **settings}
    child = await asyncio.create_subprocess_exec(*command, cwd=cwd, env=environment, stdout=asyncio.subprocess.PIPE)
    output, _ = await child.communicate()
    assert child.returncode == 0, (command, output)
    return output


def sources(tree):
    yield from ((name, (tree / name).read_text()) for name in _EDITED_BY_USERS if (tree / name).exists())
    for page in (tree / "README.md", *sorted(tree.glob("docs/**/*.md"))):
        for number, block in enumerate(re.findall(r"(?ms)^```python\n(.*?)^```$", page.read_text())):
            yield f"{page.relative_to(tree)}#{number}", block
        for name, block in re.findall(r'(?ms)^```python title="(.+?)"\n(.*?)^```$', page.read_text()):
            yield f"{page.relative_to(tree)}:{name}", block
    for example in sorted(tree.glob("docs/examples/*.py")):
        yield f"{example.relative_to(tree)}#0", example.read_text()
    for number, block in enumerate(re.findall(r"(?ms)^```json\n(.*?)^```$", (tree / "README.md").read_text())):
        yield f"README.md:json#{number}", block


async def new_project(tree):
    """Run the release's `init` command, if it has one, and return the created files by path.

    The Bicep templates are left out, because a library change can affect them only through topology.json.
    """
    if not (tree / "shared/cli/init.py").exists():
        return {}
    project = tree / "init"
    await run(sys.executable, "-m", "ops", "init", project, "--source=https://example.invalid/library.whl", cwd=tree)
    files = sorted(path for path in (*project.glob("*"), *project.glob("infra/hooks/**/*.py")) if path.is_file())
    return {str(path.relative_to(tree)): path.read_text() for path in files}


async def keyed_project(tree):
    """Return an app with key functions, the topology.json with their digests, and the record of its provisioning."""
    project = tree / "keyed"
    write_files(project, {"function_app.py": _KEYED_APP})
    await run(sys.executable, "-m", "ops", "topology", cwd=project, PYTHONPATH=str(tree))
    files = {f"keyed/{name}": (project / name).read_text() for name in ("function_app.py", "topology.json")}

    copy_sources(tree / "infra", project / "infra")
    shutil.copy(tree / ".python-version", project)
    return files | {"keyed/PROVISIONED": provisioned(project)}


def provisioned(project):
    template = compile_bicep(project / "infra/main.bicep")
    return Deployment(template, environmentName="dev", location="westeurope").outputs["PROVISIONED"]["value"]


def provisioning(tree):
    """Return the record of the sample's provisioning, the main template, and the one that writes subscription rules."""
    templates = ("infra/main.bicep", "infra/modules/subscription.bicep")
    return {"PROVISIONED": provisioned(tree)} | {name: (tree / name).read_text() for name in templates}


def extend_snapshot(released):
    """Replace the snapshot with a release's API, provided that it still has everything that was pinned."""
    problems = incompatibilities(json.loads(SNAPSHOT.read_text()), released)
    assert not problems, problems
    SNAPSHOT.write_text(json.dumps(released, indent=1, sort_keys=True) + "\n")


async def record(release, tree):
    await run("git", "archive", "--output", tree / "release.tar", release, cwd=ROOT)
    shutil.unpack_archive(tree / "release.tar", tree, filter="data")
    folder = folder_of(release)
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    files = dict(sources(tree)) | await new_project(tree) | await keyed_project(tree) | provisioning(tree)
    (folder / "files.json").write_text(json.dumps(files, indent=1) + "\n")
    extend_snapshot(json.loads(await run(sys.executable, HERE / "surface.py", SNAPSHOT, "--add-new", cwd=tree)))
    async with services.running(files["topology.json"], tree) as settings:
        await run(sys.executable, HERE / "write.py", folder, cwd=tree, **settings)
        (folder / "stored.jsonl").write_text(await services.dump(settings))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        asyncio.run(record(RELEASES[-1], Path(scratch).resolve()))
