/**
 * The format of `quorate export`: one JSON object per line (docs/internals/formats.md).
 *
 *   {"format":"quorate-export","version":1,"clusterId":…,"begunAt":…}
 *   {"database":0,"key":"greeting","value":"hello","expiresAtMs":…}    keyBase64, valueBase64 if not valid UTF-8
 *   {"database":0,"key":"jobs","type":"list","elements":["a",{"base64":"/w=="}],"more":true}
 *   {"database":0,"key":"jobs","type":"list","elements":["c"]}        a collection continues after a line with `more`
 *   {"library":"#!lua name=…"}                                         libraryBase64 if not valid UTF-8
 *   {"end":true,"keys":1,"crc64":…}                                    the checksum covers all previous lines
 *
 * The checksum ignores a byte order mark, blank lines, and the white space around a line, such as a carriage return.
 * A file with only key lines can be imported too. A file that has the header line must also have the trailer line.
 */
import { isUtf8 } from 'node:buffer';

import { count } from '../text.js';
import {
  ELEMENT_STRINGS_MAX,
  elementsOfPiece,
  equalBytes,
  isCollectionType,
  PieceWriter,
  typeOfPiece,
  type CollectionType,
  type Element,
} from '../../foundation/base/index.js';
import { COPIED_VALUE_BYTES_MAX, type KeyState } from '../../client/index.js';
import { Crc64 } from '../../shard/rdb/index.js';
import { closeDetached, openDetached, type Collection } from '../../shard/store/index.js';
import { fieldOf, jsonLineOf } from '../bytes-text.js';

const FORMAT = 'quorate-export';
const VERSION = 1;
const NEWLINE = 0x0a;
/** JSON escaping can turn one byte into six. */
const ESCAPE_BYTES_MAX = 6;
/** Enough for everything in a line except its value. */
const LINE_REST_BYTES_MAX = 1024 * 1024;
const KEY_FIELDS = ['database', 'key', 'keyBase64', 'expiresAtMs'];
const STRING_FIELDS = new Set([...KEY_FIELDS, 'value', 'valueBase64']);
const COLLECTION_FIELDS = new Set([...KEY_FIELDS, 'type', 'elements', 'more']);

const FIX_LINE = 'correct that line';
const SAVE_AS_UTF8 =
  'save the file as UTF-8, or write it with `quorate export FILE` instead of a redirection';
const AFTER_EDIT = 'copy the file again; if you have edited it on purpose, remove its first and last lines';
const NOT_CONTINUED = "does not continue the previous line's collection";

/** How the elements of each type look, for a file that has others. */
const ELEMENT_FORMS: Record<CollectionType, string> = {
  list: 'each must be one string',
  set: 'each must be one string',
  hash: 'each must be ["FIELD","VALUE"]',
  zset: 'each must be ["MEMBER","SCORE"]',
  stream: 'its elements must have the form and the order that quorate export writes',
};

export class MalformedExport extends Error {
  constructor(
    message: string,
    /** What the user should do, if there is something specific. */
    readonly next?: string,
  ) {
    super(message);
  }
}

export class ExportWriter {
  private readonly crc = new Crc64();
  private keys = 0;

  head(clusterId: string, nowMs: number): Buffer {
    return this.add(
      jsonLineOf({ format: FORMAT, version: VERSION, clusterId, begunAt: new Date(nowMs).toISOString() }),
    );
  }

  /** Missing keys are skipped. */
  lines(states: readonly KeyState[]): Buffer {
    let text = '';
    for (const { database, key, value, piece, expiresAtMs } of states) {
      if (value === null) continue;
      if (piece?.isLast !== false) this.keys++;
      text += jsonLineOf({
        database,
        ...fieldOf('key', key),
        ...(piece === undefined ? fieldOf('value', value) : fieldsOfPiece(value)),
        ...(expiresAtMs !== 0 && { expiresAtMs }),
        ...(piece?.isLast === false && { more: true }),
      });
    }
    return this.add(text);
  }

  library(code: Uint8Array): Buffer {
    return this.add(jsonLineOf(fieldOf('library', code)));
  }

  end(): Buffer {
    return Buffer.from(jsonLineOf({ end: true, keys: this.keys, crc64: this.crc.toString() }));
  }

  private add(text: string): Buffer {
    const bytes = Buffer.from(text);
    this.crc.add(bytes);
    return bytes;
  }
}

/**
 * An element that is one string, such as a set member, is written as that string. An element that consists of several,
 * such as a hash field and its value, is written as an array.
 */
