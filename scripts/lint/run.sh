#!/usr/bin/env bash
# Lints the Python, shell and JavaScript files that exempt.txt does not list, and type-checks those that are not tests.
# Runs every check even if one fails. Installs its pinned tools into a cache directory.
#
#     scripts/lint/run.sh [FILE...]      # paths relative to the repository root; the default is all files
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
PYPI=(ruff==0.17.8 mypy==2.5.0)
CONDA=(shellcheck=0.11.0 nodejs=22)
NPM=(eslint@9.39.5 @eslint/js@9.39.5 globals@17.15.1 typescript@5.9.3 @types/node@22.10.2)
CACHE=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/lint
TOOLS=$CACHE/$(cksum <<<"${PYPI[*]} ${CONDA[*]} ${NPM[*]}" | cut -d' ' -f1)
export PATH=$TOOLS/python/bin:$TOOLS/conda/bin:$TOOLS/node_modules/.bin:$PATH

install_tools() {
    mkdir -p "$CACHE"
    # Checkouts share the cache directory.
    exec 9>"$CACHE/lock"
    flock 9
    if [[ ! -e $TOOLS/installed ]]; then
        echo "lint: installing ${PYPI[*]} ${CONDA[*]} ${NPM[*]} into $TOOLS"
        rm -rf "$TOOLS"
        scripts/install-deps.sh venv
        python3 -m venv "$TOOLS/python"
        "$TOOLS/python/bin/pip" install --quiet --disable-pip-version-check "${PYPI[@]}"
        scripts/conda-install.sh "$TOOLS/conda" "${CONDA[@]}"
        npm install --prefix "$TOOLS" --loglevel error --no-audit --no-fund --ignore-scripts "${NPM[@]}"
        touch "$TOOLS/installed"
    fi
    exec 9>&-
}

# Prints the language of a file, from its extension or else from its #! line.
language_of() {
    case ${1##*/} in
        *.py) echo python ;;
        *.sh | *.bash) echo shell ;;
        *.js | *.mjs | *.cjs) echo javascript ;;
        *.*) ;;
        *)
            case $(head -n 1 "$1" | tr -d '\0') in
                '#!'*python*) echo python ;;
                '#!'*node*) echo javascript ;;
                '#!'*sh | '#!'*sh\ *) echo shell ;;
            esac
            ;;
    esac
}

# tsc also reports on the files that the given ones import, which may be exempt, so those reports are dropped.
# It runs on a copy of the sources beside the installed packages, so that imports of packages resolve.
check_javascript_types() (
    copy=$(mktemp -d "$TOOLS/sources.XXXXXX")
    trap 'rm -rf "$copy"' EXIT
    for file in "${ALL[@]}" "$@"; do
        if [[ $file == *.*js && -f $file ]]; then cp --parents "$file" "$copy"; fi
    done
    cd "$copy" || exit
    report=$(tsc --noEmit --allowJs --checkJs --strict --skipLibCheck --pretty false --target es2023 \
        --module esnext --moduleResolution bundler --types node "$@") && exit
    # A report starts with a file name, or with "error" if it concerns the whole run. Indented lines continue it.
    report=$(awk -F'(' 'NR == FNR { exempt[$0]; next } /^[^ ]/ { keep = !($1 in exempt) } keep' \
        "$OLDPWD/scripts/lint/exempt.txt" - <<<"${report:-error: tsc failed without a message}")
    [[ -z $report ]] || { echo "$report" && exit 1; }
)

lint_javascript() (
    config=$(mktemp --suffix .mjs "$TOOLS/eslint.XXXXXX")
    trap 'rm -f "$config"' EXIT
    cp scripts/lint/eslint.config.mjs "$config"
    eslint --config "$config" --max-warnings 0 "$@"
)

# Scripts in different directories may share a name, which a single run of mypy rejects. Imported files are checked
# on their own, unless they are exempt.
check_python_types() {
    local file status=0
    for file in "$@"; do
        mypy --strict --allow-untyped-calls --follow-imports silent --ignore-missing-imports --no-error-summary \
            --cache-dir /dev/null "$file" || status=1
    done
    return $status
}

lint_python() {
    ruff check --quiet --no-cache --config scripts/lint/ruff.toml "$@"
}

lint_shell() {
    shellcheck --external-sources "$@"
}

# Runs a check on the given files, unless there are none.
check() {
    (($# > 1)) || return 0
    "$@" || failed+=("$1")
}

listing=$(git -c core.quotePath=false ls-files --cached --others --exclude-standard)
mapfile -t ALL <<<"$listing"
if (($#)); then files=("$@"); else mapfile -t files < <(grep -vxFf scripts/lint/exempt.txt <<<"$listing"); fi
python=() typed_python=() shell=() javascript=() typed_javascript=() failed=()
for file in "${files[@]}"; do
    # The index still lists a file that was deleted from the working tree.
    [[ -f $file || $# -gt 0 ]] || continue
    # A symbolic link is checked under the name of its target.
    [[ ! -L $file ]] || continue
    case $(language_of "$file") in
        python)
            python+=("$file")
            [[ /$file == */tests/* ]] || typed_python+=("$file")
            ;;
        javascript)
            javascript+=("$file")
            [[ /$file == */tests/* ]] || typed_javascript+=("$file")
            ;;
        shell) shell+=("$file") ;;
    esac
done

install_tools
check lint_python "${python[@]}"
check check_python_types "${typed_python[@]}"
check lint_shell "${shell[@]}"
check lint_javascript "${javascript[@]}"
check check_javascript_types "${typed_javascript[@]}"
if ((${#failed[@]})); then
    echo "lint: failed: ${failed[*]}" >&2
    exit 1
fi
echo "lint: ${#python[@]} Python, ${#shell[@]} shell and ${#javascript[@]} JavaScript files passed"
