/**
 * The table of users, which the meta group stores without reading it (docs/decisions/0045-users.md).
 *
 *   in the state:  u64 version | u32 length | table
 *   storeUsers:    u8 18 | u64 version of the table that was changed, 0 for none | u32 length | new table
 */
import type { ByteReader, ByteWriter, MapVersion } from '../base/index.js';

/** The table is a part of every state that nodes store and send. */
export const USER_TABLE_BYTES_MAX = 256 * 1024;

export interface StoredUsers {
  /** The map version at which the table was stored. */
  readonly version: MapVersion;
  readonly table: Uint8Array;
}

export function encodeUsers(w: ByteWriter, { version, table }: StoredUsers): void {
  w.u64(version);
  w.u32(table.length);
  w.bytes(table);
}

export function decodeUsers(r: ByteReader): StoredUsers {
  const version = r.u64();
  const length = r.u32();
  if (length > USER_TABLE_BYTES_MAX) throw new RangeError(`a table of users of ${length} bytes`);
  return { version, table: r.bytes(length) };
}
