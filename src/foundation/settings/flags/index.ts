/**
 * A lightweight entry point with the settings' flags and help texts. It omits the schema, because loading the schema
 * takes longer than printing the help.
 */
export * from '../names.js';
export { FLAG_DEFAULTS } from './defaults.js';
