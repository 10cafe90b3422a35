"""The location of version 2 of the AWS CLI, which the marker `needs("awscli2")` installs."""

import os
import pathlib

PREFIX = pathlib.Path(os.environ.get("E2E_SDKS", "/nonexistent")) / "awscli2"
EXECUTABLE = PREFIX / "bin/aws"


def models_directory() -> pathlib.Path:
    """Returns the directory of the API models that the CLI bundles."""
    return next(PREFIX.glob("lib/python3*/site-packages/awscli/botocore/data"))
