"""Package records: all of Debian's at full size, and otherwise 2,000 that are always the same.

`python3 -m harness.packages` prints them as JSON lines for `peerage import`.
"""

import json
import os
import random
import re
import subprocess

from .process import IS_FULL


def debian():
    text = subprocess.check_output(["apt-cache", "dumpavail"], encoding="utf-8")
    field = re.compile(r"^([\w-]+): *(.*(?:\n[ \t].*)*)", re.MULTILINE)
    records = [dict(field.findall(paragraph)) for paragraph in text.strip().split("\n\n")]
    least = int(os.environ.get("PACKAGES_MIN", "50000"))
    assert len(records) >= least, "too few records; run apt-get update, or set PACKAGES_MIN"
    return records


def generated():
    chance = random.Random(1)
    syllables = [c + v for c in "bdgkmprt" for v in "aou"]
    words = ["".join(chance.choices(syllables, k=3)) for _ in range(200)]
    names = [f"{chance.choice(words)}{chance.choice('-+.')}{number}" for number in range(2_000)]
    for name in names:
        optional = {
            "Installed-Size": str(chance.randrange(10_000)),
            "Depends": ", ".join(f"{it} (>= 1:2.0)" for it in chance.sample(names[:40], 3)),
            "Tag": ",\n ".join(f"role::{it}" for it in chance.sample(words[:20], 2)),
        }
        yield {
            "Package": name,
            "Section": chance.choice(words[:12]),
            "Priority": chance.choice(["optional", "important", "required"]),
            "Maintainer": 'Zo\u00eb "\u674e" <zoe@example.org>',
            "Size": str(chance.randrange(1, 10 ** chance.randint(3, 8))),
            "SHA256": chance.randbytes(32).hex(),
            "Description": " ".join(chance.choices(words, k=8)).capitalize(),
            **{field: value for field, value in optional.items() if chance.random() < 0.7},
        }


def packages():
    """The fields of each package, by its name."""
    return {record["Package"]: record for record in (debian() if IS_FULL else generated())}


if __name__ == "__main__":
    for key, value in packages().items():
        print(json.dumps({"key": key, "value": value}, ensure_ascii=False, separators=(",", ":")))
