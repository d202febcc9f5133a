/**
 * Protobuf messages as tables. A table names each field of a message, with its number and type; the TypeScript
 * type of the message, its writer and its reader follow from it.
 *
 * The rules are those of proto3: a field at its zero value is not written, and an unset one reads as zero; of a
 * field that comes twice the last one counts, messages merge and lists go on; unknown fields are skipped.
 * Tables list the fields in the order of their numbers, which is the order in which they are written.
 */
import { assert } from '../assert.js';
import type { JsonSchema, SchemaUse } from './json-schema.js';
import { MalformedMessage } from './malformed-message.js';
import { WireReader } from './wire-reader.js';
import { WireType, WireWriter } from './wire-writer.js';

/** A longer list is refused: each item costs an object, which may be larger than its bytes. */
export const LIST_ITEMS_MAX = 65_536;

export interface FieldType<T> {
  /** A message without the field is refused. */
  readonly isRequired?: boolean;
  /** What an unset field reads as. */
  zero(): T | undefined;
  /** Writes the field with its tag; nothing for zero. */
  write(w: WireWriter, field: number, value: T): void;
  /** Reads one occurrence of the field, behind its tag. `before` is what the message said so far. */
  read(r: WireReader, wireType: number, before: T | undefined): T;
  /** The form of the value in the HTTP API. Without one, requests there can't have the field. */
  schema?(use: SchemaUse): JsonSchema;
}

type Row<T> = readonly [field: number, type: FieldType<T>];

/**
 * A row for each field, or a table in its place: then the message has the fields of that table itself, and the
 * program keeps them in an object of their own.
 */
interface FieldTable {
  readonly [name: string]: Row<unknown> | Readonly<Record<string, Row<unknown>>>;
}

/** The type of the object for the fields of a table. */
export type FieldsOf<Table> = {
  readonly [Name in keyof Table as IsOptional<Table[Name]> extends true ? never : Name]: FieldValue<
    Table[Name]
  >;
} & {
  readonly [Name in keyof Table as IsOptional<Table[Name]> extends true ? Name : never]?: FieldValue<
    Table[Name]
  >;
};
type FieldValue<Entry> = Entry extends Row<infer T> ? T : FieldsOf<Entry>;
type IsOptional<Entry> = undefined extends FieldValue<Entry> ? true : false;

/** The objects that a `MessageType` reads and writes. */
export type MessageOf<M> = M extends MessageType<infer T> ? T : never;

export function message<Table extends FieldTable>(table: Table): MessageType<FieldsOf<Table>> {
  return new MessageType(table);
}

interface NamedField {
  readonly name: string;
  /** Property that holds the object with the field; empty: the message's object itself. */
  readonly holder: string;
  readonly field: number;
  readonly type: FieldType<unknown>;
}

type Slots = Record<string, unknown>;

/** Made by `message`. */
export class MessageType<T extends object> {
  private readonly fields: readonly NamedField[];
  private readonly required: readonly NamedField[];
  private readonly holders: readonly string[];
  private readonly byNumber: (NamedField | undefined)[] = [];

  constructor(table: FieldTable) {
    this.fields = Object.entries(table).flatMap(([name, row]) =>
      isRow(row)
        ? [{ name, holder: '', field: row[0], type: row[1] }]
        : Object.entries(row).map(([inner, [field, type]]) => ({ name: inner, holder: name, field, type })),
    );
    this.required = this.fields.filter(({ type }) => type.isRequired);
    this.holders = [...new Set(this.fields.map(({ holder }) => holder))].filter((holder) => holder !== '');
    for (const field of this.fields) {
      assert(field.field >= this.byNumber.length, `field ${field.name} is out of order`);
      this.byNumber[field.field] = field;
    }
  }

  /** An object with every field at zero. */
  create(): T {
    const target: Slots = {};
    for (const holder of this.holders) target[holder] = {};
    this.clear(target as T);
    return target as T;
  }