function fieldsOfPiece(piece: Uint8Array): object {
  const jsonOf = (bytes: Uint8Array): unknown => {
    const { text, textBase64 } = fieldOf('text', bytes);
    return text ?? { base64: textBase64 };
  };
  const elements = Array.from(elementsOfPiece(piece), (element) =>
    element.length === 1 ? jsonOf(element[0] as Uint8Array) : element.map(jsonOf),
  );
  return { type: typeOfPiece(piece), elements };
}

type KeyFields = Pick<KeyState, 'database' | 'key' | 'expiresAtMs'>;

/** Parses an export that arrives in chunks of any size. Throws `MalformedExport`. */
export class ExportReader {
  /** The source code of the function libraries so far. */
  readonly libraries: Uint8Array[] = [];
  private readonly crc = new Crc64();
  private partial: Uint8Array[] = [];
  private partialBytes = 0;
  private lineNumber = 0;
  private keys = 0;
  private isEmpty = true;
  private hasHead = false;
  private hasEnd = false;
  /** The collection whose last line had `more`. */
  private open: {
    readonly key: KeyFields;
    readonly type: CollectionType;
    readonly pieces: PieceWriter;
    /** Has the elements so far, and tells whether a shard would accept the next. */
    readonly collection: Collection;
  } | null = null;

  push(bytes: Uint8Array): KeyState[] {
    const states: KeyState[] = [];
    let start = 0;
    for (let end = bytes.indexOf(NEWLINE); end >= 0; end = bytes.indexOf(NEWLINE, start)) {
      this.readLine(Buffer.concat([...this.partial, bytes.subarray(start, end + 1)]), states);
      [this.partial, this.partialBytes, start] = [[], 0, end + 1];
    }
    this.partial.push(bytes.subarray(start));
    this.partialBytes += bytes.length - start;
    if (this.partialBytes > ESCAPE_BYTES_MAX * COPIED_VALUE_BYTES_MAX + LINE_REST_BYTES_MAX)
      throw new MalformedExport(`line ${this.lineNumber + 1} is too long`);
    return states;
  }

  /** Call this at the end of the input. If the last line had no newline, this parses it and returns its key. */
  finish(): KeyState[] {
    const states: KeyState[] = [];
    this.readLine(Buffer.concat(this.partial), states);
    if (this.isEmpty) throw new MalformedExport('it is empty');
    if ((this.hasHead && !this.hasEnd) || this.open !== null)
      throw new MalformedExport(`it is truncated after ${count(this.keys, 'key')}`);
    return states;
  }

  /** Frees the collection that is being read. */
  close(): void {
    if (this.open !== null) closeDetached(this.open.collection);
    this.open = null;
  }

  private readLine(line: Buffer, states: KeyState[]): void {
    this.lineNumber++;
    const text = line.toString().trim();
    if (text === '') return;
    const fields = isUtf8(line) ? parseObject(text) : null;
    if (fields === null) this.rejectUnparsed(line, text);
    if (this.hasEnd) this.reject("comes after the export's last line");
    if ('elements' in fields) this.readElements(fields, states);
    else if (this.open !== null) this.reject(NOT_CONTINUED);
    else if ('format' in fields) this.readHead(fields);
    else if ('library' in fields || 'libraryBase64' in fields)
      this.libraries.push(this.fieldBytesOf(fields, 'library'));
    else if ('end' in fields) this.readEnd(fields);
    else {
      states.push({ ...this.keyOf(fields, STRING_FIELDS), value: this.fieldBytesOf(fields, 'value') });
      this.keys++;
    }
    this.isEmpty = false;
    this.crc.add(Buffer.from(`${text}\n`));
  }

