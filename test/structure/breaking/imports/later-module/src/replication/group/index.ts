/** Breaks the rule: its row names `replication`, which stands only for the earlier modules there. */
import { turn } from '../host/index.js';

export const step = turn;
