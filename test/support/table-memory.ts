/**
 * Makes a table's `memoryBytes` independent of earlier tests. All tables in a worker share their memory, and a table
 * that reuses a 64 KiB slot normally reports the bytes that the slot's previous owner wrote, too.
 */
import { afterAll, beforeAll } from 'vitest';

import { SHARED_ARENAS } from '../../src/kv/table/arenas.js';

/** Call this at the top level of a test file that asserts on `memoryBytes`. */
export function ignoreReusedMemory(): void {
  beforeAll(() => void (SHARED_ARENAS.residentBytesOf = ({ used }) => used));
  afterAll(() => void Reflect.deleteProperty(SHARED_ARENAS, 'residentBytesOf'));
}
