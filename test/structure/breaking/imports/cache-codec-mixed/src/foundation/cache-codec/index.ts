/** Breaks the rule: the public protocol brings the rest of its folder along. */
import { frame } from '../../replication/codec/framing.js';

export const message = frame;
