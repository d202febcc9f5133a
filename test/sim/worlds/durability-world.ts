/**
 * Three nodes under write load, for the durability campaigns (docs/internals/testing.md#durability-campaigns). Each
 * round cuts the power or flips a bit, waits until the cluster has recovered, and reads every key. It throws on a lost
 * write, an incorrect reply or a safety violation.
 */
import assert from 'node:assert/strict';

import { must, Prng } from '../../../src/foundation/base/index.js';
import { whatIsMissing } from '../checks/converge.js';
import type { Mark, Marks } from '../checks/marks.js';
import { ChainedWriter } from '../clients/chained-writer.js';
import type { RespReply } from '../clients/resp-replies.js';
import { LogDamage } from '../faults/log-damage.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from './plain-world.js';

const SHARDS = 2;
const WRITERS = 6;
const TIMEOUT_MS = 60_000;
/** The pause between a writer's commands while the cluster recovers. */
const SLOW_PACE_MS = 150;

/** What a disk may be doing when the power is cut. */
const DISK_WORK = {
  'journal write': /^write \S+\/journal /,
  'drain of entries': /^write \S+\/entries-/,
  'drain of the state': /^write \S+\/state /,
  'new or removed generation': /^(folder|remove) \S+\/entries-|^sync \S+\/log$/,
  checkpoint: /^(write|sync|rename) \S+\/checkpoints\//,
} as const;
export type DiskWork = keyof typeof DISK_WORK;
export const DISK_WORKS = Object.keys(DISK_WORK) as DiskWork[];

/** Functions that flip a bit in each location. They return false if there is nothing to corrupt yet. */
const FLIPS = {
  journal: (log, prng) => (prng.chance(0.05) ? log.flipJournalHeader(prng) : log.flipJournalBatch(prng)),
  state: (log, prng) => (prng.chance(0.25) ? log.flipStateLog(prng) : log.flipStateRecord(prng, 'any')),
  generation: (log, prng) => (prng.chance(0.25) ? log.flipGenerationLog(prng) : log.flipEntry(prng)),
  // One intact slot is enough to recover, so both slots are corrupted half of the time.
  watermark: (log, prng) =>
    prng.pick([[0], [1], [0, 1], [0, 1]]).every((slot) => log.flipWatermark(prng, slot)),
  checkpoint: (_, prng, { disk }) => {
    const files = disk.filesBelow('/data/checkpoints').filter((path) => path.endsWith('.ckpt'));
    return files.length > 0 && disk.corruptFile(prng.pick(files));
  },
} satisfies Record<string, (log: LogDamage, prng: Prng, machine: Machine) => boolean>;
export type Place = keyof typeof FLIPS;
export const PLACES = Object.keys(FLIPS) as Place[];

/**
 * `harmless` means that the node detected nothing and didn't need the corrupt data. `rejected` means that the node
 * refused to start and was replaced.
 */
export type FlipOutcome = 'detected' | 'rejected' | 'harmless';
const SIGNS_OF_DAMAGE: readonly Mark[] = [
  'suspect_found',
  'fell_silent',
  'damaged_record',
  'checkpoint_fallback',
];

export class DurabilityWorld extends PlainWorld {
  private readonly prng: Prng;
  private readonly clients: readonly ChainedWriter[];

  constructor(
    seed: number,
    private readonly marks: Marks,
  ) {
    // With infrequent checkpoints, the logs span many generations.
    super(SHARDS, seed, { checkpointEntries: seed % 2 === 0 ? 40 : 200 });
    this.prng = new Prng(seed).stream('campaign');
    this.clients = Array.from(
      { length: WRITERS },
      (_, i) => new ChainedWriter(this, this.prng.stream(`writer ${i}`), `w${i}`),
    );
    this.cluster.marks = marks;
  }

  get acknowledged(): number {
    return this.clients.reduce((sum, client) => sum + client.acknowledged, 0);
  }

  /**
   * Cuts power to all nodes while a disk is doing the work given by `during`. With `isRepeated`, cuts it again while a
   * node drains its recovered journal. Returns all disk work that was in flight at the first power cut.
   */
  cutPower(during: DiskWork, isRepeated: boolean): DiskWork[] {
    const before = this.replicasOf(this.machines);
    this.load();
    this.stepUntil(during, TIMEOUT_MS, () => this.isBusyWith(during));
    const hit = DISK_WORKS.filter((work) => this.isBusyWith(work));
    this.crashAll();
    this.startAll();
    if (isRepeated) {
      this.stepUntil('recovery', TIMEOUT_MS, () => this.isBusyWith('drain of the state'));
      this.crashAll();
      this.startAll();
    }
    this.heal();
    assert.equal(this.signsOfDamage, 0, 'a power cut alone was taken for damage');
    assert.deepEqual(this.replicasOf(this.machines), before);
    return hit;
  }