  /** Puts every field of an object that `create` made to zero. */
  clear(target: T): void {
    for (const { name, holder, type } of this.fields) slotsOf(target, holder)[name] = type.zero();
  }

  /** Reads up to the reader's end, on top of what `target` holds. */
  readInto(target: T, r: WireReader): void {
    while (!r.atEnd) {
      const tag = r.tag();
      const field = this.byNumber[tag >>> 3];
      if (field === undefined) r.skip(tag);
      else {
        const slots = slotsOf(target, field.holder);
        slots[field.name] = field.type.read(r, tag & 7, slots[field.name]);
      }
    }
    for (const { name, holder } of this.required)
      if (slotsOf(target, holder)[name] === undefined) throw new MalformedMessage(`${name} is missing`);
  }

  /** Writes the fields, without a length before them. Missing ones are zero. */
  writeFields(w: WireWriter, value: Readonly<Partial<T>>): void {
    for (const { name, holder, field, type } of this.fields) {
      const slot = slotsOf(value, holder)[name];
      if (slot !== undefined) type.write(w, field, slot);
    }
  }

  /** Missing fields are zero. */
  encode(value: Readonly<Partial<T>>): Uint8Array {
    const w = new WireWriter(256);
    this.writeFields(w, value);
    return w.handOver();
  }

  /** Bytes fields are views of `bytes`. Throws `MalformedMessage`. */
  decode(bytes: Uint8Array): T {
    const target = this.create();
    this.readInto(target, new WireReader().reset(bytes));
    return target;
  }

  /** The form of the message's objects in the HTTP API. */
  schema(use: SchemaUse): JsonSchema {
    const objectOf = (holder: string, inner: [string, JsonSchema][]): JsonSchema => {
      const own = this.fields.filter((field) => field.holder === holder);
      const properties = own.map(({ name, type }) => [name, type.schema?.(use) ?? {}] as const);
      const required = [
        ...own
          .filter(({ type }) => type.isRequired || (use === 'response' && type.zero() !== undefined))
          .map(({ name }) => name),
        ...(use === 'response' ? inner.map(([name]) => name) : []),
      ];
      return { type: 'object', properties: Object.fromEntries([...properties, ...inner]), required };
    };
    return objectOf(
      '',
      this.holders.map((holder) => [holder, objectOf(holder, [])]),
    );
  }
}

function isRow(row: FieldTable[string]): row is Row<unknown> {
  return Array.isArray(row);
}

function slotsOf(value: object, holder: string): Slots {
  return (holder === '' ? value : ((value as Slots)[holder] ?? {})) as Slots;
}

/** A field's wire type is part of its meaning: another one is refused, not skipped. */
function expectWireType(expected: number, found: number, r: WireReader): void {
  if (found !== expected)
    throw new MalformedMessage(`wire type ${found} before ${r.position}, not ${expected}`);
}

function scalar<T>(
  zero: T,
  wireType: number,
  isZero: (value: T) => boolean,
  put: (w: WireWriter, value: T) => void,
  get: (r: WireReader) => T,
): FieldType<T> {
  return {
    zero: () => zero,
    write(w, field, value) {
      if (isZero(value)) return;
      w.tag(field, wireType);
      put(w, value);
    },
    read(r, found) {
      expectWireType(wireType, found, r);
      return get(r);
    },
    schema: () => schemaOfScalar(zero, wireType),
  };
}

function schemaOfScalar(zero: unknown, wireType: number): JsonSchema {
  if (typeof zero === 'boolean') return { type: 'boolean' };
  if (typeof zero === 'string') return { type: 'string' };
  if (typeof zero !== 'number') return { type: 'string', format: 'byte' };
  return wireType === WireType.varint ? integerSchema(0, 0xffffffff) : { type: 'number' };
}

function integerSchema(minimum: number, maximum: number): JsonSchema {
  return { type: 'integer', format: 'int64', minimum, maximum };
}

