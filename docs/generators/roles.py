"""Writes the list and the diagram of the transitions between the roles of a consensus core."""

from html import escape
from types import ModuleType

from ringleader.consensus.raft import core as raft


def roles(core: ModuleType = raft) -> str:
    return "\n".join(
        f"{number}. **{core.ROLES[source]} → {core.ROLES[target]}**: {cause}"
        for number, ((source, target), cause) in enumerate(core.TRANSITIONS.items(), 1)
    )


def roles_svg(core: ModuleType = raft) -> str:
    """Figure 4 of the paper, with the numbers of the list."""
    step, box_width, box_height, middle = 210, 130, 44, 110
    centre = [90 + step * role for role in range(len(core.ROLES))]
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {step * 4 - 30} 240" '
        'font-family="sans-serif" font-size="14">',
        '<defs><marker id="tip" viewBox="0 0 8 8" refX="7" refY="4" markerWidth="8" '
        'markerHeight="8" orient="auto"><path d="M0,0 L8,4 L0,8 z" fill="#666"/></marker></defs>',
        f'<rect width="{step * 4 - 30}" height="240" fill="#fff"/>',
    ]
    for number, (source, target) in enumerate(core.TRANSITIONS, 1):
        a, b = centre[source], centre[target]
        if source == target:
            top = middle - box_height / 2
            path = f"M{a - 18},{top} C{a - 30},{top - 46} {a + 30},{top - 46} {a + 18},{top}"
            at = a, top - 42
        else:
            sign = -1 if target > source else 1  # forwards above, back below
            edge = middle + sign * box_height / 2
            reach = abs(target - source)
            bend = edge + sign * (18 + 34 * (reach if reach > 1 else 0.6))
            shift = 34 if target > source else -34
            path = f"M{a + shift},{edge} C{a + shift},{bend} {b - shift},{bend} {b - shift},{edge}"
            at = (a + b) / 2, edge + 0.75 * (bend - edge)
        parts.append(
            f'<path d="{path}" fill="none" stroke="#666" stroke-width="1.5" '
            'marker-end="url(#tip)"/>'
        )
        parts.append(
            f'<circle cx="{at[0]}" cy="{at[1]}" r="10" fill="#fff"/>'
            f'<text x="{at[0]}" y="{at[1] + 5}" text-anchor="middle">{number}</text>'
        )
    for name, x in zip(core.ROLES, centre, strict=True):
        parts.append(
            f'<rect x="{x - box_width / 2}" y="{middle - box_height / 2}" width="{box_width}" '
            f'height="{box_height}" rx="8" fill="#eef2f7" stroke="#345"/>'
            f'<text x="{x}" y="{middle + 5}" text-anchor="middle">{escape(name)}</text>'
        )
    return "\n".join([*parts, "</svg>", ""])
