/** Breaks the rule: the SDK speaks as a node. */
import { frame } from '../replication/codec/index.js';

export const said = frame;
