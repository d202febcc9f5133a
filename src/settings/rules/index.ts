/** Rules by key prefix. The command line imports them from here, because the settings schema is slow to load. */
export * from './prefix-rules.js';
export { describeDurationMs } from '../units.js';
