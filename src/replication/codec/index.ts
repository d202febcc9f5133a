/** Encodes values as bytes and decodes them. Each format has a version byte. */
export * from './backup-records.js';
export * from './configuration.js';
export { MalformedFrame } from './malformed.js';
export * from './disk/checkpoint-file.js';
export { joinedCrc } from './disk/joined-crc.js';
export * from './disk/entry-pack.js';
export * from './disk/journal.js';
export * from './disk/record-cipher.js';
export * from './disk/records.js';
export * from './disk/watermark-slot.js';
export * from './peer/bulk-frame.js';
export {
  BusFrameWriter,
  encodeUses,
  encodeAddressRecords,
  encodeLeaving,
  encodeMemoryReport,
  encodeReachability,
  encodeRelayed,
  encodeUndelivered,
  type AddressRecord,
  type MemoryReport,
  type MemoryRow,
} from './peer/forward-frame.js';
export * from './peer/forward-frame.js';
export * from './peer/framing.js';
export * from './peer/handshake.js';
export * from './peer/authentication.js';
export * from './peer/raft-frame.js';
export type { UsesMessage } from './peer/uses-frame.js';
