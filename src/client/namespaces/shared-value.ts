/** A value that several callers may get. No caller can change what another one sees. */
import { isPlainObject } from '../keys/keys-and-values.js';

export class SharedValue {
  /** The value while it may be handed out: forever if it is immutable, and otherwise to the first caller. */
  private original: Promise<unknown> | null;
  /** Null if the value is immutable. */
  private decode: (() => Promise<unknown>) | null;

  /** `decode` makes a new copy from the encoded value. */
  constructor(
    private value: unknown,
    decode: () => Promise<unknown>,
  ) {
    this.original = Promise.resolve(value);
    this.decode = isPrimitive(value) ? null : decode;
  }

  /** A value that is the caller's own, or deeply frozen. An immutable one allocates nothing. */
  take(): Promise<unknown> {
    const { original, decode } = this;
    if (decode !== null) this.original = this.value = null;
    return original ?? (decode as () => Promise<unknown>)();
  }

  /** Lets all callers have the same object, if it can be made immutable. Call it before the first `take`. */
  freezeIfPossible(): void {
    const parts = new Set<unknown>([this.value]);
    for (const part of parts) {
      if (isPrimitive(part)) continue;
      // Dates, maps, sets and bytes can be changed even when they are frozen.
      if (!Array.isArray(part) && !isPlainObject(part)) return;
      for (const inner of Object.values(part)) if (!isPrimitive(inner)) parts.add(inner);
    }
    for (const part of parts) Object.freeze(part);
    this.decode = null;
  }
}

export const NO_VALUE = new SharedValue(undefined, () => Promise.resolve());

function isPrimitive(value: unknown): boolean {
  return value === null || (typeof value !== 'object' && typeof value !== 'function');
}
