"""A node names a private key that it cannot use, and the remedy."""

import pathlib
import subprocess

import pytest

from cluster import free_port
from test_start import Bare


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("ec -pkeyopt ec_paramgen_curve:P-521 -nodes", "ECDSA P-521 is unsupported; reissue"),
        ("ec -pkeyopt ec_paramgen_curve:secp256k1 -nodes", "ECDSA secp256k1 is unsupported; reissue"),
        ("ec -pkeyopt ec_paramgen_curve:P-224 -nodes", "unsupported algorithm or size, or is corrupt; reissue"),
        ("ec -pkeyopt ec_paramgen_curve:P-256 -passout pass:secret", "passphrase is unsupported; decrypt"),
        ("ed448 -nodes", "Ed448 is unsupported; reissue"),
        ("rsa:1024 -nodes", "RSA with this size or exponent is unsupported; reissue"),
        ("rsa-pss -nodes", "RSA-PSS is unsupported; reissue"),
    ],
)
def test_an_unsupported_key_is_named(tmp_path: pathlib.Path, options: str, message: str) -> None:
    command = f"openssl req -x509 -subj /CN=localhost -keyout key.pem -out cert.pem -newkey {options}"
    subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
    node = Bare(
        tmp_path / "data",
        QUORATE_S3__TLS_LISTEN=f"127.0.0.1:{free_port()}",
        QUORATE_S3__TLS_CERT=str(tmp_path / "cert.pem"),
        QUORATE_S3__TLS_KEY=str(tmp_path / "key.pem"),
    )

    result = node.run("server")

    assert result.returncode != 0 and message in result.stderr and "key.pem" in result.stderr, result.stderr
