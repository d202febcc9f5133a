/** Breaks the rule: imports a module that its row doesn't name. */
import { depth } from '../lua/index.js';

export const height = depth;
