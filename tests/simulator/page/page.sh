#!/usr/bin/env bash
# Opens the HTML report of a failing run in headless Chromium. There must be no console error,
# network load or overlapping label, and clicking the violation must show exactly the causal past
# that the simulator computed. `PICTURE=FILE.png` also saves a picture of the first page.
#
# If PEERAGE_PLANTED names a binary with the feature `planted-bugs`, page.toml and a random seed run
# with a planted bug. Otherwise page.toml fails by a wrong expectation, and the seed passes.
set -euo pipefail
PEERAGE=${PEERAGE_PLANTED:-${PEERAGE:-}}
source "$(dirname "$0")/../../harness/lib.sh"
need chromium chromium

draw() { # draw NAME EXIT_CODE WORDS...: a run with its reports
    local page=$1 expected=$2 code=0
    shift 2
    "$PEERAGE" sim run "$@" --html "$work/$page.html" --json "$work/$page.json" \
        --shiviz "$work/$page.log" >"$work/$page.txt" || code=$?
    [ "$code" = "$expected" ] || fail "$page: exit code $code, expected $expected"
    echo "  $page: $(wc -c <"$work/$page.html") bytes, $(grep -c '"id":' "$work/$page.json") events"
}

echo "== runs"
story=$here/page.toml
if [ -n "${PEERAGE_PLANTED:-}" ]; then
    draw seed 1 --seed 1 --planted replica-overwrites
else
    draw seed 0 --seed 1
    story=$work/page.toml
    grep -v '^planted' "$here/page.toml" >"$story"
    printf '[[expect]]\ncheck = "siblings"\nkey = "basket"\nvalues = ["bread"]\n' >>"$story"
fi
draw story 1 "$story"
"$PEERAGE" sim run "$story" --html "$work/again.html" >/dev/null || true
cmp "$work/story.html" "$work/again.html" || fail "two pages of one seed differ"

echo "== browser: $(chromium --version)"
node_packages "$here/package.json" "$clients/page"
node "$here/page.js" "$(command -v chromium)" "$work/story" "$work/seed" ||
    fail "the page is not right"
verdict PASS "two pages, no errors, no overlaps, pasts as computed"
