"""Draws the CPUs of each role over time, as stacked areas in an SVG."""

from itertools import groupby
from typing import NamedTuple

WIDTH, HEIGHT = 800, 340
LEFT, RIGHT, TOP, BOTTOM = 44, 776, 84, 304
# From the bottom of the stack to its top: label and colour.
LAYERS = {
    "web": ("web service", "#0969da"),
    "kept": ("kept free for web", "#c8e1ff"),
    "spark": ("Spark", "#e8873a"),
    "toil": ("Toil", "#4a9d7c"),
}


class Sample(NamedTuple):
    """The CPUs of each role's running tasks, at a time since the start."""

    seconds: float
    cpus: dict[str, float]


def text(x: float, y: float, content: str, anchor: str = "start") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{content}</text>'


def draw(samples: list[Sample], scaled_at: float, total_cpus: int, guaranteed_cpus: int) -> str:
    end = samples[-1].seconds

    def x(seconds: float) -> int:
        return round(LEFT + (RIGHT - LEFT) * seconds / end)

    def y(cpus: float) -> int:
        return round(BOTTOM - (BOTTOM - TOP) * cpus / total_cpus)

    title = f"CPUs of running tasks, in a cluster of {total_cpus}"
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" role="img">',
        f"<title>{title}</title>",
        "<style>text { font-family: system-ui, sans-serif; font-size: 13px; fill: #24292f; }</style>",
        f'<rect width="{WIDTH}" height="{HEIGHT}" rx="6" fill="#fff"/>',
        f'<text x="{LEFT}" y="26" style="font-size: 17px; font-weight: 600">{title}</text>',
    ]
    for cpus in range(total_cpus + 1):
        parts.append(f'<path d="M{LEFT} {y(cpus)}H{RIGHT}" stroke="#d0d7de"/>')
        parts.append(text(LEFT - 8, y(cpus) + 4, str(cpus), "end"))
    for seconds in range(0, int(end) + 1, 10 * (1 + int(end) // 120)):
        parts.append(text(x(seconds), BOTTOM + 20, f"{seconds} s", "middle"))

    changes = [next(equal) for _, equal in groupby(samples, lambda sample: sample.cpus)]
    areas = dict.fromkeys(LAYERS, "")
    for sample, following in zip(changes, [*changes[1:], samples[-1]], strict=True):
        heights = {**sample.cpus, "kept": max(0, guaranteed_cpus - sample.cpus["web"])}
        base = 0.0
        for layer in LAYERS:
            top = base + heights[layer]
            if top > base:
                areas[layer] += f"M{x(sample.seconds)} {y(base)}V{y(top)}H{x(following.seconds)}V{y(base)}Z"
            base = top
    for index, (layer, (label, colour)) in enumerate(LAYERS.items()):
        left = LEFT + 160 * index
        parts.append(f'<path d="{areas[layer]}M{left} 40h12v12h-12Z" fill="{colour}"/>')
        parts.append(text(left + 18, 51, label))
    parts.append(f'<path d="M{x(scaled_at)} {TOP - 6}V{BOTTOM}" stroke="#24292f" stroke-dasharray="4"/>')
    parts.append(text(x(scaled_at), TOP - 10, "web scales up while Toil jobs wait", "middle"))
    return "\n".join([*parts, "</svg>", ""])
