/** Breaks the rule: a root that goes past the second entry. */
import { readWire } from './foundation/cache-codec/wire.js';

export const read = readWire;
