"""Writes the simulator's invariants and profiles."""

from generators.markup import table
from ringleader.sim import profiles
from ringleader.sim.invariants import INVARIANTS


def invariants() -> str:
    return "\n".join(f"{each.number}. {each.name}" for each in INVARIANTS)


def profile_table() -> str:
    return table(
        ("profile", "nodes", "longest round trip", "tick", "election", "heartbeat"),
        (
            (
                f"`{profile.name}`",
                ", ".join(profile.nodes),
                f"{_round_trip_us(profile) / 1000:g} ms",
                f"{profile.tick_us / 1000:g} ms",
                f"{profile.election_ticks} ticks",
                f"{profile.heartbeat_ticks} ticks",
            )
            for profile in profiles.PROFILES.values()
        ),
    )


def _round_trip_us(profile: profiles.Profile) -> int:
    dcs = set(profile.nodes)
    between = (us for pair, us in profile.rtt_us.items() if dcs.issuperset(pair))
    return max(between, default=profile.rtt_local_us)
