/**
 * Runs the same workloads and faults directly and through the proxy (docs/internals/testing.md). A run is a series of
 * phases. The seed modulo 3 selects its kind: no faults, faults on three nodes, or five nodes whose shards also lose their
 * majorities one at a time.
 */
import assert from 'node:assert/strict';

import { hasSlots, Prng } from '../../../src/foundation/base/index.js';
import type { Host } from '../../../src/replication/host/index.js';
import type { LocalState } from '../../../src/shard/kv/commands/command-context.js';
import { SessionState, type Session } from '../../../src/shard/kv/sessions/session.js';
import { isPlanFinished } from '../../../src/cluster/meta/index.js';
import { SessionKind } from '../../../src/shard/protocol/index.js';
import { beginFault, moveKeys, startLossyProxy, type LossyProxy } from '../resumable/faults.js';
import { ResumableWorld } from '../resumable/resumable-world.js';
import type { Machine } from '../world/cluster.js';
import { checkCounter, checkJobs, checkJournals, checkMessages } from './audit.js';
import { Clients } from './clients.js';
import { PASSWORD, type Side } from './connection.js';
import { DEADLINE_MS, Rules } from './rules.js';

const PHASES = 3;
const HOUR_MS = 3_600_000;
const RECOVERY_MS_MAX = 60_000;
/** By then, the nodes have elected their leaders, and have noticed which nodes are gone. */
const NOTICED_MS = 5_000;

export interface ComparisonReport {
  readonly phases: string[];
  readonly reconnects: number;
  readonly sides: Readonly<Record<string, { commands: number; errors: number; closed: number }>>;
}

class Comparison {
  readonly phases: string[] = [];
  private readonly world: ResumableWorld;
  private readonly prng: Prng;
  private readonly proxy: LossyProxy;
  private readonly rules: Rules;
  private readonly sides: readonly [Side, Side];
  private readonly clients: Clients;
  private readonly hasFaults: boolean;
  private readonly hasFiveNodes: boolean;
  /** The proxy's reconnects that faults explain. */
  private reconnectsMax = 0;
  private readonly longReplyBytesMax: number;
  /** The result of `fullSessions` at the end of the last fault. */
  private stranded: string[] = [];
  /** When the cluster had recovered from the last fault. */
  private recoveredMs = 0;
  /** The sessions that were open then. A node that dies takes the sessions with it that it was about to close. */
  private excusedSessions = new Set<number>();

  constructor(seed: number) {
    const setup = new Prng(seed).stream('setup');
    const isTiny = setup.chance(0.5);
    this.longReplyBytesMax = isTiny ? 8192 : 65_536;
    this.hasFaults = seed % 3 !== 0;
    this.hasFiveNodes = seed % 3 === 2;
    const world = (this.world = new ResumableWorld(
      this.hasFiveNodes ? 3 : 1 + setup.below(3),
      seed,
      { longReplyBytesMax: this.longReplyBytesMax, sessionsMax: 256 },
      isTiny ? 16_384 : undefined,
      this.hasFiveNodes ? 5 : 3,
    ));
    const prng = (this.prng = world.prng);
    world.set('internal.retireAfterMs', '0');
    if (prng.chance(0.5)) world.set('rule:jobs*', 'redeliver=true');
    if (this.hasFiveNodes) world.settle(({ shards }) => shards[0]?.replicas.length === 5);
    for (const user of ['app', 'slow'])
      world.ask(`ACL SETUSER ${user} on >${PASSWORD} ~* &* +@all`.split(' '));
    world.run(500);
    this.proxy = startLossyProxy(world, isTiny ? { heldReplyBytesMax: 4000 } : {});
    const rules = (this.rules = new Rules(world));
    const twinReplies: Side['twinReplies'] = new Map();
    const side = (name: Side['name'], database: number, addresses: string[]): Side => ({
      ...{ name, database, addresses, world, rules, twinReplies },
      ...{ calls: [], connections: [] },
    });
    const database = prng.below(2);
    this.sides = [
      side('proxied', database, [this.proxy.address]),
      side('direct', 1 - database, world.cluster.addresses),
    ];
    const sizes = isTiny ? { elementBytes: 1500, largeBytes: 6000 } : { elementBytes: 0, largeBytes: 20_000 };
    this.clients = new Clients(this.sides, prng, sizes);
  }

