/**
 * Grants sessions to this node's clients, and to the node itself. It needs no other node and keeps nothing: a shard learns of a
 * session from the first write under it (kv/sessions/sessions.ts).
 *
 * A session's number has the node's id and a random part, and the millisecond of the grant belongs to its identity. So no two
 * sessions are the same.
 */
import type { NodeId, WallMs } from '../base/index.js';
import type { SessionGrant } from '../kv/index.js';
import type { Entropy } from '../ports/index.js';

/**
 * Much longer than any deadline; short enough that shards do not keep much for clients that are gone. A node refuses writes
 * whose session claims a longer lifetime.
 */
export const SESSION_LIFETIME_MS = 600_000;

const NODES = 65_536;
const DRAWN_HIGH = 32;
const TWO_32 = 4294967296;

export class SessionGrants {
  constructor(
    private readonly nodeId: NodeId,
    private readonly entropy: Entropy,
    /** The node's wall clock, corrected where most other nodes disagree. */
    private readonly wallMs: () => WallMs,
  ) {}

  grant(): SessionGrant {
    const drawn = (this.entropy.u32() % DRAWN_HIGH) * TWO_32 + this.entropy.u32();
    const session = (this.nodeId % NODES) * (DRAWN_HIGH * TWO_32) + drawn;
    return {
      session: Math.max(1, session),
      grantedMs: Math.floor(this.wallMs()),
      lifetimeMs: SESSION_LIFETIME_MS,
    };
  }
}
