/**
 * Tracks which shards store which scripts, so that commands can carry a digest instead of the text
 * (docs/decisions/0041-scripts.md).
 *
 * When a script is used on a shard for the second time, this node asks the shard to store it. Once the shard has confirmed,
 * the node leaves the text out, for a fraction of the time that the shard keeps it, and renews the script while it is in use.
 * No client waits for any of this: until the confirmation, and whenever in doubt, commands carry the text.
 */
import {
  ByteReader,
  ByteWriter,
  type GroupId,
  type MonoMs,
  type Slot,
  type Term,
} from '../../../base/index.js';
import { encodeStoreScript, SCRIPT_KEPT_MS, Tag, type Script } from '../../../kv/index.js';
import type { Clock } from '../../../ports/index.js';
import { PendingCounts, type ClusterDirectory, type CommandGateway } from '../../../gateway/index.js';

/** How long a confirmation is trusted. The rest of `SCRIPT_KEPT_MS` covers delays and differences between clocks. */
const TRUSTED_MS = SCRIPT_KEPT_MS / 5;
const RENEW_MS = TRUSTED_MS / 2;
/** After a shard had no room for a script, or did not answer. */
const RETRY_MS = 5000;
const DEADLINE_MS = 5000;

export interface ShardScriptsDeps {
  readonly gateway: CommandGateway;
  readonly directory: Pick<ClusterDirectory, 'leaderTermOf'>;
  readonly clock: Clock;
}

interface Lease {
  /** The shard has the script until then. */
  trustedUntilMs: MonoMs;
  /** The next use from then on sends `storeScript`. */
  storeAtMs: MonoMs;
  /** The term of the shard's leader at that time. Another leader may have lost it, after a recovery from a lost majority. */
  readonly term: Term;
}

export class ShardScripts {
  private leases = new WeakMap<Script, Map<GroupId, Lease>>();

  constructor(private readonly deps: ShardScriptsDeps) {}

  /** Notes a use of the script on the shard of `slot`. Returns whether that shard has it. */
  use(script: Script, slot: Slot, nowMs: MonoMs): boolean {
    const { gateway, directory } = this.deps;
    const shard = gateway.shardOf(slot);
    if (shard < 0) return false;
    let leases = this.leases.get(script);
    if (leases === undefined) this.leases.set(script, (leases = new Map<GroupId, Lease>()));
    const lease = leases.get(shard);
    const term = directory.leaderTermOf(shard);
    if (lease?.term !== term) {
      leases.set(shard, { trustedUntilMs: 0, storeAtMs: 0, term });
      return false;
    }
    const isStored = nowMs < lease.trustedUntilMs;
    if (nowMs >= lease.storeAtMs) this.store(script, slot, lease, isStored);
    return isStored;
  }

  /** A shard lacked a script that it had confirmed, as after a large jump of its clock. */
  forgetAll(): void {
    this.leases = new WeakMap();
  }

  private store(script: Script, slot: Slot, lease: Lease, isRenewal: boolean): void {
    const { gateway, clock } = this.deps;
    const sentMs = clock.monoMs();
    lease.storeAtMs = sentMs + RETRY_MS;
    const onResult = (_token: number, bytes: Uint8Array, start: number, end: number): void => {
      const result = new ByteReader(bytes, start, end);
      if (result.u8() !== Tag.int) return;
      const isStored = result.u64() === 1;
      lease.trustedUntilMs = isStored ? sentMs + TRUSTED_MS : 0;
      if (isStored) lease.storeAtMs = sentMs + RENEW_MS;
    };
    const command = new ByteWriter(64);
    encodeStoreScript(command, script, !isRenewal);
    const sink = { unanswered: new PendingCounts(), onResult };
    gateway.submit(slot, command.buffer, 0, command.length, sentMs + DEADLINE_MS, sink, 0);
  }
}