  private get reconnects(): number {
    return this.proxy.metrics.sum('proxy_reconnects_total');
  }

  run(): ComparisonReport {
    const { prng, clients } = this;
    for (let left = PHASES; left > 0; left--) {
      if (this.hasFaults) this.faults();
      if (!this.hasFaults || prng.chance(0.4)) this.calm();
    }
    this.note('end');
    for (let i = 0; i < 5; i++) clients.visit();
    clients.readAll();
    this.untilAnswered();
    this.wait(3000);
    for (const side of this.sides) {
      checkJournals(side);
      checkCounter(side);
      checkMessages(side);
      // A direct connection loses the pops whose replies die with its node.
      checkJobs(side, side.name === 'proxied' ? 0 : this.recoveredMs);
    }
    for (const connection of clients.open) connection.leave();
    this.world.run(3000);
    const leaked = this.openSessions().filter((session) => !this.excusedSessions.has(session));
    assert.ok(leaked.length === 0, `${new Set(leaked).size} sessions of closed clients are still open`);
    assert.equal(this.world.cluster.failure, null);
    return this.report();
  }

  /** Events that aren't faults. */
  private calm(): void {
    const { world, prng } = this;
    const { cluster } = world;
    this.note('calm');
    this.disturb();
    const endStall = prng.chance(0.7) ? this.clients.stall() : null;
    if (endStall !== null) this.note('stall');
    for (const id of cluster.shardIds)
      for (const leader of cluster.leaders(id))
        cluster.transfer(leader, id, prng.pick(cluster.machines).nodeId);
    this.work(1000, 100);
    if (prng.chance(0.5)) this.stepClocks();
    this.work(prng.pick([200, 12_000]), 1000);
    endStall?.();
    this.untilAnswered();
    this.rules.isUserStalled = false;
  }

  /** One or more faults in a row, and the recovery from them. */
  private faults(): void {
    const { prng, rules } = this;
    const kind = prng.pick(
      this.hasFiveNodes ? ['node', 'shard', 'shard'] : ['node', 'node', 'restart', 'outage'],
    );
    if (kind === 'shard') this.loseShard();
    else if (kind === 'outage') this.loseCluster();
    else {
      for (let left = 1 + prng.below(2); left > 0; left--) {
        this.disturb();
        this.beginFaults();
        if (prng.chance(0.5)) this.loseReplies();
        if (kind === 'restart') this.restart();
        else this.failNode();
        this.work(20, 4);
        this.until('ready', () => this.world.cluster.ready);
      }
    }
    this.untilAnswered();
    this.wait(NOTICED_MS);
    this.untilAnswered();
    rules.outage = null;
    rules.isCalm = true;
    this.recoveredMs = this.world.loop.now();
    this.excusedSessions = new Set(this.openSessions());
    this.stranded = this.fullSessions();
    this.reconnectsMax = this.reconnects;
  }

  private beginFaults(): void {
    this.rules.isCalm = false;
    this.reconnectsMax = Infinity;
  }

  /** May begin a slot migration and step the clocks, and leaves commands in flight. */
  private disturb(): void {
    const { prng } = this;
    if (prng.chance(0.6)) moveKeys(this.world, !this.hasFiveNodes);
    if (prng.chance(0.4)) this.stepClocks();
    this.work(prng.below(400), 100);
    this.work(15, 4);
  }

  /** Sets some or all clocks wrong, or corrects them. */
  private stepClocks(): void {
    const { prng } = this;
    const { machines } = this.world.cluster;
    const isWrong = machines.some(({ clock }) => clock.wallOffsetMs !== 0);
    const offsetMs = isWrong && prng.chance(0.7) ? 0 : prng.pick([HOUR_MS, HOUR_MS, -HOUR_MS, 60_000]);
    const chance = prng.pick([0.5, 1, 1]);
    this.note(`clocks ${offsetMs / 1000}`);
    for (const { clock } of machines) if (prng.chance(chance)) clock.wallOffsetMs = offsetMs;
  }

