/**
 * The runtime for the code that `npm run proto` generates from proto/. It defines the methods of a message type, and
 * how each kind of field is read and written.
 *
 * It follows the proto3 rules. A field with its zero value isn't written, and an unset field decodes as zero. If a
 * field occurs twice, the last scalar wins, messages are merged and lists are concatenated. Unknown fields are skipped.
 * Fields are written in field number order, so equal values always encode to equal bytes.
 */
import type { JsonSchema, SchemaUse } from './json-schema.js';
import { LIST_ITEMS_MAX, MalformedMessage, WireReader } from './wire-reader.js';
import { WireType, WireWriter } from './wire-writer.js';

/** A message while it is being decoded. */
export type Draft<T> = {
  -readonly [K in keyof T]: NonNullable<T[K]> extends Uint8Array | readonly unknown[] ? T[K] : Draft<T[K]>;
};

/** The generated part of a message type. */
interface MessageFields<T> {
  /** A message that lacks any of these fields is rejected. */
  readonly required?: readonly string[];
  /** An object with every field at zero. */
  create(): T;
  /** Reads or skips one field, whose tag was just read. */
  readField(target: T, r: WireReader, tag: number): void;
  /** Writes the fields without a length prefix. Missing fields count as zero. */
  writeFields(w: WireWriter, value: Readonly<Partial<T>>): void;
}

export interface MessageType<T extends object> extends MessageFields<T> {
  /** Encodes a message. Missing fields count as zero. */
  encode(this: void, value: Readonly<Partial<T>>): Uint8Array;
  /** Decodes a message. Fields of type `bytes` are views of the input. Throws `MalformedMessage`. */
  decode(this: void, bytes: Uint8Array): T;
}

/** A message that also appears in the HTTP API. */
export interface JsonMessageType<T extends object> extends MessageType<T> {
  schema(use: SchemaUse): JsonSchema;
}

export type MessageOf<M> = M extends MessageType<infer T> ? T : never;

/** A new writer's buffer would cost more than encoding a small message. One that has thrown isn't used again. */
const idleWriters: WireWriter[] = [];

export function messageType<T extends object, Extra>(
  fields: MessageFields<T> & Extra,
): MessageType<T> & Extra {
  return {
    ...fields,
    encode(value: Readonly<Partial<T>>) {
      const w = idleWriters.pop() ?? new WireWriter();
      fields.writeFields(w, value);
      const message = w.detach();
      idleWriters.push(w);
      return message;
    },
    decode: (bytes: Uint8Array) => readFields(new WireReader().reset(bytes), fields, fields.create()),
  };
}

function readFields<T>(r: WireReader, type: MessageFields<T>, target: T): T {
  while (!r.atEnd) type.readField(target, r, r.tag());
  if (type.required === undefined) return target;
  for (const name of type.required)
    if (target[name as keyof T] === undefined) throw new MalformedMessage(`${name} is missing`);
  return target;
}

/** Reads a nested message. It is merged into `before`, if there is one. */
export function readMessage<T>(r: WireReader, tag: number, type: MessageFields<T>, before?: T | null): T {
  const outerEnd = r.expect(tag, WireType.bytes).enter();
  const value = readFields(r, type, before ?? type.create());
  r.leave(outerEnd);
  return value;
}

export function writeMessage<T>(
  w: WireWriter,
  field: number,
  type: MessageFields<T>,
  value: Readonly<Partial<T>> | null | undefined,
  evenIfEmpty: boolean,
): void {
  if (value === undefined || value === null) return;
  const tagAt = w.length;
  w.tag(field, WireType.bytes);
  const bodyAt = w.openNested();
  type.writeFields(w, value);
  if (w.length === bodyAt && !evenIfEmpty) w.length = tagAt;
  else w.closeNested(bodyAt);
}

export function writeMessages<T>(
  w: WireWriter,
  field: number,
  type: MessageFields<T>,
  values: readonly T[] = [],
): void {
  for (const value of values) writeMessage(w, field, type, value, true);
}

