"""Authorities and certificates for tests, made by the openssl command."""

import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

from support.needs import needs

#: The pattern of what a node says about an early certificate. Newer OpenSSLs add the clause.
NOT_YET_VALID = (
    "certificate is not yet valid( or the system clock is incorrect)?: check this machine's clock"
)
_CONFIG = """
[ca]
default_ca = here
[here]
database = index.txt
new_certs_dir = .
rand_serial = yes
unique_subject = no
default_md = default
policy = any
[any]
commonName = optional
"""
_NEW = ("-newkey", "ed25519", "-nodes")


def openssl(folder: Path, *args: str) -> None:
    """Run the command there; a test that has none is skipped."""
    needs("openssl")
    done = subprocess.run(["openssl", *args], cwd=folder, capture_output=True, encoding="utf-8")
    assert done.returncode == 0, done.stderr


class Authority:
    """One that signs whatever it is asked to.

    Attributes:
        folder: of all that it makes: NAME.pem and NAME.key, its own among them.
        pem: its certificate.
    """

    def __init__(
        self, folder: Path, name: str = "ca", days: int = 3650, has_key_usage: bool = True
    ) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.folder, self.name = folder, name
        self.pem = folder / f"{name}.pem"
        (folder / "ca.cnf").write_text(_CONFIG, encoding="utf-8")
        (folder / "index.txt").touch()
        openssl(
            folder,
            *("req", "-x509", *_NEW, "-subj", f"/CN={name}", "-days", str(days)),
            *("-keyout", f"{name}.key", "-out", self.pem.name),
            *("-addext", "keyUsage=critical,keyCertSign") * has_key_usage,
        )

    def issue(
        self,
        name: str,
        *extensions: str,
        file: str = "",
        from_days: float = -1,
        to_days: float = 90,
    ) -> Path:
        """A certificate with this common name; its key is beside it.

        Args:
            extensions: as openssl writes them: "subjectAltName=DNS:eu-1".
            file: what it is called, if not by its name.
            from_days, to_days: when it is valid, from now.
        """
        file = file or name
        openssl(
            self.folder,
            *("req", *_NEW, "-subj", f"/CN={name}", "-keyout", f"{file}.key", "-out", "csr"),
        )
        (self.folder / "extensions").write_text("\n".join(extensions) + "\n", encoding="utf-8")
        now = datetime.now(UTC)
        begin, end = (
            f"{now + timedelta(days=days):%Y%m%d%H%M%SZ}" for days in (from_days, to_days)
        )
        openssl(
            self.folder,
            *("ca", "-batch", "-notext", "-config", "ca.cnf", "-in", "csr", "-out", f"{file}.pem"),
            *("-cert", self.pem.name, "-keyfile", f"{self.name}.key", "-extfile", "extensions"),
            *("-startdate", begin, "-enddate", end),
        )
        return self.folder / f"{file}.pem"
