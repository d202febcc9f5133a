/** Converts a namespace's values to bytes and back, applying its schema, codec and compression. */
import { copyBytes, equalBytes, isBytes, QuorateError } from '../../foundation/base/index.js';
import {
  EntryKind,
  INFLATED_BYTES_MAX,
  STORED_ENTRY,
  type StoredEntry,
} from '../../foundation/cache-codec/index.js';
import type { ValueFormat, ValueFormats } from '../../foundation/ports/index.js';
import { messageOf } from '../client-events.js';
import { checked, decodeJson, encodeJson, isJsonLeaf, isPlainObject, kindOf } from '../keys-and-values.js';
import type { HeapSizes } from './heap-sizes.js';
import type { Codec, CodecName, StandardSchema } from './namespace.js';
import { keepDropped, keepForm, wouldChange } from '../untouched-parts.js';
import {
  decodeInForm,
  encodeByType,
  isReadAsJson,
  payloadOf,
  type ValueForm,
  type CodedValue,
} from '../value-forms.js';

export {
  decodeEntry,
  EntryKind,
  type StoredEntry,
  type StoredTag,
} from '../../foundation/cache-codec/index.js';
export { encodeEntry, type CodedValue } from '../value-forms.js';

export const LOADING: StoredEntry = { ...STORED_ENTRY.create(), kind: EntryKind.loading };

export interface ValueCoderOptions {
  readonly codec: CodecName | Codec<unknown>;
  readonly schema: StandardSchema<unknown> | null;
  /** Values above this size are compressed. Infinity if compression is off. */
  readonly compressOverBytes: number;
}

/**
 * The most that a namespace with `compressOver` inflates. Values are no longer written above `INFLATED_BYTES_MAX`, but
 * larger ones may be stored.
 */
const OWN_INFLATED_BYTES_MAX = 2 ** 32;

/** The MessagePack library alters lone surrogates, and drops a byte order mark. */
const LOST_IN_MSGPACK = /^\ufeff|\p{Surrogate}/u;

const JSON_FORMAT: ValueFormat = {
  encode: (value) => encodeJson(value),
  decode: (bytes) => decodeJson(bytes, 0, bytes.length),
};

const BYTES_FORMAT: ValueFormat = {
  encode: (value) => {
    if (!isBytes(value)) throw new TypeError('the value is not a Uint8Array');
    return copyBytes(value);
  },
  decode: (bytes) => new Uint8Array(bytes),
};

export class ValueCoder {
  private readonly name: string;
  private readonly format: ValueFormat;

  constructor(
    private readonly formats: ValueFormats,
    private readonly options: ValueCoderOptions,
    /** A namespace with a near cache freezes all values that it returns, so that hits and misses behave alike. */
    private readonly freezes = false,
  ) {
    const { codec } = options;
    this.name = typeof codec === 'string' ? codec : codec.name;
    this.format = typeof codec === 'string' ? builtInFormat(formats, codec) : codec;
  }

  /** Whether the application's code takes part in reads, so that a write needs `readBack`. */
  get needsReadBack(): boolean {
    return this.options.schema !== null || typeof this.options.codec !== 'string';
  }

  get hasSchema(): boolean {
    return this.options.schema !== null;
  }

  /** Returns the schema's output for the value. Rejects with INVALID_ARGUMENT. */
  async validate(value: unknown): Promise<unknown> {
    const { schema } = this.options;
    return schema === null ? value : outputOf(await schema['~standard'].validate(value));
  }

  /**
   * Validates and encodes the value at once, so that the caller may change it afterward. Only an asynchronous schema makes
   * that wait. Throws or rejects with INVALID_ARGUMENT.
   */
  encodeValid(value: unknown): CodedValue | Promise<CodedValue> {
    const { schema } = this.options;
    if (schema === null) return this.encode(value);
    const result = schema['~standard'].validate(value);
    const encode = (settled: SchemaResult): CodedValue => this.encode(outputOf(settled));
    if (!('then' in result)) return encode(result);
    const encoding = Promise.resolve(result).then(encode);
    encoding.catch(() => undefined); // A batch awaits it later.
    return encoding;
  }

  /** Throws INVALID_ARGUMENT. */
  encode(value: unknown): CodedValue {
    return this.compress(this.serialize(value));
  }