  private loseReplies(): void {
    const breakLinks = this.proxy.loseReplies();
    this.note('links');
    this.work(this.prng.below(40), 10);
    breakLinks();
    this.work(this.prng.below(40), 10);
  }

  private failNode(): void {
    const { world, prng } = this;
    const { machines } = world.cluster;
    const machine = prng.pick(
      prng.chance(0.5) && this.usedMachines.length > 0 ? this.usedMachines : machines,
    );
    this.note(`fault ${machine.name}`);
    const endFault = beginFault(world, machine);
    this.work(10, 4);
    this.work(prng.pick([50, 1500, 7000]), 700);
    endFault();
  }

  /** All nodes restart, in less time than any timeout. So the proxy has to hide it. */
  private restart(): void {
    this.note('restart');
    const start = this.kill(this.world.cluster.machines);
    if (this.prng.chance(0.3)) this.stepClocks();
    this.work(this.prng.below(2000), 500);
    start();
  }

  private loseCluster(): void {
    const { prng } = this;
    const machines = this.world.cluster.machines.slice(prng.below(2));
    this.disturb();
    this.beginFaults();
    this.note(`outage of ${machines.length}`);
    this.rules.outage = { shards: 'all', hasMoved: true };
    const start = this.kill(machines);
    this.work(prng.pick([12_000, DEADLINE_MS + 2000]), 3000);
    start();
    this.until('ready', () => this.world.cluster.ready);
  }

  /** Kills two nodes, if possible so that one shard has no majority and another one has. */
  private loseShard(): void {
    const { world, prng, rules } = this;
    const { cluster, checkers } = world;
    this.until('the plans', () => checkers.truth.state?.plans.every(isPlanFinished) === true);
    this.work(15, 4);
    const shards = checkers.truth.state?.shards ?? [];
    const choices = cluster.machines.flatMap((a, i) =>
      cluster.machines.slice(i + 1).map((b) => {
        const isKilled = ({ node }: { node: number }): boolean => node === a.nodeId || node === b.nodeId;
        const lost = shards.filter(({ replicas }) => 2 * replicas.filter(isKilled).length >= replicas.length);
        return { machines: [a, b], lost: lost.map(({ id }) => id) };
      }),
    );
    const partial = choices.filter(({ lost }) => lost.length > 0 && lost.length < shards.length);
    const { machines, lost } = prng.pick(partial.length > 0 ? partial : choices);
    // A node that hears no majority of any shard sends its clients away. A merged shard has no keys, and doesn't count.
    const hasMoved =
      shards.filter(hasSlots).every(({ id }) => lost.includes(id)) ||
      machines.some((each) => this.usedMachines.includes(each));
    const outage = { shards: lost, hasMoved };
    this.beginFaults();
    this.note(`lost the shards [${lost.join()}]${outage.hasMoved ? ', moved' : ''}`);
    rules.outage = outage;
    if (!outage.hasMoved) this.reconnectsMax = this.reconnects;
    const start = this.kill(machines);
    this.work(NOTICED_MS, 700);
    if (prng.chance(0.3)) {
      outage.hasMoved = true;
      this.beginFaults();
      this.loseReplies();
    }
    this.work(prng.pick([5000, 12_000]), 1000);
    // Pops are held for a while after a subscriber was closed.
    const holdsPops = this.proxy.proxy.popHold.isActive;
    const probe = this.clients.probe(
      ({ command, keys }) =>
        !lost.includes(world.shardOfKey(keys[0] ?? '')) && !(holdsPops && command.startsWith('LPOP')),
    );
    const full = this.fullSessions();
    this.wait(1000);
    if (!this.isStillFull(full))
      assert.equal(
        probe.waiting[0]?.step.command,
        undefined,
        'a new connection has to wait for a lost shard',
      );
    this.beginFaults();
    start();
    this.until('ready', () => cluster.ready);
  }

