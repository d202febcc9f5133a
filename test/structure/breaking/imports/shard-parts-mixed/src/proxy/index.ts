/** Breaks the rule: the proxy has no data. */
import { items } from '../store/index.js';

export const count = items;
