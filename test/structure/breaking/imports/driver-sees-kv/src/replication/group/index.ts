/** Breaks the rule: only a shard's replica may import its state machine. */
import { slots } from '../../shard/kv/index.js';

export const count = slots;
