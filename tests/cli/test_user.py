"""`ringleader cluster user --generate` makes a password once."""

from unittest.mock import Mock

from ringleader.cli.cluster import user
from ringleader.runtime.config.password import with_hashes


def test_a_generated_password_is_private_and_is_kept_by_a_repetition(tmp_path):
    path, client = tmp_path / "shop.password", Mock(dry_run=True)
    user.run(client, "shop", ["on"], str(path), generate=True, delete=False)
    assert not path.exists()
    client = Mock(dry_run=False)
    for _ in range(2):
        user.run(client, "shop", ["on"], str(path), generate=True, delete=False)
    first, second = (call.args[0] for call in client.submit.call_args_list)
    password = path.read_text("ascii").strip()
    assert first == second
    assert first.rules == with_hashes(["on", "resetpass", f">{password}"])
    assert (len(password), path.stat().st_mode & 0o077) == (48, 0)
