#!/usr/bin/env python3
"""Makes a picture or a table of what Tools/bench --json has written: report.py RUN.jsonl FILE (.svg, .png or .md)."""
import json
import math
import re
import sys

STORES = {
    "holdfast-raw": "Holdfast raw",
    "holdfast-zstd": "Holdfast zstd",
    "lmdb-blocks": "C over LMDB raw",
    "lmdb-blocks-zstd": "C over LMDB zstd",
    "sqlite": "SQLite",
    "rocksdb": "RocksDB",
    "leveldb": "LevelDB",
    "redis": "Redis",
    "raw-file": "raw file",
}
# The limit of the disk, which no store reaches, and which is none.
LIMIT = "raw-file"
OURS = "#1b7f5c"

PANELS = {
    "append-1-128-json": "one durable write at a time, entries/s",
    "append-256-128-json": "256 a durable batch, entries/s",
    "tasks-64-128-json": "64 Swift tasks, one write each, entries/s",
    "drain-128-json": "read all in order, entries/s",
    "replay-128-json": "read and acknowledge by 256, entries/s",
    "disk-128-json": "disk bytes a payload byte (less is better)",
}

ROWS = [
    ("append-1-128-json", "one durable write at a time"),
    ("append-16-128-json", "16 a durable batch"),
    ("append-256-128-json", "256 a durable batch"),
    ("append-4096-128-json", "4,096 a durable batch"),
    ("append-256-1024-json", "256 a durable batch, values of 1 KiB"),
    ("append-256-16384-json", "256 a durable batch, values of 16 KiB"),
    ("callers-64-128-json", "64 callers, the others as a loop in C"),
    ("tasks-64-128-json", "64 Swift tasks, one durable write each"),
    ("tasks-64-one-processor-128-json", "64 Swift tasks, on one processor"),
    ("tasks-64-busy-128-json", "64 Swift tasks, beside a busy task"),
    ("drain-128-json", "read all in order"),
    ("replay-128-json", "read and acknowledge 256 at a time"),
    ("churn-100000-128-json", "256 in and 256 out, 100,000 pending"),
    ("disk-after-churn-128-json", "disk bytes a byte of payload, after that"),
    ("disk-128-json", "disk bytes a byte of payload, appended by 256"),
    ("compact-128-json", "compact with 90 % acknowledged, ms"),
    ("disk-after-compact-128-json", "disk bytes a byte of payload, compacted"),
]


def read(path):
    """The machine of a run, and the lines of each work by store."""
    machine, works = {}, {}
    with open(path, encoding="utf-8") as lines:
        for line in lines:
            row = json.loads(line)
            if row["type"] == "run":
                machine = row
            elif row["type"] == "figures":
                works.setdefault(row["work"], {})[row["peer"]] = row
    return machine, works


def is_less_better(row):
    return not row["unit"].endswith("/s")


def short(value):
    """Three digits: 1.23, 45.6k, 7.89M."""
    for size, letter in ((1e6, "M"), (1e3, "k")):
        if value >= size:
            return f"{value / size:.3g}{letter}"
    return f"{value:.3g}"


def small_print(machine):
    text = "{cpu}, {cores} cores, Linux {kernel}, {fileSystem}; medians of at least {rounds} rounds, {date:.10}\n"
    return (text + "holdfast {commit:.10}, {versions}").format(**machine)


# The table


def number(value):
    """With three digits that count."""
    places = 2 - math.floor(math.log10(value))
    return f"{round(value, places):,.{max(0, places)}f}"


def line(cells):
    return "| " + " | ".join(cells) + " |"


