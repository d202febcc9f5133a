/** Breaks the rule: the public protocol enters by the first entry. */
export { message } from '../../foundation/cache-codec/index.js';