function inRange<T>(minimum: number, type: FieldType<T>): FieldType<T> {
  return { ...type, schema: () => integerSchema(minimum, Number.MAX_SAFE_INTEGER) };
}

/** Numbers out of range fail an assertion. Also for enums whose unknown values pass through. */
export const UINT32 = scalar<number>(
  0,
  WireType.varint,
  (value) => value === 0,
  (w, value) => w.uint32(value),
  (r) => r.uint32(),
);

/** At most 2^53 - 1. */
export const UINT64 = inRange(
  0,
  scalar<number>(
    0,
    WireType.varint,
    (value) => value === 0,
    (w, value) => w.uint64(value),
    (r) => r.uint64(),
  ),
);

/** As `UINT32`, but rounds what is written, and cuts it to the range. */
export const ROUNDED32 = rounded(UINT32, 0xffffffff);
/** As `UINT64`, but rounds what is written, and cuts it to the range. */
export const ROUNDED64 = rounded(UINT64, Number.MAX_SAFE_INTEGER);

function rounded(type: FieldType<number>, max: number): FieldType<number> {
  return {
    ...type,
    // In this order NaN becomes 0.
    write: (w, field, value) => type.write(w, field, Math.min(max, Math.round(value > 0 ? value : 0))),
  };
}

/** A number where that is exact, else a bigint. */
export const SINT64 = inRange(
  Number.MIN_SAFE_INTEGER,
  scalar<number | bigint>(
    0,
    WireType.varint,
    (value) => value === 0 || value === 0n,
    (w, value) => w.sint64(value),
    (r) => r.sint64(),
  ),
);

export const BOOL = scalar<boolean>(
  false,
  WireType.varint,
  (value) => !value,
  (w) => w.u8(1),
  (r) => r.bool(),
);

export const STRING = scalar<string>(
  '',
  WireType.bytes,
  (value) => value === '',
  (w, value) => w.text(value),
  (r) => r.text(),
);

export const BYTES = scalar<Uint8Array>(
  new Uint8Array(0),
  WireType.bytes,
  (value) => value.length === 0,
  (w, value) => w.delimited(value),
  (r) => r.view(),
);

function writeNested<T extends object>(
  w: WireWriter,
  field: number,
  of: MessageType<T>,
  value: Readonly<Partial<T>>,
): number {
  w.tag(field, WireType.bytes);
  const bodyAt = w.openNested();
  of.writeFields(w, value);
  const body = w.length - bodyAt;
  w.closeNested(bodyAt);
  return body;
}

function readNested<T extends object>(r: WireReader, found: number, of: MessageType<T>, into: T): T {
  expectWireType(WireType.bytes, found, r);
  const outerEnd = r.enter();
  of.readInto(into, r);
  r.leave(outerEnd);
  return into;
}

/**
 * A message for which unset and all zero are the same: it reads as an object always, and is not written if
 * empty.
 */
export function part<T extends object>(of: MessageType<T>): FieldType<T> {
  return {
    zero: () => of.create(),
    schema: (use) => of.schema(use),
    write(w, field, value) {
      const before = w.length;
      if (writeNested(w, field, of, value) === 0) w.length = before;
    },
    read: (r, found, before = of.create()) => readNested(r, found, of, before),
  };
}

/** A message that has to be there, if only as an empty one. */
export function required<T extends object>(of: MessageType<T>): FieldType<T> {
  return {
    isRequired: true,
    schema: (use) => of.schema(use),
    zero: () => undefined,
    write: (w, field, value) => void writeNested(w, field, of, value),
    read: (r, found, before = of.create()) => readNested(r, found, of, before),
  };
}

/** A field that may be left out of the program's object, too. */
export function optional<T>(type: FieldType<T>): FieldType<T | undefined> {
  return {
    zero: () => undefined,
    write: (w, field, value) => void (value !== undefined && type.write(w, field, value)),
    read: (r, wireType, before) => type.read(r, wireType, before),
    schema: (use) => type.schema?.(use) ?? {},
  };
}