def main_table(works):
    lines = [line(["entries/s where nothing else is said", *STORES.values()]), "|---" + "|--:" * len(STORES) + "|"]
    for work, label in ROWS:
        rows = works.get(work, {})
        values = {store: rows[store]["median"] for store in STORES if store in rows}
        real = [value for store, value in values.items() if store != LIMIT]
        if not real:
            continue
        best = min(real) if is_less_better(next(iter(rows.values()))) else max(real)
        cells = []
        for store in STORES:
            text = number(values[store]) if store in values else ""
            cells.append(f"**{text}**" if store != LIMIT and values.get(store) == best else text)
        lines.append(line([label, *cells]))
    return lines


def growth_table(works):
    """Nanoseconds an entry by how many are pending."""
    found = {}
    for work, rows in works.items():
        match = re.fullmatch(r"(append|replay)-deep-(\d+)-(\d+)-json", work)
        if match:
            found.setdefault((int(match[3]), int(match[2])), {})[match[1]] = rows
    if not found:
        return []
    columns = [(store, job) for store in ("holdfast-raw", "holdfast-zstd") for job in ("append", "replay")]
    names = {"append": "append", "replay": "read and acknowledge"}
    lines = ["", line(["pending, ns an entry", *(f"{STORES[store]}, {names[job]}" for store, job in columns)])]
    lines.append("|---" + "|--:" * len(columns) + "|")
    for (size, pending), jobs in sorted(found.items()):
        rows = [jobs.get(job, {}).get(store) for store, job in columns]
        cells = [number(1e9 / row["median"]) if row else "" for row in rows]
        lines.append(line([f"{pending:,}, values of {size} B", *cells]))
    return lines


# The picture


def draw(panel, title, rows):
    """One kind of work, the best on top."""
    rows = sorted(rows.values(), key=lambda row: row["median"], reverse=is_less_better(next(iter(rows.values()))))
    colors = {"holdfast-raw": OURS, "holdfast-zstd": OURS, LIMIT: "#d9dee3"}
    bars = panel.barh(
        [STORES[row["peer"]] for row in rows],
        [row["median"] for row in rows],
        color=[colors.get(row["peer"], "#9aa5b1") for row in rows],
    )
    panel.bar_label(bars, [short(row["median"]) for row in rows], padding=3, fontsize=8)
    panel.set_title(title, fontsize=9, loc="left", x=-0.4)
    panel.margins(x=0.2)
    panel.tick_params(labelsize=8.5, length=0)
    panel.xaxis.set_visible(False)
    for side in ("top", "right", "bottom"):
        panel.spines[side].set_visible(False)


def picture(machine, works, path):
    import matplotlib

    matplotlib.use("Agg")
    import matplotlib.pyplot as plot

    panels = {title: {store: works[work][store] for store in STORES if store in works[work]}
              for work, title in PANELS.items() if work in works}
    if not panels:
        sys.exit("this run has none of the works that a picture shows: " + ", ".join(PANELS))
    columns = min(3, len(panels))
    lines = -(-len(panels) // columns)
    # 900 pixels wide with three panels in a row.
    figure, cells = plot.subplots(lines, columns, figsize=(3.125 * columns, 2.1 * lines + 0.5), squeeze=False)
    for cell, (title, rows) in zip(cells.flat, panels.items()):
        draw(cell, title, rows)
    for cell in cells.flat[len(panels):]:
        cell.axis("off")
    figure.text(0.01, 0.01, small_print(machine), fontsize=6, color="#555", va="bottom")
    figure.tight_layout(rect=(0, 0.07, 1, 1))
    figure.savefig(path, dpi=200, facecolor="white")


def main():
    if len(sys.argv) != 3:
        print("usage: report.py RUN.jsonl FILE, which ends with .svg, .png or .md", file=sys.stderr)
        return 64
    machine, works = read(sys.argv[1])
    if not sys.argv[2].endswith(".md"):
        picture(machine, works, sys.argv[2])
        return 0
    lines = main_table(works) + growth_table(works) + ["", small_print(machine).replace("\n", "; ") + "."]
    with open(sys.argv[2], "w", encoding="utf-8") as file:
        file.write("\n".join(lines) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
