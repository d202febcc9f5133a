/** Random faults that leave every shard its majority, and slot migrations, for the runs with a proxy. */
import { META_GROUP } from '../../../src/foundation/base/index.js';
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import type { ProxyOptions } from '../../../src/proxy/index.js';
import { merging, splitting } from '../slot-migrations/requests.js';
import type { Machine } from '../world/cluster.js';
import { startSimProxy, type SimProxy } from '../world/proxy.js';
import type { ResumableWorld } from './resumable-world.js';

export interface LossyProxy extends SimProxy {
  /** Drops what the nodes send on the current links. Returns the function that breaks those links. */
  loseReplies(): () => void;
}

export function startLossyProxy(world: ResumableWorld, options: Partial<ProxyOptions> = {}): LossyProxy {
  const links = new Set<ByteStream>();
  const seeds = world.cluster.addresses;
  const proxy = startSimProxy(world, { seeds, ...options }, (connect) => (to, handler) => {
    const link: ByteStream = connect(to, {
      onData: (bytes) => void (links.has(link) && handler.onData(bytes)),
      onDrain: () => handler.onDrain(),
      onClose: () => handler.onClose(),
      onError: (problem) => handler.onError(problem),
    });
    links.add(link);
    return link;
  });
  const loseReplies = (): (() => void) => {
    const lost = [...links];
    links.clear();
    return () => lost.forEach((link) => link.destroy());
  };
  return { ...proxy, loseReplies };
}

/** The cluster rejects the request if another migration is running. */
export function moveKeys({ prng, cluster, checkers }: ResumableWorld, mayPlace = true): void {
  const shards = (checkers.truth.state?.shards ?? [])
    .filter(({ firstSlot, lastSlot }) => firstSlot < lastSlot)
    .sort((a, b) => a.firstSlot - b.firstSlot);
  const at = prng.below(shards.length);
  const [id, next] = [shards[at]?.id ?? 0, shards[at + 1]?.id];
  const request = next !== undefined && prng.chance(0.6) ? merging(id, next) : splitting(id);
  const placement = { action: prng.pick(['add', 'remove'] as const), prefix: 'c0:', shard: id, noWait: true };
  for (const leader of cluster.leaders(META_GROUP)) {
    if (mayPlace && prng.chance(0.3)) cluster.call(leader, 'place', placement, () => undefined);
    else cluster.call(leader, 'manage', { ...request, dryRun: false, forwarded: false }, () => undefined);
  }
}

/** Returns the function that ends the fault. */
export function beginFault(world: ResumableWorld, machine: Machine): () => void {
  const { prng, cluster, network } = world;
  const other = prng.pick(cluster.machines.filter((each) => each !== machine));
  const kind = prng.pick(['kill', 'power', 'stop', 'pause', 'isolate', 'cut', 'transfer'] as const);
  if (kind === 'pause') cluster.pause(machine);
  else if (kind === 'isolate') network.isolate(machine.nodeId);
  else if (kind === 'cut') network.cut(machine.nodeId, other.nodeId);
  else if (kind === 'transfer')
    for (const id of cluster.shardIds) cluster.transfer(machine, id, other.nodeId);
  else if (kind === 'stop') cluster.stop(machine, () => undefined);
  else cluster.crash(machine, kind);
  return () => {
    if (kind === 'stop') world.stepUntil('stopped', 60_000, () => machine.life === null);
    if (machine.life === null) cluster.start(machine);
    cluster.resume(machine);
    network.heal();
  };
}
