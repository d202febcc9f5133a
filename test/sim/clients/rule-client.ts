/**
 * A simulated client that changes prefix rules, and writes more keys than the rules allow. It ignores replies. Instead,
 * the run compares the replicas' hashes and checks each rule's usage (checks/rule-usage.ts). The other clients must be
 * unaffected.
 */
import { must, type Prng } from '../../../src/foundation/base/index.js';
import type { SimCluster } from '../world/cluster.js';
import type { Owner } from '../world/loop.js';
import type { ClientWorld } from './clients.js';
import { encodeRequest } from './resp-replies.js';

const PREFIXES = ['ruled:', 'ruled:a', 'ruled:{b}'];
/** The empty string removes the rule. */
const RULES = [
  '',
  'max-memory=1kb',
  'max-memory=2kb ttl=2s',
  'max-memory=1kb evict=lru',
  'max-memory=2kb evict=lfu',
  'max-memory=1kb evict=volatile-lru',
  'ttl=500ms',
  'evict=never',
];
/** Only in runs with a cold tier. */
const TIER_RULES = [
  'max-memory=1kb max-disk=1kb',
  'max-memory=1kb max-disk=2kb evict=lfu',
  'max-disk=1kb evict=volatile-lru',
];
const RULE_CHANCE = 0.3;
const BURST_COMMANDS = 6;
const BURST_MS = 200;

export function isRuledKey(key: string): boolean {
  return key.startsWith('ruled:');
}

/**
 * Sets a cold tier rule for all keys. The returned function describes what is missing, or returns null once all
 * replicas have the rule.
 */
export function startTier(cluster: SimCluster, value: string): () => string | null {
  let mustAsk = true;
  let problem = 'the cold tier is not in force';
  return () => {
    if (mustAsk) {
      mustAsk = false;
      cluster.call(
        must(cluster.machines[0], 'machine'),
        'config',
        { action: 'set', name: 'rule:*', value },
        (failure) => {
          mustAsk = failure !== null;
          problem = failure?.message ?? problem;
        },
      );
    }
    const kvs = cluster.machines.flatMap(({ life }) => life?.kvs ?? []);
    return kvs.length > 0 && kvs.every(({ rules }) => rules.hasTier) ? null : problem;
  };
}

export class SimRuleClient {
  readonly owner: Owner;
  idle = false;

  constructor(
    private readonly world: ClientWorld,
    private readonly cluster: SimCluster,
    private readonly prng: Prng,
    private readonly options: { readonly hasTier: boolean; readonly hasIndexes?: boolean },
  ) {
    this.owner = world.loop.owner();
  }

  /** Repeatedly sends a burst of commands over a new connection. */
  start(): void {
    const { world, prng, owner } = this;
    if (prng.chance(RULE_CHANCE)) this.changeRule();
    const ignore = (): void => undefined;
    const stream = world.connect(owner, prng.pick(world.addresses), {
      onData: ignore,
      onDrain: ignore,
      onClose: ignore,
    });
    for (let i = 0; i < BURST_COMMANDS; i++) stream.write(encodeRequest(this.drawCommand()));
    world.loop.schedule(owner, BURST_MS, () => {
      stream.destroy();
      if (!this.idle) this.start();
    });
  }

  stop(): void {
    this.idle = true;
  }

  private changeRule(): void {
    const { cluster, prng } = this;
    const rule = prng.pick(this.options.hasTier ? [...RULES, ...TIER_RULES] : RULES);
    const value = this.options.hasIndexes === true && prng.chance(0.5) ? `${rule} ordered=true`.trim() : rule;
    const request = {
      action: value === '' ? 'reset' : 'set',
      name: `rule:${prng.pick(PREFIXES)}*`,
      value,
    } as const;
    cluster.call(prng.pick(cluster.machines), 'config', request, () => undefined);
  }

  private drawCommand(): string[] {
    const { prng } = this;
    const drawKey = (): string => prng.pick(PREFIXES) + prng.below(10);
    const [key, other, value] = [drawKey(), drawKey(), 'v'.repeat(prng.below(200))];
    return prng.pick([
      ['SET', key, value],
      ['SET', key, value, 'PX', '1000'],
      ['MSET', key, value, other, value],
      ['APPEND', key, value],
      ['RENAME', key, other],
      ['MOVE', key, '5'],
      ['DEL', key],
    ]);
  }
}
