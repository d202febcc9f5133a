/**
 * Rules by key prefix. The command line imports them from here rather than from foundation/settings/index.ts, which
 * also loads the settings schema and is therefore slow.
 */
export * from './prefix-rules.js';