  /**
   * Returns what a read of `coded` will return. Rejects with INVALID_ARGUMENT if that read would fail, or if the schema
   * would convert its own output once more.
   */
  async readBack(coded: CodedValue): Promise<unknown> {
    try {
      const payload = this.payloadOf(coded);
      const value = await this.validate(this.decodePayload(coded.codec, payload));
      if (value === undefined) throw new TypeError('it decodes to undefined');
      if (!this.hasSchema) return value;
      // Compare what the codec keeps of both. Their bytes alone may differ, for example if the codec encrypts.
      const again = this.serialize(value);
      const isUnchanged =
        equalBytes(again.payload, payload) ||
        this.formats.areEqual(
          this.decodePayload(again.codec, again.payload),
          this.decodePayload(coded.codec, payload),
        );
      if (isUnchanged) return value;
      throw new TypeError('the schema changes its own output; convert values in the loader instead');
    } catch (cause) {
      throw refused(`would not read back unchanged: ${messageOf(cause)}`, cause);
    }
  }

  /**
   * Encodes the result of an update of `old`, and returns it with what a read will return. Rejects with
   * INVALID_ARGUMENT or WRONG_TYPE.
   */
  async encodeUpdate(
    old: CodedValue | null,
    result: unknown,
  ): Promise<{ coded: CodedValue; value: unknown }> {
    const valid = this.hasSchema ? await this.validate(result) : result;
    let coded = this.serialize(valid);
    let value = await this.readBack(coded);
    if (old === null) return { coded: this.compress(coded), value };
    const payload = this.payloadOf(old);
    if (this.hasSchema) {
      const stored = (): unknown => this.decodePayload(old.codec, payload);
      const whole = keepDropped(this.formats, stored(), await this.validate(stored()), valid);
      if (whole !== valid) {
        coded = this.serialize(whole);
        const { value: read } = await this.decode(coded);
        if (!this.formats.areEqual(read, value))
          throw wouldChange('the schema converts properties that the function never saw');
        value = read;
      }
    }
    const isJson = typeof this.options.codec === 'string' && isReadAsJson(old.codec, this.formOf(old.codec));
    return { coded: this.compress(keepForm({ isJson, isBare: old.codec === '', payload }, coded)), value };
  }

  private serialize(value: unknown): CodedValue {
    const codec = this.name;
    try {
      if (codec === 'structured') return encodeByType(this.formats, value);
      const bytes = this.format.encode(value);
      if (!isBytes(bytes)) throw new TypeError("encode() didn't return a Uint8Array");
      // A custom codec may reuse its buffer.
      const payload = typeof this.options.codec === 'string' ? bytes : copyBytes(bytes);
      return { codec, isCompressed: false, payload, mayOmitEnvelope: codec === 'json' || codec === 'bytes' };
    } catch (cause) {
      throw refused(`the codec '${codec}' can't store it: ${messageOf(cause)}`, cause);
    }
  }

  private compress(coded: CodedValue): CodedValue {
    const { payload } = coded;
    if (payload.length <= this.options.compressOverBytes) return coded;
    if (payload.length > INFLATED_BYTES_MAX)
      throw refused(`expected at most ${INFLATED_BYTES_MAX} bytes before compression, got ${payload.length}`);
    const compressed = this.formats.deflate(payload);
    return compressed.length < payload.length ? { ...coded, isCompressed: true, payload: compressed } : coded;
  }

  private payloadOf(coded: CodedValue): Uint8Array {
    const compresses = this.options.compressOverBytes !== Infinity;
    return payloadOf(this.formats, coded, compresses ? OWN_INFLATED_BYTES_MAX : INFLATED_BYTES_MAX);
  }

  /**
   * Wraps a value so that several callers can receive it. `keepCoded` returns what decodes to `value`, and is called only
   * if each caller needs a copy of its own. It is null if the value is taken only once.
   */
  share(value: unknown, keepCoded: (() => CodedValue) | null): SharedValue {
    const isImmutable = isPrimitive(value) || (this.freezes && freezeIfPossible(value));
    if (isImmutable || keepCoded === null) return new SharedValue(value, null);
    return this.shareMutable(value, keepCoded());
  }

  /** This is a separate method so that the closure doesn't keep the response that `keepCoded` refers to. */
  private shareMutable(value: unknown, coded: CodedValue): SharedValue {
    return new SharedValue(
      value,
      async () => (await this.decode(coded)).value,
      coded.payload.buffer.byteLength,
    );
  }

  /** `bytes` is the uncompressed length. Rejects if the codec can't read the value, or the schema rejects it. */
  async decode(coded: CodedValue): Promise<{ value: unknown; bytes: number }> {
    const { codec } = coded;
    const bytes = this.payloadOf(coded);
    return { value: await this.validate(this.decodePayload(codec, bytes)), bytes: bytes.length };
  }

