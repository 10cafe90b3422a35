// CRC-32, as S3 knows it. Browsers have no digest of their own over plain HTTP.

const TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let sum = byte;
  for (let bit = 0; bit < 8; bit += 1) sum = (sum >>> 1) ^ (0xedb88320 & -(sum & 1));
  return sum;
});

/** The checksum of `data`, which follows bytes whose checksum is `before`. */
export function crc32(data, before = 0) {
  let sum = ~before;
  for (let at = 0; at < data.length; at += 1) sum = (sum >>> 8) ^ TABLE[(sum ^ data[at]) & 0xff];
  return ~sum >>> 0;
}

/** The same of a file or a part of one, which is read piece by piece. */
export async function crc32Of(blob) {
  const reader = blob.stream().getReader();
  let sum = 0;
  for (let piece = await reader.read(); !piece.done; piece = await reader.read()) sum = crc32(piece.value, sum);
  return sum;
}
