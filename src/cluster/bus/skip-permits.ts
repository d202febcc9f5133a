/**
 * A node needs a *permit* to confirm a message that another node hasn't acknowledged. A majority of the *witnesses*,
 * which are the nodes of the meta group's voters, note the permit, so that the skipped node finds out even if the
 * sender dies (docs/design/reads.md#pubsub). Two nodes whose lists of voters are several changes apart could pick
 * majorities that don't overlap, and the permit would then go unnoticed.
 *
 *   skipPermit   a request: u32 the skipped node | u64 boot number | u64 the permit's number      (the reply is empty)
 *
 * Invariant: a sender uses a permit only for `PERMIT_MS` after asking for it, and
 * not after it has answered a check of the skipped node (subscriber-checks.ts).
 */
import type { ByteWriter, MonoMs, NodeId } from '../../foundation/base/index.js';
import type { Clock } from '../../foundation/ports/index.js';
import { BusTopic, type MessageBus } from './cluster-bus.js';

/** Must be well below `BELIEF_MS_MAX`, which is how long a skipped node waits for permits to expire. */
const PERMIT_MS = 2_000;

/** Each start of a sender numbers its permits from 1. */
export interface Permit {
  readonly bootNumber: number;
  readonly number: number;
}

export function isLater(bootNumber: number, number: number, than: Permit | undefined): boolean {
  return than === undefined || (bootNumber - than.bootNumber || number - than.number) > 0;
}

export interface SkipPermitsDeps {
  readonly nodeId: NodeId;
  /** Increases each time this node starts. */
  readonly bootNumber: number;
  readonly bus: MessageBus;
  readonly clock: Pick<Clock, 'monoMs'>;
  readonly witnesses: () => readonly NodeId[];
}

export class SkipPermits {
  /** For each skipped node, the latest permit of each sender. This node's own are added once they are granted. */
  private readonly noted = new Map<NodeId, Map<NodeId, Permit>>();
  private readonly validUntilMs = new Map<NodeId, MonoMs>();
  /** The number of the request in progress for each node. */
  private readonly requested = new Map<NodeId, number>();
  private lastNumber = 0;

  constructor(private readonly deps: SkipPermitsDeps) {
    deps.bus.handle(BusTopic.skipPermit, (r, reply, from) => {
      this.note(r.u32(), from, r.u64(), r.u64());
      reply();
    });
  }

  /** Whether this node may skip `node` now. A permit that is in use is renewed before it expires. */
  use(node: NodeId, nowMs: MonoMs): boolean {
    const leftMs = (this.validUntilMs.get(node) ?? -Infinity) - nowMs;
    if (leftMs > 0 && leftMs < PERMIT_MS / 2) this.request(node, () => undefined);
    return leftMs > 0;
  }

  /** Does nothing while a request for this node is in progress. `done` isn't called if the request is revoked. */
  request(node: NodeId, done: (isGranted: boolean) => void): void {
    if (this.requested.has(node)) return;
    const { nodeId, bootNumber, bus, clock } = this.deps;
    const witnesses = this.deps.witnesses();
    const others = witnesses.filter((each) => each !== node && each !== nodeId && bus.isUp(each));
    let missing = Math.floor(witnesses.length / 2) + (witnesses.includes(nodeId) ? 0 : 1);
    const number = ++this.lastNumber;
    const untilMs = clock.monoMs() + PERMIT_MS;
    const finish = (): void => {
      if (this.requested.get(node) !== number) return;
      this.requested.delete(node);
      const isGranted = missing <= 0 && clock.monoMs() < untilMs;
      if (isGranted) {
        this.note(node, nodeId, bootNumber, number);
        this.validUntilMs.set(node, untilMs);
      }
      done(isGranted);
    };
    const write = (w: ByteWriter): void => {
      w.u32(node);
      w.u64(bootNumber);
      w.u64(number);
    };
    this.requested.set(node, number);
    // A request that can't succeed would still make the node close its subscribers.
    bus.request(others.length < missing ? [] : others, BusTopic.skipPermit, write, {
      timeoutMs: PERMIT_MS / 2,
      onReply: () => void (--missing === 0 && finish()),
      done: finish,
    });
  }

  /** Records that this node may have left out `node` without a permit. It finds out as it would about a permit. */
  admit(node: NodeId): void {
    this.note(node, this.deps.nodeId, this.deps.bootNumber, ++this.lastNumber);
  }

  /** Gives up this node's permit to skip `node`, and its request for one. */
  revoke(node: NodeId): void {
    this.validUntilMs.delete(node);
    this.requested.delete(node);
  }

  /** The latest permit to skip `node` that this node knows of, for each sender. */
  against(node: NodeId): ReadonlyMap<NodeId, Permit> | undefined {
    return this.noted.get(node);
  }

  private note(node: NodeId, sender: NodeId, bootNumber: number, number: number): void {
    const bySender = this.noted.get(node) ?? new Map<NodeId, Permit>();
    if (isLater(bootNumber, number, bySender.get(sender)))
      this.noted.set(node, bySender.set(sender, { bootNumber, number }));
  }
}
