/** Level 2: encodes values as bytes and decodes them. Each format has a version byte. */
export * from './backup-records.js';
export * from './configuration.js';
export { MalformedFrame } from './malformed.js';
export * from './disk/checkpoint-file.js';
export * from './disk/entry-pieces.js';
export * from './disk/records.js';
export * from './disk/watermark-slot.js';
export * from './peer/bulk-frame.js';
export { BusFrameWriter, type BusFrameVisitor } from './peer/bus-frame.js';
export * from './peer/forward-frame.js';
export * from './peer/framing.js';
export * from './peer/handshake.js';
export * from './peer/handshake-guard.js';
export * from './peer/join-token.js';
export * from './peer/key-offer.js';
export {
  encodeAccessStats,
  encodeAddressRecords,
  encodeLeaving,
  encodeMemoryReport,
  encodeReachability,
  type AddressRecord,
  type MemoryReport,
  type MemoryRow,
} from './peer/node-reports.js';
export * from './peer/raft-frame.js';
export { encodeRelayed, encodeUndelivered } from './peer/relay-frames.js';
