"""Lets each MinIO release write the four drives in `tests/fixtures/minio-RELEASE.zip`, which `src/minio` tests read.

Install the releases with `install.sh mc minio minio_2023 minio_2024`, and run this file with the Python of the tests.
"""

import pathlib
import tempfile
import zipfile

from minio_server import RELEASES, Minio

FIXTURES = pathlib.Path(__file__).parents[1] / "fixtures"
# MinIO compresses the keys that end in `.txt`. The key `inline/hidden` is below an object.
SIZES = {
    "compressed.txt": 1_200_000,
    "encrypted": 5_000,
    "encrypted.txt": 1_200_000,
    "folder/": 0,
    "inline": 100,
    "inline/hidden": 7,
    "striped": 1_200_001,
}


def pattern(size: int) -> bytes:
    return bytes(position % 251 for position in range(size))


def fill(minio: Minio) -> None:
    minio.mc("""
        mc mb --with-lock store/photos
        mc admin user add store ann ann-secret-key
        mc admin user svcacct add store ann --access-key service --secret-key service-secret-key
    """)
    minio.s3.put_object(Bucket="photos", Key="inline", Body=b"older")
    minio.s3.delete_object(Bucket="photos", Key="inline")
    for key, size in SIZES.items():
        options = {"ServerSideEncryption": "AES256"} if key.startswith("encrypted") else {}
        minio.s3.put_object(Bucket="photos", Key=key, Body=pattern(size), Tagging="a=b%20c", **options)


def write(release: str, directory: pathlib.Path) -> None:
    with Minio(release, [f"{directory}/d{{1...4}}"], directory / "home") as minio:
        fill(minio)
    with zipfile.ZipFile(FIXTURES / f"minio-{release}.zip", "w", zipfile.ZIP_DEFLATED, compresslevel=9) as archive:
        for path in sorted(directory.glob("d*/**/*")):
            if path.is_file() and "tmp" not in path.relative_to(directory).parts:
                archive.write(path, path.relative_to(directory))


if __name__ == "__main__":
    for name in RELEASES:
        with tempfile.TemporaryDirectory() as scratch:
            write(name, pathlib.Path(scratch))
