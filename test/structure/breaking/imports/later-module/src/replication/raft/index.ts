/** Breaks the rule: imports a later module. */
import { turn } from '../host/index.js';

export const step = turn;