  /**
   * Stops one node under load, or cuts power to all nodes, and then flips a bit on that node's disk. Returns null if
   * there was nothing to flip.
   */
  flipBit(place: Place): FlipOutcome | null {
    const { cluster, prng } = this;
    const victim = prng.pick(this.machines);
    const others = this.machines.filter((machine) => machine !== victim);
    const before = this.replicasOf(others);
    const signs = this.signsOfDamage;
    this.load();
    if (prng.chance(0.25)) this.crashAll();
    else cluster.crash(victim, prng.pick(['kill', 'power'] as const));
    const isFlipped = FLIPS[place](new LogDamage(victim.disk), prng, victim);
    victim.isDamaged ||= isFlipped;
    this.startAll();
    this.heal();
    assert.deepEqual(this.replicasOf(others), before, 'a replica on an intact disk was replaced');
    if (!victim.isLeftOut) return isFlipped ? (this.signsOfDamage > signs ? 'detected' : 'harmless') : null;
    this.replace(victim);
    return 'rejected';
  }

  private get machines(): Machine[] {
    return this.cluster.machines.filter(({ isLeftOut }) => !isLeftOut);
  }

  private get signsOfDamage(): number {
    return SIGNS_OF_DAMAGE.reduce((sum, mark) => sum + (this.marks.counts.get(mark) ?? 0), 0);
  }

  private isBusyWith(work: DiskWork): boolean {
    return this.cluster.machines.some(({ disk }) => disk.isBusyWith(DISK_WORK[work]));
  }

  private replicasOf(machines: readonly Machine[]): string[][] {
    return machines.map((machine) =>
      must(this.cluster.status(machine), 'status')
        .replicas.map(({ group, replica }) => `${group}/${replica}`)
        .sort(),
    );
  }

  private startClients(pauseMs: number): void {
    const { machines } = this;
    this.clients.forEach((client, i) => client.start(machines[i % machines.length] as Machine, pauseMs));
  }

  /** Returns with writes in flight. */
  private load(): void {
    const wanted = this.acknowledged + this.prng.between(20, 150);
    this.startClients(0);
    this.stepUntil('writes', TIMEOUT_MS, () => this.acknowledged >= wanted);
  }

  private crashAll(): void {
    for (const machine of this.machines) this.cluster.crash(machine, 'power');
  }

  private startAll(): void {
    for (const machine of this.machines) this.cluster.start(machine);
  }

  /** Clients keep writing while the cluster recovers, so they would see any incorrect reply from a corrupt replica. */
  private heal(): void {
    const { cluster } = this;
    this.run(20);
    this.startClients(SLOW_PACE_MS);
    this.until('healed', TIMEOUT_MS, () => {
      assert.equal(cluster.failure, null);
      return whatIsMissing(cluster);
    });
    for (const client of this.clients) client.stop();
    this.readAll();
  }

  private readAll(): void {
    const replies = this.ask(...this.clients.map(({ keys }) => ['MGET', ...keys]));
    this.clients.forEach((client, i) => {
      const reply = JSON.parse(replies[i] ?? '') as RespReply;
      assert.ok(reply.kind === 'array' && reply.items.length === client.keys.length, replies[i]);
      reply.items.forEach((item, k) => {
        assert.ok(item.kind === 'bulk', replies[i]);
        client.check(client.keys[k] as string, item.text);
      });
    });
  }

  /**
   * Replaces a node as an operator would, by starting a node with an empty disk at the same addresses and removing the
   * old node.
   */
  private replace(gone: Machine): void {
    const { cluster } = this;
    const added = cluster.add(gone);
    this.until('joined', TIMEOUT_MS, () => (cluster.status(added)?.nodeId ? null : 'no node id'));
    const reply = this.manage({ action: 'remove', node: gone.nodeId });
    assert.ok(typeof reply !== 'string' && reply.plan !== null, JSON.stringify(reply));
    this.settle(({ nodes }) => nodes.find(({ id }) => id === gone.nodeId)?.state === 'removed');
    this.heal();
  }
}
