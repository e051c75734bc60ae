"""Draws the samples of a soak, also while it runs: `python3 plot.py FOLDER` writes soak.png."""

import json
import sys
from pathlib import Path

from matplotlib.figure import Figure
from matplotlib.patches import Patch

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1]))

from tally import RESOURCES

COLOURS = {
    "kill": "tab:red",
    "pause": "tab:orange",
    "cut": "tab:purple",
    "add": "tab:green",
    "remove": "tab:blue",
    "replace": "tab:brown",
}
SHADE = 0.25
BESIDE = {"loc": "upper left", "bbox_to_anchor": (1, 1), "frameon": False}


def plot(folder):
    record = json.loads((folder / "samples.json").read_text())
    samples = record["samples"]
    minutes = [sample["minute"] for sample in samples]
    figure = Figure(figsize=(12, 9), layout="constrained")
    latency, *others = figure.subplots(4, sharex=True, height_ratios=[2, 1, 1, 1])
    for rank, grey in (("worst", "0.65"), ("p99", "0.4"), ("median", "0")):
        values = [sample["latency"].get(rank) for sample in samples]
        latency.plot(minutes, values, label=rank, color=grey, linewidth=1)
    for fault in record["faults"]:
        latency.axvspan(fault["from"], fault["to"], facecolor=COLOURS[fault["kind"]], alpha=SHADE)
    latency.set(yscale="log", ylabel="latency with retries (ms)")
    shades = [Patch(facecolor=colour, alpha=SHADE, label=kind) for kind, colour in COLOURS.items()]
    latency.legend(handles=[*latency.lines, *shades], **BESIDE)
    for axes, (name, label) in zip(others, RESOURCES.items()):
        for process in samples[0]["usage"]:
            values = [(sample["usage"][process] or {}).get(name) for sample in samples]
            axes.plot(minutes, values, label=process, linewidth=1)
        axes.set(ylabel=label, ylim=(0, None))
    others[0].legend(**BESIDE)
    others[-1].set(xlabel="minutes", xlim=(0, minutes[-1]))
    figure.savefig(folder / "soak.png")


if __name__ == "__main__":
    plot(Path(sys.argv[1]))
