/** A second entry of `base`: protobuf's encoding, and messages as tables. */
export type * from './json-schema.js';
export * from './malformed-message.js';
export * from './message-type.js';
export * from './wire-reader.js';
export * from './wire-writer.js';
