/**
 * Detects a power loss that happened while client writes weren't being fsynced (`log.sync` off). The most recently
 * acknowledged writes may then be missing (docs/design/storage.md#writes-without-fsync). Detection uses the operating system's
 * boot id, which changes on every reboot. If only the process was killed, its writes are still in the page cache.
 * On a system without a boot id, a loss is detected from the leader's messages (replication/group/lost-entries.ts).
 *
 * The log store keeps the boot id as a node-level value (`putNodeValue`):
 *
 *   u8 version (1) | string16 id of the boot in which writes weren't fsynced, or '' if all writes are durable
 */
import { ByteReader, ByteWriter } from '../../../foundation/base/index.js';

export const VALUE_UNSYNCED = 'unsynced';
const VERSION = 1;
const REASON = /^power was lost while log\.sync was off \(found in boot ([^)]+)\)/;

export function encodeUnsynced(bootId: string): Uint8Array {
  const w = new ByteWriter(64);
  w.u8(VERSION);
  w.string16(bootId);
  return w.take();
}

export function decodeUnsynced(bytes: Uint8Array | undefined): string {
  if (bytes === undefined) return '';
  const r = new ByteReader(bytes);
  const version = r.u8();
  if (version !== VERSION)
    throw new RangeError(
      `the unsynced writes record has version ${version}, but this build reads version ${VERSION}`,
    );
  return r.string16();
}

/**
 * A power loss makes a replica suspect (it may have lost data). Returns the text that is stored as the reason. The text
 * must match `REASON`.
 */
export function powerLossReason(bootId: string): string {
  return `power was lost while log.sync was off (found in boot ${bootId}): acknowledged writes may be missing`;
}

/** Returns the boot id in which a power loss was detected, or null if the replica isn't suspect for that reason. */
export function powerLossOf(suspect: string | null): string | null {
  return (suspect === null ? null : REASON.exec(suspect)?.[1]) ?? null;
}
