/** Breaks the rule: this directory has no row. */
import { zero } from '../foundation/base/index.js';

export const one = zero + 1;
