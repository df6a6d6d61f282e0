# shellcheck shell=sh
# Finds a Python and a Node for make, and downloads one that the machine lacks. prepare.sh sources this file.

# The folder that platformdirs gives to `dev`, which keeps Azurite there and looks for the downloaded Node.
user_cache() {
    case "${XDG_CACHE_HOME:-}:$(uname)" in
    /*) printf '%s\n' "$XDG_CACHE_HOME" ;;
    *:Darwin) printf '%s\n' "${HOME:-}/Library/Caches" ;;
    *) printf '%s\n' "${HOME:-}/.cache" ;;
    esac
}

CACHE=$(user_cache)/idempotent-consumers
DOWNLOADED_PYTHON=$CACHE/python/bin/python
DOWNLOADED_NODE_FOLDER=$CACHE/nodejs/bin

# download TITLE PACKAGE VERSION: runs in a subshell, so that the caller can add its advice to a failure.
download() (
    mkdir -p "$CACHE" && [ -w "$CACHE" ] || fail "$CACHE is not writable. Set XDG_CACHE_HOME to another folder."

    # Microsoft's worker unloads every module under the app's folder, which must not include the standard library.
    case "$(real_path "$CACHE")" in
    "$(real_path .)"/*) fail "$CACHE is inside the app's folder. Set XDG_CACHE_HOME to a folder outside it." ;;
    esac

    printf 'Downloads are kept in %s.\n' "$CACHE"
    quietly "Downloading $1 $3 from conda-forge" "download-$2.log" sh local/toolchain/download.sh "$2=$3" "$CACHE/$2"
)

is_supported_python() {
    # A command of this name may be a version manager's shim that fails, so it has to prove itself.
    "$1" -c 'import sys; sys.exit(sys.version_info[:2] not in ((3, 13), (3, 14)))' >/dev/null 2>&1 </dev/null
}

can_create_environments() {
    is_supported_python "$1" && "$1" -c 'import ensurepip, venv' >/dev/null 2>&1 </dev/null
}

# Prints the Python for a new virtual environment.
find_python() {
    if [ -n "${PYTHON:-}" ]; then
        is_supported_python "$PYTHON" || fail "PYTHON=$PYTHON is not a working Python 3.13 or 3.14."
        can_create_environments "$PYTHON" ||
            fail "PYTHON=$PYTHON lacks the module venv or ensurepip. Without PYTHON, make downloads a Python that has them."
        printf '%s\n' "$PYTHON"
        return
    fi

    for candidate in python3.13 python3.14 python3 python "${HOME:-}"/.pyenv/versions/3.1[34]*/bin/python \
        "${HOME:-}"/.local/bin/python3.1[34] "$DOWNLOADED_PYTHON"; do
        if can_create_environments "$candidate"; then
            printf '%s\n' "$candidate"
            return
        fi
    done

    echo 'Python 3.13 or 3.14, with venv, was not found.' >&2
    downloaded_python ||
        fail '' 'Run make again to retry, or install Python 3.13 yourself:' "  $(python_advice)" \
            'If you already have it, name it: make … PYTHON=/path/to/python3.13'
}

# Prints the path of conda-forge's Python, after downloading it if it is not in the cache.
downloaded_python() {
    if ! can_create_environments "$DOWNLOADED_PYTHON"; then
        download Python python 3.13 >&2 && "$DOWNLOADED_PYTHON" --version >/dev/null || return 1
    fi
    printf '%s\n' "$DOWNLOADED_PYTHON"
}

python_advice() {
    if apt-cache show python3.13-venv 2>/dev/null | grep -q '^Package:'; then
        echo 'sudo apt-get install python3.13-venv'
    elif command -v brew >/dev/null; then
        echo 'brew install python@3.13'
    else
        printf '%s\n' 'uv python install 3.13' 'You can get uv from https://docs.astral.sh/uv/.'
    fi
}

has_node() {
    { node -e 'process.exit(parseInt(process.versions.node) >= 20 ? 0 : 1)' && npm --version; } >/dev/null 2>&1 </dev/null
}

# Prints the PATH for make's recipes. The folder that it adds may not have been downloaded yet.
path_with_node() {
    if has_node; then
        printf '%s\n' "$PATH"
    else
        printf '%s\n' "$DOWNLOADED_NODE_FOLDER:$PATH"
    fi
}

# Expects the PATH of path_with_node.
require_node() {
    if has_node; then
        return
    fi

    echo 'Node 20 or newer, with npm, was not found. Azurite needs it.' >&2
    hash -r # The shell has remembered where an older Node is.
    { download Node nodejs 22 >&2 && node --version >/dev/null; } ||
        fail '' 'Run make again to retry, or install Node 20 or newer yourself: https://nodejs.org/en/download'
}
