/**
 * Whether a shard refuses the writes of clients, and which writer is excepted (docs/decisions/0057-read-only-cluster.md). This is
 * replicated state, so each write comes either before or after a switch, at the same place on all replicas.
 *
 *   u64 version | u8 isOn | u64 writer
 */
import { ShortBytesError, type ByteReader, type ByteWriter } from '../../base/index.js';
import { beginCommand, Op } from '../encoding/command-encoding.js';

export interface ReadOnlyMode {
  /** The map version from which the mode was taken; 0: the shard was never switched. */
  readonly version: number;
  readonly isOn: boolean;
  /** The token of the one program that may write all the same; 0: there is none. */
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