/** A message that reads as null where it is unset. */
export function orNull<T extends object>(of: MessageType<T>): FieldType<T | null> {
  return {
    zero: () => null,
    schema: (use) => ({ ...of.schema(use), nullable: true }),
    write: (w, field, value) => void (value !== null && writeNested(w, field, of, value)),
    read: (r, found, before) => readNested(r, found, of, before ?? of.create()),
  };
}

/**
 * An enum as words. A number without a word is refused, and so is an unset field, unless `unset` is the word
 * for it.
 */
export function enumOf<Word extends string>(
  numbers: Readonly<Record<Word, number>>,
  unset?: NoInfer<Word>,
): FieldType<Word> {
  const words = new Map(Object.entries(numbers).map(([word, number]) => [number, word as Word]));
  return {
    isRequired: unset === undefined,
    zero: () => unset,
    schema: () => ({ type: 'string', enum: Object.keys(numbers) }),
    write(w, field, value) {
      w.tag(field, WireType.varint);
      w.uint32(numbers[value]);
    },
    read(r, found) {
      expectWireType(WireType.varint, found, r);
      const number = r.uint32();
      const word = words.get(number) ?? (number === 0 ? unset : undefined);
      if (word === undefined) throw new MalformedMessage(`unknown value ${number} of an enum`);
      return word;
    },
  };
}

export function listOf<T extends object>(of: MessageType<T>): FieldType<readonly T[]> {
  return {
    zero: () => [],
    write(w, field, value) {
      for (const item of value) writeNested(w, field, of, item);
    },
    read: (r, found, before = []) => push(before, readNested(r, found, of, of.create())),
    schema: (use) => listSchema(of.schema(use)),
  };
}

function listSchema(items: JsonSchema = {}): JsonSchema {
  return { type: 'array', items, maxItems: LIST_ITEMS_MAX };
}

export const LIST_OF_BYTES = listOfDelimited<Uint8Array>(
  BYTES,
  (w, item) => w.delimited(item),
  (r) => r.view(),
);

export const LIST_OF_STRING = listOfDelimited<string>(
  STRING,
  (w, item) => w.text(item),
  (r) => r.text(),
);

function listOfDelimited<T>(
  of: FieldType<T>,
  put: (w: WireWriter, item: T) => void,
  get: (r: WireReader) => T,
): FieldType<readonly T[]> {
  return {
    zero: () => [],
    write(w, field, value) {
      for (const item of value) {
        w.tag(field, WireType.bytes);
        put(w, item);
      }
    },
    read(r, found, before = []) {
      expectWireType(WireType.bytes, found, r);
      return push(before, get(r));
    },
    schema: (use) => listSchema(of.schema?.(use)),
  };
}

/** Written packed; read packed or not, as protobuf demands. */
export const LIST_OF_UINT32: FieldType<readonly number[]> = {
  zero: () => [],
  write(w, field, value) {
    if (value.length === 0) return;
    w.tag(field, WireType.bytes);
    const bodyAt = w.openNested();
    for (const item of value) w.uint32(item);
    w.closeNested(bodyAt);
  },
  read(r, found, before = []) {
    if (found === WireType.varint) return push(before, r.uint32());
    expectWireType(WireType.bytes, found, r);
    const outerEnd = r.enter();
    let list = before;
    while (!r.atEnd) list = push(list, r.uint32());
    r.leave(outerEnd);
    return list;
  },
  schema: (use) => listSchema(UINT32.schema?.(use)),
};

/** Appends to a list that `zero` returned, which is not shared yet. */
function push<T>(list: readonly T[], item: T): readonly T[] {
  if (list.length >= LIST_ITEMS_MAX)
    throw new MalformedMessage(`more than ${LIST_ITEMS_MAX} items in a list`);
  (list as T[]).push(item);
  return list;
}
