/** A separate entry point of `base` for the protobuf wire format and the runtime of the code generated from proto/. */
export { EMPTY_BYTES } from '../bytes.js';
export * from './json-schema.js';
export * from './message.js';
export * from './wire-reader.js';
export * from './wire-writer.js';