/**
 * Reads an enum value and returns its name. A number without a name is rejected. Zero is returned as `unset`, or
 * rejected if `unset` isn't given.
 */
export function readEnum<Word extends string>(
  r: WireReader,
  tag: number,
  numbers: Readonly<Record<Word, number>>,
  unset?: NoInfer<Word>,
): Word {
  const number = r.expect(tag, WireType.varint).uint32();
  const word = number === 0 ? unset : (Object.keys(numbers) as Word[]).find((key) => numbers[key] === number);
  if (word === undefined) throw new MalformedMessage(`unknown enum value ${number}`);
  return word;
}

export function writeEnum<Word extends string>(
  w: WireWriter,
  field: number,
  numbers: Readonly<Record<Word, number>>,
  word?: Word,
): void {
  if (word !== undefined) w.tag(field, WireType.varint).uint32(numbers[word]);
}

export function writeUint32(w: WireWriter, field: number, value = 0): void {
  if (value !== 0) w.tag(field, WireType.varint).uint32(value);
}

export function writeOptionalUint32(w: WireWriter, field: number, value: number | undefined): void {
  if (value !== undefined) w.tag(field, WireType.varint).uint32(clamp32(value));
}

export function writeUint64(w: WireWriter, field: number, value = 0): void {
  if (value !== 0) w.tag(field, WireType.varint).uint64(value);
}

export function writeSint64(w: WireWriter, field: number, value: number | bigint = 0): void {
  if (value !== 0 && value !== 0n) w.tag(field, WireType.varint).sint64(value);
}

export function writeOptionalSint64(w: WireWriter, field: number, value: number | bigint | undefined): void {
  if (value !== undefined) w.tag(field, WireType.varint).sint64(value);
}

export function writeBool(w: WireWriter, field: number, value = false): void {
  if (value) w.tag(field, WireType.varint).u8(1);
}

export function writeString(w: WireWriter, field: number, value = ''): void {
  if (value !== '') w.tag(field, WireType.bytes).text(value);
}

export function writeBytes(w: WireWriter, field: number, value?: Uint8Array): void {
  if (value !== undefined && value.length > 0) w.tag(field, WireType.bytes).delimited(value);
}

/** Rounds a number and limits it to the range of a uint64 field. NaN becomes 0. */
export function clamp64(value = 0): number {
  return value > 0 ? Math.min(Number.MAX_SAFE_INTEGER, Math.round(value)) : 0;
}

export function clamp32(value = 0): number {
  return Math.min(0xffffffff, clamp64(value));
}

export function writeStringList(w: WireWriter, field: number, values: readonly string[] = []): void {
  for (const value of values) w.tag(field, WireType.bytes).text(value);
}

export function writeBytesList(w: WireWriter, field: number, values: readonly Uint8Array[] = []): void {
  for (const value of values) w.tag(field, WireType.bytes).delimited(value);
}

/** Writes the list packed. */
export function writeUint32List(w: WireWriter, field: number, values: readonly number[] = []): void {
  if (values.length === 0) return;
  const bodyAt = w.tag(field, WireType.bytes).openNested();
  for (const value of values) w.uint32(value);
  w.closeNested(bodyAt);
}

/** Accepts packed and unpacked lists, as protobuf requires. */
export function readUint32List(r: WireReader, tag: number, list: readonly number[]): readonly number[] {
  if ((tag & 7) === WireType.varint) return append(list, r.uint32());
  const outerEnd = r.expect(tag, WireType.bytes).enter();
  while (!r.atEnd) append(list, r.uint32());
  r.leave(outerEnd);
  return list;
}

/**
 * Appends an item to a list in a message that is being decoded. Modifying the list is safe, because the message isn't
 * shared yet.
 */
export function append<T>(list: readonly T[] = [], item: T): readonly T[] {
  if (list.length >= LIST_ITEMS_MAX)
    throw new MalformedMessage(`more than ${LIST_ITEMS_MAX} items in a list`);
  (list as T[]).push(item);
  return list;
}
