/** The clients of a comparison. Each one exists on both sides. */
import type { Prng } from '../../../src/foundation/base/index.js';
import { Connection, type Side } from './connection.js';
import { Model, QUEUES, step, type Sizes, type Step } from './workload.js';

const PAIRS = 3;
const WAITING_MAX = 20;
/** More than a socket takes, so that the proxy can't pass the reply on. */
const UNREAD_BYTES = 70_000;
const JOB = /job:|^\[]$|^\(nil\)$/;

/** What a client that reconnects sends on each new connection, and whenever it has all replies. */
const RESIDENTS: readonly { readonly first?: Step; readonly next?: Step }[] = [
  { next: { ...step(`BLPOP ${QUEUES.join(' ')} 0`, QUEUES, JOB), varies: true, blockMs: Infinity } },
  { next: { ...step(`BLPOP ${QUEUES.join(' ')} 1`, QUEUES, JOB), varies: true, blockMs: 1000 } },
  { first: { ...step('SUBSCRIBE CHANNEL', [], /^\[subscribe/), varies: true } },
];

/** Two connections that get the same commands. If one is closed, both go on with new keys. */
interface Pair {
  readonly twins: Connection[];
  model: Model;
}

export class Clients {
  private readonly pairs: Pair[];
  private readonly residents = new Map<string, Connection>();
  private models = 0;

  constructor(
    /** The proxied side comes first. */
    private readonly sides: readonly [Side, Side],
    private readonly prng: Prng,
    private readonly sizes: Sizes,
  ) {
    this.pairs = Array.from({ length: PAIRS }, (_, i) => ({
      twins: sides.map((side) => new Connection(side)),
      model: this.newModel(i),
    }));
  }

  get open(): Connection[] {
    return this.sides.flatMap(({ connections }) => connections).filter(({ isClosed }) => !isClosed);
  }

  /** A command that should get a reply, and has none yet. */
  get unanswered(): Step | undefined {
    const calls = this.open.flatMap(({ waiting }) => waiting);
    return calls.find(({ step }) => !RESIDENTS.some(({ next }) => next === step))?.step;
  }

  /** The first pair's keys have the prefix that `moveKeys` places. The last pair uses one key at a time. */
  private newModel(pair: number): Model {
    const complexChance = pair === PAIRS - 1 ? 0 : this.prng.pick([0.1, 0.3, 0.6]);
    return new Model(`c${pair}:${++this.models}:`, this.prng, this.sizes, complexChance);
  }

  /** Lets one client do something. */
  act(): void {
    const at = this.prng.below(PAIRS);
    const pair = this.pairs[at] as Pair;
    const { twins } = pair;
    if (this.prng.chance(0.1)) return this.visit();
    if ((twins[0]?.waiting.length ?? 0) >= WAITING_MAX) return;
    if (twins.some(({ isClosed, doubted }) => isClosed || doubted.size > 0)) {
      pair.model = this.newModel(at);
      for (const [i, twin] of twins.entries()) {
        if (twin.isClosed) twins[i] = new Connection(this.sides[i] as Side);
        else if (twin.waiting.length === 0) twin.doubted.clear();
      }
    }
    const steps = pair.model.pipeline();
    for (const twin of twins) {
      // A direct connection to a node that stands still falls behind.
      if (twin.waiting.length < 10 * WAITING_MAX) twin.send(steps);
      else steps.forEach((step) => twin.doubt(step));
    }
  }

  /** Replaces the workers and subscribers that were closed, and checks all deadlines. */
  maintain(): void {
    for (const side of this.sides) {
      for (const [i, { first, next }] of RESIDENTS.entries()) {
        if (this.residents.get(side.name + i)?.isClosed === false) continue;
        const connection = new Connection(side);
        this.residents.set(side.name + i, connection);
        if (first !== undefined) connection.send([first]);
        if (next !== undefined) connection.onAnswered = () => connection.send([next]);
      }
    }
    for (const connection of this.open) connection.checkDeadline();
  }

  /** A short-lived client on each side. Some leave without their replies. */
  visit(): void {
    if (this.open.length > 40) return;
    const queue = this.prng.pick(QUEUES);
    const isPatient = this.prng.chance(0.8);
    const steps = [
      { ...step('CLIENT ID', [], /^\d+$/), varies: true },
      ...this.newModel(PAIRS - 1).pipeline(4),
    ];
    if (isPatient) steps.push({ ...step(`LPOP ${queue}`, [queue], JOB), varies: true });
    for (const side of this.sides) {
      const connection = new Connection(side);
      connection.send(steps);
      connection.onAnswered = () => connection.leave();
      const { loop } = side.world;
      if (!isPatient) loop.schedule(loop.owner(), this.prng.below(10), () => connection.leave());
    }
  }

  /** A new proxied connection that sends the commands which `accepts` selects by their keys. */
  probe(accepts: (step: Step) => boolean): Connection {
    const connection = new Connection(this.sides[0]);
    const steps = this.newModel(PAIRS - 1).pipeline();
    for (const each of steps) if (!accepts(each)) connection.doubt(each);
    connection.send(steps.filter(accepts));
    connection.onAnswered = () => connection.leave();
    return connection;
  }

  /** Makes clients stop reading: one of the application's, or another user's workers. Returns what ends that. */
  stall(): () => void {
    const [proxied, direct] = this.sides;
    const stalled = this.prng.chance(0.3)
      ? this.prng.pick(this.pairs).twins.slice(0, 1)
      : [proxied, proxied, proxied, direct].map((side) => {
          const connection = new Connection(side, 'slow');
          const [key, element] = [`slow:${++this.models}`, '.'.repeat(UNREAD_BYTES)];
          connection.send([step(`RPUSH ${key} ${element}`, [key], 1), step(`LPOP ${key}`, [key], element)]);
          connection.onAnswered = () => connection.leave();
          return connection;
        });
    for (const connection of stalled) connection.setPaused(true);
    return () => stalled.forEach((connection) => connection.setPaused(false));
  }

  readAll(): void {
    for (const { twins, model } of this.pairs) {
      const steps = model.readAll();
      for (const twin of twins) if (!twin.isClosed && steps.length > 0) twin.send(steps);
    }
  }
}
