/**
 * Tests the creation and removal of one group's replicas on one node. Leaders send messages to new replicas and late
 * messages to old ones, replicas are correctly or wrongly reported as removed, and the node restarts. The creation
 * rules and the log store are real, while hosts and replicas are stubs. A removed id must never be created again, and a
 * replica that the meta group lists as a member must never be deleted.
 */
import { Counter, must, Prng, type ReplicaId } from '../../../src/foundation/base/index.js';
import type { Replica } from '../../../src/replication/group/index.js';
import type { Host } from '../../../src/replication/host/index.js';
import { EMPTY_META, membersOf, type GroupMembers, type MetaState } from '../../../src/cluster/meta/index.js';
import { Lifecycle } from '../../../src/cluster/replicas/lifecycle.js';
import type { Configuration } from '../../../src/replication/raft/index.js';
import type { LogStore, RecoveredGroup } from '../../../src/replication/storage/index.js';
import { makeMessage } from '../../support/raft/builders.js';
import { StorageWorld } from '../../unit/replication/storage/harness.js';

const GROUP = 1;
const LIVES = 5;
const STEPS = 40;
const POLL_MS = 1500;

/** A replica was wrongly created or deleted. */
export class LifecycleViolation extends Error {
  override readonly name = 'LifecycleViolation';

  constructor(
    readonly rule: string,
    what: string,
  ) {
    super(`${rule}: ${what}`);
  }
}

interface StandIn {
  readonly group: number;
  readonly id: ReplicaId;
  readonly suspect: string | null;
  readonly configuration: Configuration;
  readonly raft: { readonly role: string };
}

/**
 * The meta group's view of the group. Members on other nodes join and leave, and the local member sometimes gets a new
 * id.
 */
interface Members {
  version: number;
  highestId: ReplicaId;
  /** The id of the member on this node, or 0 if there is none. */
  here: ReplicaId;
}

export function runLifecycleArena(seed: number): void {
  const prng = new Prng(seed);
  const world = new StorageWorld(seed);
  const members: Members = { version: 1, highestId: 3, here: 3 };
  /** Durably removed, so a crash can't undo it. */
  let durablyRemoved = 0;
  let store = world.open();
  for (let life = 0; life < LIVES; life++) {
    const node = new Node(world, store, members, durablyRemoved);
    for (let step = 0; step < STEPS; step++) node.act(prng);
    durablyRemoved = node.durablyRemoved;
    store = world.reopen(prng.chance(0.5) ? 'kill' : 'power');
  }
}

class Node {
  durablyRemoved: ReplicaId;
  /** Removed since the last start, whether durably or not. */
  private removed: ReplicaId;
  private replica: StandIn | null = null;
  private readonly lifecycle: Lifecycle;

  constructor(
    private readonly world: StorageWorld,
    private readonly store: LogStore,
    private readonly members: Members,
    durablyRemoved: ReplicaId,
  ) {
    this.durablyRemoved = durablyRemoved;
    this.removed = durablyRemoved;
    const host = {
      replica: () => this.replica,
      removeReplica: () => this.onGone(),
      sendTo: () => undefined,
      whenDurable: (run: () => void) => {
        this.flush();
        run();
      },
    };
    this.lifecycle = new Lifecycle({
      events: { record: () => undefined },
      firstState: EMPTY_META,
      onCreated: () => undefined,
      host: host as unknown as Host,
      store,
      checkpoints: world.checkpoints(),
      clock: world.clock,
      logger: world.logger,
      knownVersionOf: () => members.version,
      report: (_group, _members, done) => done(this.state()),
      askGroup: (group, done) => done(membersOf(this.state(), group)),
      recover: (recovered, done) => {
        this.checkCreated(recovered);
        done();
      },
      onRemoving: () => undefined,
      removed: new Counter(),
    });
    for (const group of store.recovered.groups) this.checkCreated(group);
  }

  act(prng: Prng): void {
    const { members, lifecycle } = this;
    switch (prng.below(6)) {
      case 0:
        // The local member is replaced or leaves.
        members.version++;
        members.here = prng.chance(0.5) ? ++members.highestId : 0;
        break;
      case 1:
      case 2: {
        // A current or long-deposed leader.
        const to = prng.chance(0.5) ? members.here : prng.between(1, members.highestId);
        const configurationVersion = prng.between(1, members.version);
        const type = prng.pick(['append', 'heartbeat'] as const);
        if (to !== 0 && to !== this.replica?.id)
          lifecycle.onUnknownReplica(GROUP, makeMessage(type, { to, configurationVersion }), 2);
        break;
      }
      case 3:
        // The report may be correct or wrong.
        if (this.replica !== null)
          lifecycle.onRemoved(this.replica as unknown as Replica, prng.between(1, members.version));
        break;
      case 4:
        lifecycle.onMap(this.state());
        this.world.settle(POLL_MS);
        lifecycle.poll(this.world.clock.monoMs());
        break;
      default:
        this.flush();
    }
    this.world.settle(1);
  }

  private state(): MetaState {
    const { version, highestId, here } = this.members;
    const homes = here === 0 ? [] : [{ replica: here, node: 1, isLearner: false }];
    const known: GroupMembers = { configurationVersion: version, highestId, replicas: homes };
    return {
      ...EMPTY_META,
      shards: [{ id: GROUP, firstSlot: 0, lastSlot: 1, initialClusterVersion: 1, ...known }],
    };
  }

  private checkCreated({ group, replica, configuration, suspect }: RecoveredGroup): void {
    if (replica <= this.removed) {
      const what = `replica ${replica} lives, ${this.removed} was removed here`;
      throw new LifecycleViolation('a removed replica never comes back', what);
    }
    this.replica = { group, id: replica, suspect, configuration, raft: { role: 'follower' } };
  }

  private onGone(): void {
    const { id } = must(this.replica, 'replica');
    if (id === this.members.here)
      throw new LifecycleViolation(
        'no member is deleted',
        `replica ${id} is the member here, and was deleted`,
      );
    this.removed = Math.max(this.removed, id);
    this.replica = null;
  }

  private flush(): void {
    const { removed, store, world } = this;
    if (store.dirty && !store.writing) world.flush(store);
    this.durablyRemoved = Math.max(this.durablyRemoved, removed);
  }
}
