/**
 * Header compression (HPACK, RFC 7541). The decoder keeps the client's table, of at most 4 KiB, and gives up on a block as
 * soon as its fields exceed `HEADER_LIST_BYTES_MAX`, however few bytes they took. The encoder has no state: it writes
 * literals that no table remembers, so a block can be encoded once and sent on every connection.
 */
import { ByteWriter } from '../../base/index.js';
import { ConnectionError, ErrorCode } from './frames.js';
import { decodeHuffman } from './huffman.js';

/** All fields of a request, each counted with its name, its value and `FIELD_BYTES`. */
export const HEADER_LIST_BYTES_MAX = 32 * 1024;
const FIELD_BYTES = 32;
const TABLE_BYTES_MAX = 4096;

type Field = readonly [name: string, value: string];

const named = (names: string): Field[] => names.split(/\s+/).map((name) => [name, '']);
const valued = (name: string, values: string): Field[] => values.split(' ').map((value) => [name, value]);

/** Appendix A; index 1 is the first field. */
const STATIC_TABLE: readonly Field[] = [
  ...named(':authority'),
  ...valued(':method', 'GET POST'),
  ...valued(':path', '/ /index.html'),
  ...valued(':scheme', 'http https'),
  ...valued(':status', '200 204 206 304 400 404 500'),
  ...named('accept-charset'),
  ['accept-encoding', 'gzip, deflate'],
  ...named(`accept-language accept-ranges accept access-control-allow-origin age allow authorization cache-control
    content-disposition content-encoding content-language content-length content-location content-range content-type
    cookie date etag expect expires from host if-match if-modified-since if-none-match if-range if-unmodified-since
    last-modified link location max-forwards proxy-authenticate proxy-authorization range referer refresh retry-after
    server set-cookie strict-transport-security transfer-encoding user-agent vary via www-authenticate`),
];

/** Decodes the header blocks of one connection, which must all be given to it in their order. */
export class HeaderDecoder {
  /** The newest field is the first. */
  private readonly table: Field[] = [];
  private tableBytes = 0;
  private tableBytesMax = TABLE_BYTES_MAX;
  private at = 0;
  private end = 0;

  /** Returns the fields of the block `bytes[start, end)`. Of two with one name the first counts. Throws `ConnectionError`. */
  decode(bytes: Uint8Array, start: number, end: number): Map<string, string> {
    const fields = new Map<string, string>();
    let listBytes = 0;
    this.at = start;
    this.end = end;
    while (this.at < end) {
      const first = bytes[this.at] as number;
      if ((first & 0xe0) === 0x20) {
        const bytesMax = this.readInteger(bytes, 0x1f);
        if (listBytes > 0 || bytesMax > TABLE_BYTES_MAX) throw malformed('a wrong size for the table');
        this.tableBytesMax = bytesMax;
        this.evict();
        continue;
      }
      const field =
        first >= 0x80 ? this.fieldAt(this.readInteger(bytes, 0x7f)) : this.readLiteral(bytes, first >= 0x40);
      listBytes += bytesOf(field);
      if (listBytes > HEADER_LIST_BYTES_MAX) throw headersTooLarge();
      if (!fields.has(field[0])) fields.set(field[0], field[1]);
    }
    return fields;
  }

  private readLiteral(bytes: Uint8Array, isRemembered: boolean): Field {
    const index = this.readInteger(bytes, isRemembered ? 0x3f : 0x0f);
    const field: Field = [
      index === 0 ? this.readString(bytes) : this.fieldAt(index)[0],
      this.readString(bytes),
    ];
    if (isRemembered) {
      this.table.unshift(field);
      this.tableBytes += bytesOf(field);
      this.evict();
    }
    return field;
  }

  private fieldAt(index: number): Field {
    const field =
      index > STATIC_TABLE.length ? this.table[index - STATIC_TABLE.length - 1] : STATIC_TABLE[index - 1];
    if (field === undefined) throw malformed(`the index ${index}, which no table has`);
    return field;
  }

  private evict(): void {
    while (this.tableBytes > this.tableBytesMax) this.tableBytes -= bytesOf(this.table.pop() as Field);
  }

  private readString(bytes: Uint8Array): string {
    const isHuffman = (bytes[this.at] ?? 0) >= 0x80;
    const length = this.readInteger(bytes, 0x7f);
    const start = this.at;
    this.at += length;
    if (this.at > this.end) throw malformed('a string that is cut short');
    if (isHuffman) return decodeHuffman(bytes, start, this.at);
    return Buffer.from(bytes.buffer, bytes.byteOffset + start, length).toString('latin1');
  }

  /** `mask` has the bits of the first byte that belong to the integer. */
  private readInteger(bytes: Uint8Array, mask: number): number {
    let value = this.readByte(bytes) & mask;
    if (value < mask) return value;
    for (let shift = 0; shift <= 21; shift += 7) {
      const byte = this.readByte(bytes);
      value += (byte & 0x7f) << shift;
      if (byte < 0x80) return value;
    }
    throw malformed('an integer that is too large');
  }

  private readByte(bytes: Uint8Array): number {
    if (this.at >= this.end) throw malformed('a field that is cut short');
    return bytes[this.at++] as number;
  }
}

function bytesOf(field: Field): number {
  return field[0].length + field[1].length + FIELD_BYTES;
}

function malformed(what: string): ConnectionError {
  return new ConnectionError(ErrorCode.compression, `a header block has ${what}`);
}

export function headersTooLarge(): ConnectionError {
  return new ConnectionError(
    ErrorCode.enhanceYourCalm,
    `a request has over ${HEADER_LIST_BYTES_MAX} bytes of headers`,
  );
}

/** Returns a header block. Names and values must be ASCII. */
export function encodeHeaders(fields: Readonly<Record<string, string>>): Uint8Array {
  const block = new ByteWriter();
  for (const [name, value] of Object.entries(fields)) {
    block.u8(0);
    writeString(block, name);
    writeString(block, value);
  }
  return block.view();
}

function writeString(block: ByteWriter, text: string): void {
  block.u8(Math.min(text.length, 0x7f));
  if (text.length >= 0x7f) {
    let rest = text.length - 0x7f;
    for (; rest >= 0x80; rest >>= 7) block.u8((rest & 0x7f) | 0x80);
    block.u8(rest);
  }
  block.utf8(text);
}
