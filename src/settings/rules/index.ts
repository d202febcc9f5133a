/** Rules by key prefix. The command line imports them from here, since the schema of settings takes long to load. */
export * from './prefix-rules.js';
export { describeDurationMs } from '../units.js';
