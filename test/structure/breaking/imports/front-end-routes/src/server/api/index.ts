/** Breaks the rule: a front end uses more of the gateway than its port. */
export { dispatcher } from '../gateway/index.js';
