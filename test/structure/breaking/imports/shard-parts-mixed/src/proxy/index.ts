/** Breaks the rule: the proxy has no data. */
import { items } from '../shard/store/index.js';

export const count = items;
