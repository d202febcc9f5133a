/**
 * The headers of tar archives (POSIX ustar). An entry is a header of one block, and its content, filled up with zeros to whole
 * blocks. Two empty blocks end the archive. A size that is too large for its digits stands there in binary, as with GNU tar.
 */
export const BLOCK_BYTES = 512;

/** The offset and the length of each field. */
const FIELDS = {
  name: [0, 100],
  mode: [100, 8],
  user: [108, 8],
  group: [116, 8],
  size: [124, 12],
  time: [136, 12],
  checksum: [148, 8],
  type: [156, 1],
  magic: [257, 8],
  prefix: [345, 155],
} as const;
type Field = keyof typeof FIELDS;

const USTAR = 'ustar\u000000';
const REGULAR_FILE = '0';
const OCTAL_SIZE_MAX = 8 ** 11 - 1;
const BINARY_MARK = 0x80;
/** The last bytes of the field of the size are enough for a size in binary. */
const BINARY_SIZE = [130, 6] as const;

export interface TarEntry {
  readonly name: string;
  readonly bytes: number;
  /** False for folders, links, and the entries with which programs describe the next one. */
  readonly isFile: boolean;
}

/** The room that so many bytes of content take. */
export function inWholeBlocks(bytes: number): number {
  return Math.ceil(bytes / BLOCK_BYTES) * BLOCK_BYTES;
}

/** For a file that only its owner may read. `name` has at most 100 characters of ASCII. */
export function encodeTarHeader(name: string, bytes: number, wallMs: number): Uint8Array {
  const header = Buffer.alloc(BLOCK_BYTES);
  const put = (field: Field, text: string): void =>
    void header.write(text, FIELDS[field][0], FIELDS[field][1], 'latin1');
  const putNumber = (field: Field, value: number): void =>
    put(field, value.toString(8).padStart(FIELDS[field][1] - 1, '0'));
  put('name', name);
  putNumber('mode', 0o600);
  putNumber('user', 0);
  putNumber('group', 0);
  if (bytes <= OCTAL_SIZE_MAX) putNumber('size', bytes);
  else {
    header[FIELDS.size[0]] = BINARY_MARK;
    header.writeUIntBE(bytes, ...BINARY_SIZE);
  }
  putNumber('time', Math.floor(wallMs / 1000));
  put('type', REGULAR_FILE);
  put('magic', USTAR);
  putNumber('checksum', checksumOf(header));
  return header;
}

/** `end`: the block is empty. Null: it is no header. */
export function decodeTarHeader(block: Uint8Array): TarEntry | 'end' | null {
  if (block.length < BLOCK_BYTES) return null;
  if (block.every((byte) => byte === 0)) return 'end';
  const header = Buffer.from(block);
  const raw = (field: Field): string =>
    header.toString('latin1', FIELDS[field][0], FIELDS[field][0] + FIELDS[field][1]);
  const text = (field: Field): string => raw(field).split('\u0000')[0] ?? '';
  const number = (field: Field): number =>
    /^ *[0-7]+ *$/.test(text(field)) ? parseInt(text(field), 8) : NaN;
  const bytes = header[FIELDS.size[0]] === BINARY_MARK ? header.readUIntBE(...BINARY_SIZE) : number('size');
  if (number('checksum') !== checksumOf(header) || Number.isNaN(bytes)) return null;
  // GNU tar has other fields in the place of the prefix.
  const prefix = raw('magic') === USTAR ? text('prefix') : '';
  const name = prefix === '' ? text('name') : `${prefix}/${text('name')}`;
  return { name, bytes, isFile: text('type') === REGULAR_FILE || text('type') === '' };
}

/** The sum of all bytes, with blanks in the place of the checksum. */
function checksumOf(header: Uint8Array): number {
  const [start, length] = FIELDS.checksum;
  return header.reduce((sum, byte, at) => sum + (at >= start && at < start + length ? 0x20 : byte), 0);
}
