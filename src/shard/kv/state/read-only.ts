/**
 * Whether a shard rejects client writes, and which writer is exempt (docs/design/copies.md#read-only-clusters). This is
 * replicated state, so all replicas agree on whether each write comes before or after a mode change.
 *
 *   u64 version | u8 isOn | u64 writer
 */
import { ShortBytesError, type ByteReader, type ByteWriter } from '../../../foundation/base/index.js';
import { beginCommand, Op } from '../../protocol/index.js';

export interface ReadOnlyMode {
  /** The version of the shard map that set this mode, or 0 if the shard's mode has never changed. */
  readonly version: number;
  readonly isOn: boolean;
  /**
   * One program may still write, such as the one that copies data into a standby cluster. This is the random token that
   * identifies the program, or 0 if there is none.
   */
  readonly writer: number;
}

export const NEVER_READ_ONLY: ReadOnlyMode = { version: 0, isOn: false, writer: 0 };

export function encodeSetReadOnly(w: ByteWriter, mode: ReadOnlyMode): void {
  beginCommand(w, Op.setReadOnly);
  putReadOnlyMode(w, mode);
}

export function putReadOnlyMode(w: ByteWriter, { version, isOn, writer }: ReadOnlyMode): void {
  w.u64(version);
  w.u8(isOn ? 1 : 0);
  w.u64(writer);
}

/** Throws `ShortBytesError`. */
export function readReadOnlyMode(reader: ByteReader): ReadOnlyMode {
  const version = reader.u64();
  const flag = reader.u8();
  const writer = reader.u64();
  if (flag > 1 || (flag === 0 && writer !== 0)) throw new ShortBytesError('read-only mode');
  return { version, isOn: flag === 1, writer };
}
