"""Install requirements.txt into .python_packages for Azure's Linux hosts, and compile the libraries and the app.

`azd up` runs this before it provisions, so the comparison with Azure is in predeploy.py.
"""

import compileall
import shutil
import subprocess
import sys
import tempfile
import venv
from importlib.util import find_spec
from pathlib import Path
from py_compile import PycInvalidationMode

import python_version

_TARGET = Path(".python_packages/lib/site-packages")
_NOT_DEPLOYED = ("local", "docs", "infra")
"""The installed library's local services, manual and templates. Only its command line uses them."""
_PLATFORMS = ["manylinux2014_x86_64", *(f"manylinux_2_{glibc}_x86_64" for glibc in range(17, 29))]
_VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"


def install(python: str) -> None:
    """Install the requirements as wheels, because a build from source would target this machine instead of Azure.

    pip still builds requirements that are given as git URLs or folders.
    """
    command = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile"]
    command += ["--no-warn-conflicts", f"--target={_TARGET}", "--only-binary=:all:", "--implementation=cp"]
    command += [f"--python-version={_VERSION}", *(f"--platform={platform}" for platform in _PLATFORMS)]
    command += ["--requirement=requirements.txt"]
    if Path("constraints.txt").exists():
        command += ["--constraint=constraints.txt"]
    if subprocess.run(command).returncode:
        sys.exit(f"Could not install requirements.txt as Linux x86-64 wheels for Python {_VERSION}. See pip's error.")


def remove_development_folders() -> None:
    for name in _NOT_DEPLOYED:
        folder = _TARGET / "idempotent_consumers" / name
        if folder.exists():
            shutil.rmtree(folder)


def compile_app() -> bool:
    """Compile the app's own modules. Python checks each .pyc file against its source, so later edits take effect."""
    ignore_file = Path(".funcignore")
    lines = ignore_file.read_text("utf-8-sig").splitlines() if ignore_file.exists() else []
    ignored = {line.strip().strip("/*") for line in lines}
    deployed = [path for path in Path().iterdir() if path.name not in ignored and not path.name.startswith(".")]

    def compile_path(path: Path, quiet: int) -> bool:
        compiler = compileall.compile_dir if path.is_dir() else compileall.compile_file
        return bool(compiler(path, quiet=quiet, force=True, invalidation_mode=PycInvalidationMode.CHECKED_HASH))

    for path in deployed:
        if path.is_dir() and not (path / "__init__.py").exists():
            # The app can import from such a folder too. But it may hold templates, so ignore errors.
            compile_path(path, quiet=2)
        elif not compile_path(path, quiet=1):
            return False
    return True


def main() -> None:
    python_version.check()

    if Path(_TARGET.parts[0]).exists():
        shutil.rmtree(_TARGET.parts[0])
    if find_spec("pip"):
        install(sys.executable)
    else:  # uv creates environments without pip
        with tempfile.TemporaryDirectory() as folder:
            builder = venv.EnvBuilder(with_pip=True, symlinks=sys.platform != "win32")
            builder.create(folder)
            install(builder.ensure_directories(folder).env_exe)
    remove_development_folders()
    # Compile the libraries now, or every new instance would do so at start-up. Use hash-based .pyc files, because
    # deployment changes modification times. Like pip, ignore library files that do not compile, such as templates.
    compileall.compile_dir(_TARGET, quiet=2, invalidation_mode=PycInvalidationMode.UNCHECKED_HASH)
    if not compile_app():
        sys.exit("The app does not compile. Fix the error above.")
    print(f"Packaged for Python {_VERSION} in {_TARGET}")


if __name__ == "__main__":
    main()
