#!/usr/bin/env bash
# The time and memory of `sim what-if` on examples/shop.toml: six nodes, and FACTOR times 10,020
# commands in 60 virtual seconds.
#
#   benches/cluster/what_if.sh [SITES [FACTOR]]      SITES is 1 or 2 (the default)
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"
need /usr/bin/time time

awk -v RS= -v ORS='\n\n' -v n="${1:-2}" 'n == 2 || !/"eu"|"us"/' "$root/examples/shop.toml" |
    awk -v factor="${2:-1}" '$1 == "rate" { $3 *= factor } 1' >"$work/shop.toml"
/usr/bin/time -f '%e s, CPU %U s + %S s, %M KiB' "$PEERAGE" sim what-if "$work/shop.toml" --jobs 2
