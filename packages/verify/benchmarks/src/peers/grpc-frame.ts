/** Encodes a gRPC request, for load generators that send the same bytes repeatedly. */

const LENGTH_DELIMITED = 2;

/** All fields are bytes, numbered from 1: key and value for etcd's PutRequest, and the key for its RangeRequest. */
export function grpcFrame(...fields: readonly Uint8Array[]): Buffer {
  const message = Buffer.concat(
    fields.flatMap((bytes, index) => [
      varint(((index + 1) << 3) | LENGTH_DELIMITED),
      varint(bytes.length),
      bytes,
    ]),
  );
  // A compression flag of 0, then the length.
  const header = Buffer.alloc(5);
  header.writeUInt32BE(message.length, 1);
  return Buffer.concat([header, message]);
}

function varint(value: number): Buffer {
  const bytes: number[] = [];
  let rest = value;
  for (; rest >= 0x80; rest >>>= 7) bytes.push((rest & 0x7f) | 0x80);
  return Buffer.from([...bytes, rest]);
}
