/** A second entry of `base`: protobuf's wire format, and support for the code that is generated from proto/. */
export { EMPTY_BYTES } from '../bytes.js';
export * from './json-schema.js';
export * from './message.js';
export * from './wire-reader.js';
export * from './wire-writer.js';
