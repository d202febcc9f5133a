/** A cluster under a light load and with synchronized clocks, in which tests check everything that `quorate doctor` says. */
import { expect } from 'vitest';

import { must, Prng } from '../../../src/foundation/base/index.js';
import type { Finding, FindingKind } from '../../../src/operations/findings/finding.js';
import type { ClusterEvent } from '../../../src/foundation/ports/index.js';
import type { Machine } from '../world/cluster.js';
import { WORLD } from '../world/loop.js';
import { DoctorWorld } from './doctor-world.js';
import { ScriptedClient } from './proxy-world.js';

const LOAD_MS = 200;
const KEY_COUNT = 100;
const POLL_MS = 2_000;
const NAMED_MS_MAX = 60_000;
/** Findings cover the last minute, and the cluster may need a moment to recover. */
const QUIET_MS_MAX = 80_000;

export class DiagnosisWorld extends DoctorWorld {
  /** How far a machine's clock is ahead. The other clocks are correct. */
  readonly clockErrorsMs = new Map<Machine, () => number>();
  readonly prng = new Prng(1);
  isLoaded = true;
  private readonly clients = new Map<Machine, ScriptedClient>();
  private readonly epochMs = this.cluster.usualWallMs() - this.loop.now();
  private turn = 0;

  /** A cluster with two shards and no findings. */
  static async start(nodes = 3): Promise<DiagnosisWorld> {
    const world = new DiagnosisWorld(2, 1, { nodes, checkpointEntries: 200 });
    world.cluster.wasRemoved = () => true;
    world.tick();
    world.run(3_000);
    await world.expectNothing();
    return world;
  }

  /** A shard's leader other than the first node, to which the helpers send their commands. */
  get leader(): Machine {
    return must(
      [1, 2].map((shard) => this.leaderOf(shard)).find(({ index }) => index > 0),
      'leader',
    );
  }

  /** Delays what the node sends to other nodes. */
  delayFrames(machine: Machine, delayMs: (() => number) | null): void {
    const peers = this.network.peerWorld.all.find(({ owner }) => owner === machine.life?.owner);
    must(peers, 'peers').extraDelayMs = delayMs;
  }

  /**
   * Waits until the doctor reports the cause, once, and nothing else except for its `effects` and failing or hanging commands. It
   * must still say so a moment later.
   */
  async expectCause(kind: FindingKind, what: RegExp | string, effects: FindingKind[] = []): Promise<Finding> {
    const allowed = [...effects, 'commands_failing', 'commands_hanging'].filter((effect) => effect !== kind);
    const causes = async (): Promise<Finding[]> =>
      must(await this.examine(), 'findings').filter((finding) => !allowed.includes(finding.kind));
    const endMs = this.loop.now() + NAMED_MS_MAX;
    while ((await causes()).map((finding) => finding.kind).join() !== kind && this.loop.now() < endMs)
      this.run(POLL_MS);
    this.run(3 * POLL_MS);
    const found = await causes();
    expect(found).toMatchObject([{ kind }]);
    expect(found[0]?.what).toMatch(what);
    return found[0] as Finding;
  }

  async expectNothing(): Promise<void> {
    expect(await this.examine()).toEqual([]);
  }

  /** Waits until the doctor reports nothing, and checks that this is the truth. */
  async expectRecovery(): Promise<void> {
    const endMs = this.loop.now() + QUIET_MS_MAX;
    while ((await this.examine())?.length !== 0 && this.loop.now() < endMs) this.run(POLL_MS);
    this.run(3 * POLL_MS);
    await this.expectNothing();
    expect(this.ask(['MSET', 'a', '1', 'b', '1']).join()).toContain('OK');
    expect(this.cluster.failure).toBeNull();
  }

  /** Runs a command that starts a plan. The doctor must report nothing, except for `expected`, until all plans are done. */
  async expectQuietPlan(words: string, ...expected: FindingKind[]): Promise<void> {
    await this.json(`${words} --yes --no-wait`);
    const plans = (): string[] => this.checkers.truth.state?.plans.map(({ state }) => state) ?? [];
    const endMs = this.loop.now() + NAMED_MS_MAX;
    do {
      expect((await this.examine())?.filter(({ kind }) => !expected.includes(kind))).toEqual([]);
      this.run(100);
    } while (plans().some((state) => state !== 'done') && this.loop.now() < endMs);
    expect(new Set(plans())).toEqual(new Set(['done']));
  }

  async events(): Promise<readonly ClusterEvent[]> {
    return (await this.json<{ events: ClusterEvent[] }>('events --limit 2000')).events;
  }

  /** The texts of all `election` events, one per line. */
  async elections(): Promise<string> {
    return (await this.events()).flatMap(({ kind, text }) => (kind === 'election' ? [text] : [])).join('\n');
  }

  disconnectClients(): void {
    for (const { stream } of this.clients.values()) stream.destroy();
    this.clients.clear();
  }

  /** Sets the clocks, and has the next node's client write a key and look up sessions that don't exist. */
  private tick(): void {
    const { loop, cluster, prng } = this;
    loop.schedule(WORLD, LOAD_MS, () => this.tick());
    for (const machine of cluster.machines) {
      const errorMs = this.clockErrorsMs.get(machine)?.() ?? 0;
      machine.clock.wallOffsetMs += Math.round(this.epochMs + loop.now() + errorMs - machine.clock.wallMs());
    }
    const machine = cluster.machines[this.turn++ % cluster.machines.length] as Machine;
    if (!this.isLoaded || machine.life === null) return;
    let client = this.clients.get(machine);
    if (client?.isClosed !== false)
      this.clients.set(machine, (client = new ScriptedClient(this, cluster.addresses[machine.index] ?? '')));
    const sessions = Array.from({ length: 4 }, () => `session:{s}${prng.u32()}`);
    client.send(`SET user:${prng.below(KEY_COUNT)} value`, `MGET ${sessions.join(' ')}`);
  }
}
