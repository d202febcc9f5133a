/** Breaks the rule: two folders of one level. */
import { depth } from '../lua/index.js';

export const height = depth;
