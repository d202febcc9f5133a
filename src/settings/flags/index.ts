/**
 * A second entry: flags of settings and their help, without the schema, which takes longer to load than help
 * takes to print.
 */
export * from '../names.js';
export { parseByteSize } from '../units.js';
export { FLAG_DEFAULTS } from './defaults.js';
