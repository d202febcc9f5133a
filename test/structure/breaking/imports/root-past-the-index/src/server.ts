/** Breaks the rule: a root enters a folder by a side door. */
import { assertion } from './foundation/base/assert.js';

export const checked = assertion;
