"""Records the fixtures in releases/ by running each release's own code: `python -m tests.compat.record [COMMIT...]`.

This needs the git history; the tests do not. Never edit a fixture by hand. For a new release, add it to `RELEASES`.
"""

import asyncio
import os
import re
import shutil
import sys
import tempfile
from pathlib import Path

from tests.compat import services

RELEASES = ("ac9d40a", "69464a0")
HERE = Path(__file__).parent
ROOT = HERE.parents[1]


def folder_of(release):
    return HERE / "releases" / release


async def run(*command, cwd, **settings):
    environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(cwd), **settings}
    child = await asyncio.create_subprocess_exec(*command, cwd=cwd, env=environment, stdout=asyncio.subprocess.PIPE)
    output, _ = await child.communicate()
    assert child.returncode == 0, command
    return output


async def record(release, tree):
    await run("git", "archive", "--output", tree / "release.tar", release, cwd=ROOT)
    shutil.unpack_archive(tree / "release.tar", tree, filter="data")
    folder = folder_of(release)
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    shutil.copy(next(tree.glob("**/topology.json")), folder)
    shutil.copy(tree / "function_app.py", folder / "function_app.py.txt")
    for page in (tree / "README.md", *tree.glob("docs/recipes.md")):
        for number, block in enumerate(re.findall(r"```python\n(.*?)```", page.read_text(), re.DOTALL)):
            if "func.FunctionApp()" in block or "async def record_payment(payment" in block:
                (folder / f"{page.stem.lower()}-{number}.py.txt").write_text(block)
    (folder / "surface.json").write_bytes(await run(sys.executable, HERE / "surface.py", cwd=tree))
    async with services.running(folder / "topology.json", tree) as settings:
        await run(sys.executable, HERE / "write.py", folder, cwd=tree, **settings)
        (folder / "stored.jsonl").write_text(await services.dump(settings))


if __name__ == "__main__":
    for commit in sys.argv[1:] or RELEASES:
        with tempfile.TemporaryDirectory() as scratch:
            asyncio.run(record(commit, Path(scratch).resolve()))
