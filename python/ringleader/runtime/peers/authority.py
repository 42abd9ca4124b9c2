"""Derives certificate authorities from a cluster's secret, and issues certificates. It does no I/O.

HKDF-SHA256 turns the secret and a purpose into the seed of an Ed25519 key. Ed25519 signs without
randomness, so all members compute the same certificate of the authority. A seed reveals neither the
secret nor the seed of another purpose, so a client may get the seed of `CLIENTS`.

The certificates never expire: whoever has the seed could issue a new one anyway.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from ringleader.runtime.config.cluster_secret import random_bytes

#: The purposes: the authority that the peer port trusts, and the one for the client port.
MEMBERS: Final = "members"
CLIENTS: Final = "clients"
SEED_BYTES: Final = 32

_SALT: Final = b"ringleader authority 1"
_VALID_FROM: Final = datetime(2000, 1, 1, tzinfo=UTC)
#: This date means "no expiry" (RFC 5280, 4.1.2.5).
_VALID_UNTIL: Final = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)


def derive_seed(secret: str, purpose: str) -> bytes:
    """Return the seed of a secret's authority for one purpose. Raise SettingError if malformed."""
    return HKDF(SHA256(), SEED_BYTES, _SALT, purpose.encode()).derive(random_bytes(secret))


class Authority:
    """A certificate authority whose key follows from a seed, and exists only in memory."""

    def __init__(self, seed: bytes) -> None:
        self._key = Ed25519PrivateKey.from_private_bytes(seed)
        self._id = x509.SubjectKeyIdentifier.from_public_key(self._key.public_key())
        # OpenSSL finds an issuer by its name, so two trusted authorities need different names.
        self._name = _name(f"ringleader {self._id.digest.hex()}")

    def certificate(self) -> bytes:
        """Return the authority's own certificate in PEM, which those who trust it need."""
        return self._sign(self._name, self._key, 1, [], is_authority=True)

    def issue(self, name: str) -> bytes:
        """Return a new private key, followed by its certificate for this DNS name, in PEM."""
        key = Ed25519PrivateKey.generate()
        roles = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        extensions = [
            x509.SubjectAlternativeName([x509.DNSName(name)]),
            x509.ExtendedKeyUsage(roles),
            x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(self._id),
        ]
        serial = x509.random_serial_number()
        certificate = self._sign(_name(name), key, serial, extensions, is_authority=False)
        private = key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
        return private + certificate

    def has_issued(self, pem: bytes, name: str) -> bool:
        """Return whether a result of `issue` names this authority and this DNS name."""
        try:
            certificate = x509.load_pem_x509_certificate(pem)
        except ValueError:
            return False
        return (certificate.issuer, certificate.subject) == (self._name, _name(name))

    def _sign(
        self,
        subject: x509.Name,
        key: Ed25519PrivateKey,
        serial: int,
        extensions: list[x509.ExtensionType],
        *,
        is_authority: bool,
    ) -> bytes:
        """Return a certificate for the public half of `key`, in PEM."""
        public = key.public_key()
        usage = x509.KeyUsage(
            digital_signature=not is_authority, key_cert_sign=is_authority,
            content_commitment=False, key_encipherment=False, data_encipherment=False,
            key_agreement=False, crl_sign=False, encipher_only=False, decipher_only=False,
        )  # fmt: skip
        constraints = x509.BasicConstraints(is_authority, 0 if is_authority else None)
        builder = (
            x509.CertificateBuilder(self._name, subject, public, serial)
            .not_valid_before(_VALID_FROM)
            .not_valid_after(_VALID_UNTIL)
            .add_extension(constraints, critical=True)
            .add_extension(usage, critical=True)
        )
        for extension in (x509.SubjectKeyIdentifier.from_public_key(public), *extensions):
            builder = builder.add_extension(extension, critical=False)
        return builder.sign(self._key, None).public_bytes(serialization.Encoding.PEM)


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])
