# Writes Debian's package records to $work/packages.jsonl and sets count; sourced after lib.sh.
need apt-cache apt

python3 - "$work/packages.jsonl" <<'PY'
import json, subprocess, sys
dump = subprocess.run(["apt-cache", "dumpavail"], check=True, capture_output=True).stdout
packages = {}
for record in dump.decode("utf-8", "surrogateescape").split("\n\n"):
    fields, name = {}, None
    for line in record.split("\n"):
        if line[:1] in (" ", "\t") and name:
            fields[name] += "\n" + line
        elif ":" in line:
            name, value = line.split(":", 1)
            fields[name] = value.strip()
    if "Package" in fields:
        packages[fields["Package"]] = fields
with open(sys.argv[1], "w", encoding="utf-8") as out:
    for key, value in packages.items():
        line = json.dumps({"key": key, "value": value}, ensure_ascii=False, separators=(",", ":"))
        out.write(line + "\n")
PY
count=$(wc -l <"$work/packages.jsonl")
[ "$count" -ge "${PACKAGES_MIN:-50000}" ] ||
    fail "only $count records; run apt-get update first, or set PACKAGES_MIN"
echo "$count package records, $(wc -c <"$work/packages.jsonl") bytes"
