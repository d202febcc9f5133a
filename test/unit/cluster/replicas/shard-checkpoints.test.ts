/**
 * Checkpoints triggered by request, by age and by gain, on real hosts. For the CLI, see
 * unit/cli/commands/shard/checkpoint.
 */
import { describe, expect, it } from 'vitest';
import type { ClusterView } from '../../../../src/cluster/membership/cluster-view.js';
import type { Replied, NodeCalls } from '../../../../src/cluster/membership/node-calls.js';
import { ShardCheckpoints } from '../../../../src/cluster/replicas/shard-checkpoints.js';
import type {
  CheckpointResponse,
  ControlFailure,
  WriteCheckpointRequest,
} from '../../../../src/foundation/ports/index.js';
import { RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { TestHosts, type TestNode } from '../../../support/loop/hosts.js';

const GROUP = 1;
const AGE_MS = 60_000;

class Scene {
  readonly hosts = new TestHosts(3);
  readonly sink = new RecordingSink();
  readonly services: ShardCheckpoints[];
  /** Nodes that don't respond to calls. */
  readonly away = new Set<number>();
  private writes = 0;

  constructor(intervalMs = 0, suspect: string | null = null) {
    const { hosts } = this;
    for (const node of hosts.nodes)
      node.addReplica(GROUP, [1, 2, 3], undefined, node.id === 3 ? suspect : null);
    hosts.start();
    hosts.leader(GROUP);
    this.services = hosts.nodes.map((node) => this.serviceOf(node, intervalMs));
  }

  private serviceOf(node: TestNode, intervalMs: number): ShardCheckpoints {
    const { world } = this.hosts;
    const members = [1, 2, 3].map((id) => ({ replica: id, node: id, isLearner: false }));
    const view = {
      replicasOf: (group: number) => (group <= GROUP ? members : []),
    };
    return new ShardCheckpoints({
      host: node.host,
      view: view as unknown as ClusterView,
      clock: node.clock,
      timers: world.timersOf(node.clock),
      intervalMs,
      shrunkBytesMin: Infinity,
      mark: () => undefined,
      calls: {
        ask: (
          id: number,
          method: string,
          request: unknown,
          _deadlineMs: number,
          done: Replied<'writeCheckpoint'>,
        ) => {
          expect(method).toBe('writeCheckpoint');
          const failure: ControlFailure = { code: 'UNAVAILABLE', message: 'nobody there' };
          if (this.away.has(id)) world.timers.soon(() => done(failure, null));
          else this.service(id).write(request as WriteCheckpointRequest, done);
        },
      } as unknown as NodeCalls,
    });
  }

  service(id: number): ShardCheckpoints {
    return this.services[id - 1] as ShardCheckpoints;
  }

  write(count: number): void {
    const leader = this.hosts.leader(GROUP).replica(GROUP);
    for (let i = 0; i < count; i++) {
      const command = setCommand(`key ${this.writes}`, 'x'.repeat(100));
      leader.submitWrite(command, 0, command.length, this.sink, this.writes++);
    }
    this.hosts.world.until(() => this.sink.lines.length === this.writes, 'writes are answered');
    this.hosts.world.until(() => this.hosts.agree(GROUP), 'all have applied them');
  }

  ask(timeoutMs = 5000, group = GROUP): CheckpointResponse | ControlFailure {
    let reply: CheckpointResponse | ControlFailure | null = null;
    this.service(2).checkpoint({ group, timeoutMs }, (failure, response) => {
      expect(reply, 'answered once').toBeNull();
      reply = response ?? failure;
    });
    this.hosts.world.until(() => reply !== null, 'an answer', 20_000);
    return reply as unknown as CheckpointResponse;
  }

  outcomes(): string[] {
    const { replicas } = this.ask() as CheckpointResponse;
    return replicas.map(({ replica, outcome }) => `${replica} ${outcome}`);
  }

  written(): number[] {
    return this.hosts.nodes.map((node) => node.replica(GROUP).checkpoints.written);
  }

  runPolling(ms: number): void {
    for (let past = 0; past < ms; past += 1000) {
      this.hosts.world.run(1000);
      this.hosts.nodes.forEach((node, i) => this.services[i]?.poll(node.clock.monoMs()));
    }
    this.hosts.world.run(1000);
  }
}

describe('checkpoints by request', () => {
  it('are written by every replica, hold everything applied, and are durable', () => {
    const scene = new Scene();
    scene.write(20);
    const applied = scene.hosts.node(1).replica(GROUP).appliedIndex;
    const { group, replicas } = scene.ask() as CheckpointResponse;
    expect([group, replicas.map(({ outcome, index }) => [outcome, index])]).toEqual([
      GROUP,
      [1, 2, 3].map(() => ['written', applied]),
    ]);
    for (const { node, bytes } of replicas) {
      expect(bytes).toBeGreaterThan(2000);
      expect(scene.hosts.node(node).replica(GROUP).checkpoints.pointers[0]?.index).toBe(applied);
    }
    expect(scene.outcomes()).toEqual(['1 current', '2 current', '3 current']);
    expect(scene.written()).toEqual([1, 1, 1]);
  });

  it('that are requested while an older one is being written hold what was applied at the request', () => {
    const scene = new Scene();
    scene.write(20);
    const { checkpoints } = scene.hosts.node(1).replica(GROUP);
    checkpoints.start();
    scene.write(1);
    const applied = scene.hosts.node(1).replica(GROUP).appliedIndex;
    const indexes: number[] = [];
    for (let i = 0; i < 3; i++)
      checkpoints.request((told) => indexes.push(told.kind === 'done' ? told.pointer.index : -1));
    scene.hosts.world.until(() => indexes.length === 3, 'answers');
    for (const index of indexes) expect(index).toBeGreaterThanOrEqual(applied);
    expect(checkpoints.written).toBeLessThanOrEqual(2);
  });

  it('are rejected by a suspect replica, and reported as missing for a replica that does not respond', () => {
    const scene = new Scene(0, 'its log has a gap');
    scene.away.add(1);
    const command = setCommand('a', 'b');
    const leader = scene.hosts.leader(GROUP).replica(GROUP);
    leader.submitWrite(command, 0, command.length, scene.sink, 0);
    scene.hosts.world.until(() => scene.sink.lines.length === 1, 'the write is answered');
    const { replicas } = scene.ask() as CheckpointResponse;
    expect(replicas.map(({ outcome }) => outcome)).toEqual(['unreachable', 'written', 'rejected']);
    expect(replicas[0]?.detail).toBe('nobody there');
    expect(replicas[2]?.detail).toContain('its log has a gap');
  });

  it('that take too long are reported as late, but are still written', () => {
    const scene = new Scene();
    scene.write(5);
    const node = scene.hosts.node(2);
    // Another group's checkpoint is being written for a while.
    let finish = (): void => undefined;
    node.host.queueCheckpoint((done) => (finish = done));
    const { replicas } = scene.ask(1000) as CheckpointResponse;
    expect(replicas.map(({ outcome }) => outcome)).toEqual(['written', 'unreachable', 'written']);
    expect(replicas[1]?.detail).toContain('is queued or still being written');
    finish();
    scene.hosts.world.run(1000);
    expect(scene.outcomes()).toEqual(['1 current', '2 current', '3 current']);
  });

  it('fail for an unknown shard, for the meta group, and for a replica that the node does not have', () => {
    const scene = new Scene();
    for (const group of [0, 7]) {
      expect(scene.ask(1000, group)).toEqual({
        code: 'INVALID_ARGUMENT',
        message: `there is no shard ${group}`,
      });
    }
    let failure: ControlFailure | null = null;
    scene.service(1).write({ group: GROUP, replica: 9, waitMs: 10 }, (told) => (failure = told));
    expect(failure).toMatchObject({ code: 'SHARD_NOT_LOCAL' });
  });

  it('are answered when the node stops', () => {
    const scene = new Scene();
    scene.write(5);
    const { checkpoints } = scene.hosts.node(1).replica(GROUP);
    const told: string[] = [];
    checkpoints.request(({ kind }) => told.push(kind));
    scene.hosts.node(1).host.stop();
    expect(told).toEqual(['rejected']);
    checkpoints.request(({ kind }) => told.push(kind));
    expect(told).toEqual(['rejected', 'rejected']);
  });
});

describe('checkpoints by age', () => {
  it('are written when the newest is too old and entries were applied since, even in quiesced groups', () => {
    const scene = new Scene(AGE_MS);
    scene.write(3);
    scene.runPolling(AGE_MS - 10_000);
    expect(scene.written()).toEqual([0, 0, 0]);
    expect(scene.hosts.leader(GROUP).replica(GROUP).raft.quiesced).toBe(true);
    scene.runPolling(20_000);
    expect(scene.written()).toEqual([1, 1, 1]);
    scene.runPolling(3 * AGE_MS);
    expect(scene.written()).toEqual([1, 1, 1]);
    scene.write(1);
    scene.runPolling(10_000);
    expect(scene.written()).toEqual([2, 2, 2]);
  });

  it('are not written when they are turned off', () => {
    const scene = new Scene(0);
    scene.write(3);
    scene.runPolling(3 * AGE_MS);
    expect(scene.written()).toEqual([0, 0, 0]);
  });
});

describe('checkpoints by gain', () => {
  /** Pretends that the node has applied so much that a restart would take this long to replay it. */
  const owe = (scene: Scene, node: number, replayMs: number): void =>
    scene.hosts
      .node(node)
      .replica(GROUP)
      .checkpoints.onApplied(replayMs * 10_000, replayMs);

  it('are written when they shorten a restart by at least twice their cost', () => {
    const scene = new Scene(AGE_MS);
    scene.write(3);
    owe(scene, 1, 40);
    owe(scene, 2, 20);
    scene.runPolling(5000);
    expect(scene.written()).toEqual([1, 0, 0]);
  });

  it('take 1% of the time', () => {
    const scene = new Scene(AGE_MS);
    const { clock } = scene.hosts.node(1);
    const beganMs = clock.monoMs();
    for (let i = 0; i < 100; i++) {
      scene.write(1);
      owe(scene, 1, 35);
      scene.hosts.world.run(100);
      scene.service(1).poll(clock.monoMs());
    }
    scene.hosts.world.run(1000);
    const written = scene.written()[0] ?? 0;
    const most = (clock.monoMs() - beganMs) / 1500 + 1;
    expect(written).toBeGreaterThan(most / 2);
    expect(written).toBeLessThanOrEqual(most);
  });

  it('count while one is being written, since a node that stops waits for it', () => {
    const scene = new Scene(AGE_MS);
    scene.write(3);
    owe(scene, 1, 100);
    const { checkpoints } = scene.hosts.node(1).replica(GROUP);
    checkpoints.start();
    expect([checkpoints.isWriting, checkpoints.gain > 1]).toEqual([true, true]);
    scene.hosts.world.run(1000);
    expect([checkpoints.isWriting, checkpoints.gain > 1]).toEqual([false, false]);
  });

  it('are not written when checkpoints by age are turned off', () => {
    const scene = new Scene(0);
    scene.write(3);
    owe(scene, 1, 1000);
    scene.runPolling(5000);
    expect(scene.written()).toEqual([0, 0, 0]);
  });
});