  private rejectUnparsed(line: Buffer, text: string): never {
    if (line.includes('{\0"') || line.includes('\0{\0'))
      throw new MalformedExport('it is UTF-16 text', SAVE_AS_UTF8);
    if (text.startsWith('{') && text.endsWith('}') && !isUtf8(line))
      this.reject('is not valid UTF-8', SAVE_AS_UTF8);
    if (/\}\s*\r\s*\{/.test(text))
      throw new MalformedExport('its lines end with a carriage return only', 'convert them to LF or CRLF');
    if (this.isEmpty && /^(?:\{$|\[)/.test(text))
      throw new MalformedExport(
        "it is JSON, but doesn't have one object on each line",
        "convert it with `jq -c .`, or `jq -c '.[]'` for an array",
      );
    this.reject('is not a JSON object, or is truncated');
  }

  private readHead({ format, version }: Record<string, unknown>): void {
    if (format !== FORMAT || !this.isEmpty) this.reject('is not the first line of an export');
    if (version !== VERSION)
      this.reject(`has version ${JSON.stringify(version)}, but this build supports version ${VERSION}`);
    this.hasHead = true;
  }

  private readEnd({ end, keys, crc64 }: Record<string, unknown>): void {
    if (end !== true || keys !== this.keys)
      this.reject(
        `reports a key count of ${JSON.stringify(keys)}, but the export has ${count(this.keys, 'key')}`,
        AFTER_EDIT,
      );
    if (crc64 !== this.crc.toString())
      this.reject("has a checksum that doesn't match the previous lines", AFTER_EDIT);
    this.hasEnd = true;
  }

  private readElements(fields: Record<string, unknown>, states: KeyState[]): void {
    const { type, elements, more = false } = fields;
    const given = this.keyOf(fields, COLLECTION_FIELDS);
    if (!isCollectionType(type)) this.reject('must have a "type" of list, hash, set, zset or stream');
    if (!Array.isArray(elements) || elements.length === 0)
      this.reject('must have a non-empty array in "elements"');
    if (typeof more !== 'boolean') this.reject('must have true or false in "more"');
    const open = (this.open ??= {
      key: given,
      type,
      pieces: new PieceWriter(type),
      collection: openDetached(type),
    });
    const { key, pieces } = open;
    if (type !== open.type || key.database !== given.database || !equalBytes(key.key, given.key))
      this.reject(NOT_CONTINUED);
    for (const json of elements as unknown[]) {
      const element: Element = (Array.isArray(json) ? json : [json]).map((string) => this.stringOf(string));
      if (element.length > ELEMENT_STRINGS_MAX) this.reject('has an element with too many strings');
      if (!open.collection.addElement(element))
        this.reject(`has an invalid or repeated element in a ${type}: ${ELEMENT_FORMS[type]}`, FIX_LINE);
      if (!pieces.fits(element)) states.push({ ...key, ...pieces.take(false) });
      pieces.add(element);
    }
    if (more) return;
    states.push({ ...key, ...pieces.take(true) });
    this.close();
    this.keys++;
  }

  private keyOf(fields: Record<string, unknown>, known: ReadonlySet<string>): KeyFields {
    const unknown = Object.keys(fields).find((name) => !known.has(name));
    if (unknown !== undefined) this.reject(`has the unknown field ${JSON.stringify(unknown)}`);
    return {
      database: this.numberOf(fields, 'database'),
      key: this.fieldBytesOf(fields, 'key'),
      expiresAtMs: this.numberOf(fields, 'expiresAtMs'),
    };
  }

  private numberOf(fields: Record<string, unknown>, name: string): number {
    const number = fields[name] ?? 0;
    if (typeof number === 'number' && Number.isSafeInteger(number) && number >= 0) return number;
    return this.reject(`must have a whole number in "${name}"`);
  }

  private fieldBytesOf(fields: Record<string, unknown>, name: string): Buffer {
    return (
      this.bytesOf(fields[name], fields[`${name}Base64`], name) ??
      this.reject(`must have either a string in "${name}" or Base64 in "${name}Base64"`)
    );
  }

  private stringOf(json: unknown): Buffer {
    const base64 = (json as { base64?: unknown } | null)?.base64;
    return (
      this.bytesOf(base64 === undefined ? json : undefined, base64, 'elements') ??
      this.reject('must have only strings or base64 objects in "elements"')
    );
  }

  /** Returns null unless exactly one of `text` and `base64` is given and valid. */
  private bytesOf(text: unknown, base64: unknown, name: string): Buffer | null {
    if (typeof text === 'string' && /\p{Cs}/u.test(text)) this.reject(`has an unpaired surrogate in ${name}`);
    if (typeof text === 'string' && base64 === undefined) return Buffer.from(text);
    const bytes = typeof base64 === 'string' && text === undefined ? Buffer.from(base64, 'base64') : null;
    return bytes?.toString('base64') === base64 ? bytes : null;
  }

  private reject(problem: string, next?: string): never {
    throw new MalformedExport(`line ${this.lineNumber} ${problem}`, next);
  }
}

function parseObject(text: string): Record<string, unknown> | null {
  try {
    return text.startsWith('{') ? (JSON.parse(text) as Record<string, unknown>) : null;
  } catch {
    return null;
  }
}
