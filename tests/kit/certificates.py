"""Creates TLS certificates."""

import subprocess
from pathlib import Path

# An address that a node treats as reachable from other machines.
PUBLIC = "10.77.0.1"


def certify(work: Path, name: str) -> None:
    """Makes NAME.pem and NAME.key for loopback and PUBLIC. The first call makes the CA that signs them."""
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    if not (work / "ca.pem").exists():
        subprocess.run([*new, "-subj", "/CN=CA", "-keyout", "ca.key", "-out", "ca.pem"], cwd=work, check=True, capture_output=True)
    extensions = ["-addext", f"subjectAltName=IP:127.0.0.1,IP:{PUBLIC}", "-addext", "basicConstraints=CA:FALSE"]
    signed = ["-CA", "ca.pem", "-CAkey", "ca.key", "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.pem"]
    subprocess.run([*new, *extensions, *signed], cwd=work, check=True, capture_output=True)
