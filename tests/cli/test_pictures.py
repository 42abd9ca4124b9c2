"""The pictures can be read: their colours differ and are explained, and their bars are named."""

from dataclasses import replace
from xml.etree import ElementTree

import pytest

from ringleader import HashRing, Node
from ringleader.cli.plots import ring_figure, save
from ringleader.cli.rings.comparison import Measured
from ringleader.cli.rings.comparison_plots import PANELS, comparison_figure
from ringleader.cli.rings.movement_plots import movement_figure

pytestmark = pytest.mark.ci

pytest.importorskip("matplotlib")


@pytest.mark.parametrize(
    ("count", "expected"),
    [(3, ["n0", "n1", "n2", "new"]), (30, ["dc0", "dc1", "dc2"])],
    ids=["nodes", "datacenters"],
)
def test_the_legend_of_a_movement(count: int, expected: list[str]) -> None:
    old = HashRing(Node(f"n{at}", dc=f"dc{at % 3}") for at in range(count))
    new = old.copy()
    new.add_node(Node("new", dc="dc0"))
    legend = movement_figure(old.diff(new)).axes[0].get_legend()
    assert legend is not None
    assert [text.get_text() for text in legend.get_texts()] == expected
    assert len({patch.get_facecolor() for patch in legend.get_patches()}) == len(expected)


def test_one_number_of_nodes_gets_bars_and_several_get_lines() -> None:
    ring = Measured("ring", 10, 1.1, True, 0.1, 0.1, 0.1, 0.1, 0.0, 2.0, 30.0, 0.001, 4096)
    rows = [ring, replace(ring, algorithm="jump", nbytes=0)]
    panels = comparison_figure(rows).axes
    assert len(panels) == len(PANELS)
    for axes in panels:
        assert [label.get_text() for label in axes.get_yticklabels()] == ["ring", "jump"]
    assert [text.get_text() for text in panels[-1].texts] == ["4,096", "0"]
    lines = comparison_figure([*rows, *(replace(row, nodes=100) for row in rows)]).axes[0].lines
    assert [line.get_label() for line in lines] == ["ring", "jump"]


@pytest.mark.parametrize(("placement", "has_fullest"), [("hashed", True), ("balanced", False)])
def test_no_node_of_an_even_ring_is_the_fullest(placement: str, has_fullest: bool) -> None:
    circle = ring_figure(HashRing(["a", "b", "c"], placement=placement)).axes[0]
    assert any("fullest" in text.get_text() for text in circle.texts) == has_fullest


@pytest.mark.filterwarnings("ignore:Glyph")
def test_a_control_character_in_a_name_leaves_the_svg_valid(tmp_path) -> None:
    save(ring_figure(HashRing(["a\x01b", "c--\x1b\uffff"])), str(tmp_path / "ring.svg"))
    assert ElementTree.parse(tmp_path / "ring.svg").getroot().tag.endswith("svg")