  /**
   * The built-in codecs read each other's values. A custom codec reads only its own values, and values that were stored
   * without an envelope (the wrapper that names the codec).
   */
  private decodePayload(codec: string, payload: Uint8Array): unknown {
    const { name } = this;
    if (typeof this.options.codec === 'string')
      return decodeInForm(this.formats, { codec, isCompressed: false, payload }, this.formOf(codec));
    if (codec !== '' && codec !== name)
      throw new QuorateError('WRONG_TYPE', `the value was written with the codec '${codec}', not '${name}'`);
    // A custom codec may return a view of its input, and the payload may be decoded again for another caller.
    return this.format.decode(new Uint8Array(payload));
  }

  private formOf(codec: string): ValueForm | undefined {
    const { name } = this;
    return name === 'bytes' || (name === 'json' && codec === '') ? name : undefined;
  }
}

type SchemaResult = Awaited<ReturnType<StandardSchema<unknown>['~standard']['validate']>>;

/** Throws INVALID_ARGUMENT. */
function outputOf(result: SchemaResult): unknown {
  if (result.issues === undefined) return result.value;
  const issues = result.issues.slice(0, 3).map(({ message, path = [] }) => {
    const names = path.map((part) => String(typeof part === 'object' ? part.key : part));
    return names.length === 0 ? message : `${names.join('.')}: ${message}`;
  });
  throw new QuorateError('INVALID_ARGUMENT', `value: does not match the schema (${issues.join('; ')})`, {
    argument: 'value',
  });
}

function refused(problem: string, cause?: unknown): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `value: ${problem}`, { argument: 'value' }, { cause });
}

function builtInFormat({ structured, msgpack }: ValueFormats, name: CodecName): ValueFormat {
  if (name === 'structured') return structured;
  if (name !== 'msgpack') return name === 'json' ? JSON_FORMAT : BYTES_FORMAT;
  return {
    encode: (value) => msgpack.encode(checked(value, isMsgpackLeaf, isMsgpackName, 'value')),
    decode: msgpack.decode,
  };
}

function isMsgpackLeaf(value: unknown): boolean {
  if (typeof value === 'string') return !LOST_IN_MSGPACK.test(value);
  if (kindOf(value) === 'Date') return !Number.isNaN(Number(value));
  return isJsonLeaf(value) || typeof value === 'number' || isBytes(value);
}

function isMsgpackName(name: string): boolean {
  return name !== '__proto__' && isMsgpackLeaf(name);
}

/** The memory of the objects that refer to an encoded value. */
const ENCODED_VALUE_BYTES = 512;

/** A value that several callers may receive. No caller can change what another caller sees. */
export class SharedValue {
  /**
   * The original value, or null once it can no longer be handed out. An immutable value goes to every caller, and a
   * mutable value only to the first caller.
   */
  private original: Promise<unknown> | null;

  /** `decode` makes a new copy from the encoded value, which is in a buffer of `bufferBytes`. It is null if none is needed. */
  constructor(
    private value: unknown,
    private readonly decode: (() => Promise<unknown>) | null,
    private readonly bufferBytes = 0,
  ) {
    this.original = Promise.resolve(value);
  }

  /** Returns a private copy, or a deeply frozen value. For an immutable value, this allocates nothing. */
  take(): Promise<unknown> {
    const { original, decode } = this;
    if (decode !== null) this.original = this.value = null;
    return original ?? (decode as () => Promise<unknown>)();
  }

  /**
   * Returns what a near cache keeps, and how much memory that takes. A mutable value is kept only in its encoded form,
   * because the size of a class instance is unknown.
   */
  toKeep(sizes: HeapSizes, encodedBytes: number): { value: SharedValue; bytes: number } {
    const { decode } = this;
    // A codec's strings may be slices of the whole text.
    if (decode === null) return { value: this, bytes: Math.max(sizes.sizeOf(this.value), encodedBytes) };
    const value = new SharedValue(null, decode);
    value.original = null;
    return { value, bytes: ENCODED_VALUE_BYTES + this.bufferBytes };
  }
}

export const NO_VALUE = new SharedValue(undefined, null);

/** Freezes the value deeply, so that all callers can share one object. Returns false if that is impossible. */
function freezeIfPossible(value: unknown): boolean {
  const parts = new Set<unknown>([value]);
  for (const part of parts) {
    // Dates, maps, sets and bytes can be changed even when they are frozen.
    if (!Array.isArray(part) && !isPlainObject(part)) return false;
    for (const inner of Object.values(part)) if (!isPrimitive(inner)) parts.add(inner);
  }
  for (const part of parts) Object.freeze(part);
  return true;
}

function isPrimitive(value: unknown): boolean {
  return value === null || (typeof value !== 'object' && typeof value !== 'function');
}
