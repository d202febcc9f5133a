/** Divides a stream of bytes into the records of a protocol whose headers have a length. */
export interface Layout {
  readonly headerBytes: number;
  /** Where the header has the length of the payload. */
  readonly lengthAt: number;
  readonly lengthBytes: number;
}

/** The function that is returned takes the next bytes, and returns the records that are complete now, with their headers. */
export function splitter({ headerBytes, lengthAt, lengthBytes }: Layout): (bytes: Buffer) => Buffer[] {
  let rest = Buffer.alloc(0);
  return (bytes) => {
    const records: Buffer[] = [];
    rest = Buffer.concat([rest, bytes]);
    while (rest.length >= headerBytes) {
      const end = headerBytes + rest.readUIntBE(lengthAt, lengthBytes);
      if (end > rest.length) break;
      records.push(rest.subarray(0, end));
      rest = rest.subarray(end);
    }
    return records;
  };
}
