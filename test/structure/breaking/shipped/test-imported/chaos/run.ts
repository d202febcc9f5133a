/** Shipped code that needs a test folder. */
export { helper } from '../test/support/helper.js';
