/** Breaks the rule: far from the front, and speaks the public protocol. */
import { message } from '../../foundation/cache-codec/index.js';

export const said = message;
