/** The prefixes to which `import --prefix` limits a copy. */
import { createHash } from 'node:crypto';

import { encodeUtf8, equalBytes } from '../../foundation/base/index.js';

export class KeyPrefixes {
  private readonly prefixes: readonly Uint8Array[];
  /** Tells different choices apart in a few characters. It is empty if all keys are copied. */
  readonly id: string;

  /** Without any prefix, every key is included. */
  constructor(texts: readonly string[] = []) {
    const sorted = [...new Set(texts)].sort();
    this.prefixes = sorted.map(encodeUtf8);
    this.id =
      sorted.length === 0
        ? ''
        : createHash('sha256').update(JSON.stringify(sorted)).digest('hex').slice(0, 8);
  }

  get includesAll(): boolean {
    return this.prefixes.length === 0;
  }

  includes(key: Uint8Array): boolean {
    return (
      this.includesAll ||
      this.prefixes.some((prefix) => key.length >= prefix.length && equalBytes(key, prefix, 0, prefix.length))
    );
  }
}

export const ALL_KEYS = new KeyPrefixes();
