/** Splits a byte stream into the records of a length-prefixed protocol. */
export interface Layout {
  readonly headerBytes: number;
  /** The offset of the payload length in the header. */
  readonly lengthAt: number;
  readonly lengthBytes: number;
}

/** Returns a function that takes the next bytes and returns the newly completed records, including their headers. */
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
