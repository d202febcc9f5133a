/** What the scripted scenarios for reads at followers share. */
import assert from 'node:assert/strict';

import { must } from '../../../src/foundation/base/index.js';
import type { Message, Raft } from '../../../src/replication/raft/index.js';
import type { Machine } from '../world/cluster.js';
import { MODES, ReadWorld, type Connection, type Mode } from './read-world.js';

type Options = ConstructorParameters<typeof ReadWorld>[2];

/** A writer at the leader of shard 1, and a reader at a node that leads no shard. With `zones`, `follower` is that node's neighbor. */
export class Stage {
  readonly world: ReadWorld;
  readonly follower: Machine;
  /** The reader's node. */
  readonly entry: Machine;
  readonly writer: Connection;
  readonly reader: Connection;

  constructor(seed: number, mode: Mode, options: Options = {}, prepare?: (world: ReadWorld) => void) {
    const world = (this.world = new ReadWorld(seed, mode, options));
    prepare?.(world);
    const outsider = options.zones === undefined ? null : world.outsider;
    const leaders = world.cluster.shardIds.map((shard) => world.leaderOf(shard));
    this.follower =
      outsider?.neighbors[0] ??
      must(
        world.followers.find((machine) => !leaders.includes(machine)),
        'a follower',
      );
    this.entry = outsider?.machine ?? this.follower;
    this.writer = world.connect(world.leader);
    this.reader = world.connect(this.entry);
  }

  /** Lets the follower apply these writes, and get a lease if there are any. */
  setUp(...writes: string[]): void {
    this.writer.ask('FLUSHALL', ...writes);
    for (let i = 0; i < 3; i++) {
      this.world.run(60);
      this.reader.ask('GET b');
    }
  }

  whileHung(run: () => void): void {
    const resume = this.world.hang(this.follower);
    run();
    resume();
  }

  expectRead(read: string, expected: string, after: string): void {
    const reply = this.reader.ask(read);
    assert.equal(reply, expected, `${read} returned ${reply} after ${after.slice(0, 80)}`);
  }
}

export function inBothModes(scenario: (stage: Stage) => void, options?: Options): (seed: number) => void {
  return (seed) => {
    for (const mode of MODES) scenario(new Stage(seed, mode, options));
  };
}

/** The replica gets no messages of this type until `end` is called. Those in `held` are lost, unless the caller steps them. */
export function holdBack(raft: Raft, type: Message['type']): { held: Message[]; end: () => void } {
  const held: Message[] = [];
  const step = raft.step.bind(raft);
  raft.step = (message) => (message.type === type ? (held.push(message), 'taken') : step(message));
  return { held, end: () => void (raft.step = step) };
}