  /** Returns the function that starts the machines again. */
  private kill(machines: readonly Machine[]): () => void {
    const { cluster } = this.world;
    for (const machine of machines) cluster.crash(machine, this.prng.pick(['kill', 'power'] as const));
    return () => machines.forEach((machine) => cluster.start(machine));
  }

  private get usedMachines(): Machine[] {
    const { machines, addresses } = this.world.cluster;
    const used = this.proxy.proxy.nodes.all.filter(({ users }) => users > 0).map(({ address }) => address);
    return machines.filter((_, i) => used.includes(addresses[i] as string));
  }

  private openSessions(): number[] {
    return this.sessions().map(({ session }) => session);
  }

  /** Names the sessions that hold a user's whole share of a shard. A name changes when its session releases replies. */
  private fullSessions(): string[] {
    return this.sessions()
      .filter(({ longBytes }) => 2 * longBytes >= this.longReplyBytesMax)
      .map(({ session, lowest }) => `${session} ${lowest}`);
  }

  private isStillFull(names: readonly string[]): boolean {
    return names.length > 0 && this.fullSessions().some((name) => names.includes(name));
  }

  private sessions(): Session[] {
    const nodes = this.world.cluster.machines.flatMap(({ life }) => life?.node ?? []);
    return (nodes as unknown as { clusterNode: { host: Host } | null }[])
      .flatMap(({ clusterNode }) =>
        this.world.cluster.shardIds.flatMap((id) => clusterNode?.host.replica(id) ?? []),
      )
      .flatMap(({ machine }) => [...(machine as unknown as LocalState).state.sessions.values()])
      .filter(({ kind, state }) => kind === SessionKind.connection && state === SessionState.open);
  }

  private work(ms: number, restMsMax: number): void {
    const { loop } = this.world;
    for (const endMs = loop.now() + ms; loop.now() < endMs; this.wait(this.prng.unit() * restMsMax))
      this.clients.act();
  }

  private wait(ms: number): void {
    for (let leftMs = ms; leftMs > 0; leftMs -= 200) {
      if (this.isStillFull(this.stranded)) this.rules.strandedAtMs = this.world.loop.now();
      this.clients.maintain();
      this.world.run(Math.min(leftMs, 200));
      assert.ok(this.reconnects <= this.reconnectsMax, 'the proxy reconnected although its node was fine');
    }
  }

  private until(what: string, isThere: () => boolean, describe = (): string => what): void {
    const { loop } = this.world;
    for (const endMs = loop.now() + RECOVERY_MS_MAX; !isThere(); this.wait(50))
      if (loop.now() > endMs) assert.fail(`still waiting for ${describe()}`);
  }

  private untilAnswered(): void {
    const { clients } = this;
    this.until(
      '',
      () => clients.unanswered === undefined,
      () => clients.unanswered?.command.slice(0, 60) ?? '',
    );
  }

  private note(phase: string): void {
    this.phases.push(`${(this.world.loop.now() / 1000).toFixed(1)} ${phase}`);
  }

  private report(): ComparisonReport {
    const sides = this.sides.map(({ name, calls, connections }) => {
      const errors = calls.filter(({ outcome, reply }) => outcome !== 'ran' && reply !== '').length;
      const closed = connections.filter(({ wasDropped }) => wasDropped).length;
      return [name, { commands: calls.length, errors, closed }] as const;
    });
    return { phases: this.phases, reconnects: this.reconnects, sides: Object.fromEntries(sides) };
  }

  /** Frees the nodes' memory, and adds the phases and the proxy's last log lines to a failure. */
  end(error?: unknown): void {
    this.world.cluster.endRun();
    if (error instanceof Error)
      error.message += `\n${[this.phases.join('; '), ...this.proxy.log.tail().slice(-5)].join('\n')}`;
  }
}

/** Throws an `AssertionError` if a rule is broken. */
export function runComparison(seed: number): ComparisonReport {
  const comparison = new Comparison(seed);
  try {
    const report = comparison.run();
    comparison.end();
    return report;
  } catch (error) {
    comparison.end(error);
    throw error;
  }
}
