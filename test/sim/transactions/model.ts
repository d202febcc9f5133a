/**
 * A small model of transactions across shards (docs/design/transactions.md#across-shards) during a slot
 * migration.
 *
 * A shard is one state machine, since Raft is checked elsewhere; a new leader loses only its lock queue. Any request can be
 * delayed without limit. `prepare` and `decide` are applied at most once, as sessions guarantee; `finish`, `resolve` and `forget`
 * any number of times. A coordinator can crash or time out at any step, its map can be stale, and `resolve` can come at
 * any time. The slot migration is reduced to seal, commit or abort, and retirement. slot-migrations/model.ts checks the
 * copy.
 *
 * A key's value is the number of writes to it. Writes alternately create and delete it, so an even value is an absent key.
 */
import { searchStates, type SearchResult } from '../checks/state-search.js';

export const RULES = {
  writesWait: 'a write waits for a lock',
  readsWait: 'a read waits for a write lock',
  sharedLocks: 'a read that locks keeps writers out',
  floor: 'the primary shard rejects a decide after it has answered a resolve',
  readsCheckFloor: 'a read that locks ends with a decide',
  commitRecord: 'resolve finds the commit',
  askPrimary: 'time alone never releases a lock',
  unknownIsNotAborted: "a coordinator doesn't abort while its decide may still arrive",
  forgetLast: 'the primary shard forgets a commit only after all participants have finished',
  preparedOnce: 'a prepare is applied at most once',
  newSequence: 'each attempt has a new sequence number',
  participantsResolve: 'a participant resolves the locks of a dead coordinator',
  primaryFinishes: "the primary shard completes a dead coordinator's commit",
  validate: 'a read without locks checks that its keys have not changed',
  validateLocks: 'a read without locks checks that its keys are not locked',
  validateAbsence: 'a key that was created and deleted again has changed',
  validateOwner: 'a shard validates only keys that it still serves',
  firstAttemptFails: "a parallel attempt doesn't wait",
  ascendingOrder: 'an attempt that waits goes by ascending shard id',
  primaryIsHighest: 'the primary shard has the highest id',
  holdersPass: "a transaction doesn't queue in a shard where it has locks",
  sealWaits: 'a seal waits for all locks',
  sealRejects: 'a shard refuses to prepare or decide for keys that it has sealed',
  retireWithoutRecords: 'a merged primary shard is retired only without commit records',
  retireCheckAfterSeal: 'the janitor looks for commit records in a state after the seal',
  retiredPrimaryAborts: 'a part whose primary shard was retired is aborted',
  newPrimaryIsNotRetired: "a primary shard that is newer than the node's map doesn't count as retired",
  retiredHasFinished: 'a retired participant counts as finished',
} as const;
export type Rule = keyof typeof RULES;

export interface Transaction {
  /** `exchange` locks and reads all keys before it prepares its writes, like RENAME. `peek` reads without locks. */
  readonly kind: 'write' | 'exchange' | 'read' | 'peek';
  readonly keys: readonly number[];
  /** Defaults to 1. */
  readonly attempts?: number;
}

export interface Scenario {
  /** The shard of each key. */
  readonly owners: readonly number[];
  readonly transactions: readonly Transaction[];
  /** A split if `to` has no keys yet, and a merge if the source has no other key. */
  readonly slotMigration?: { readonly key: number; readonly to: number };
}

export interface Verdict extends SearchResult {
  /** Whether all writes and the slot migration commit on some path. */
  readonly canSucceed: boolean;
}

/** One attempt of a transaction, as its requests describe it. */
interface Attempt {
  readonly coordinator: number;
  readonly sequence: number;
  /** The coordinator's map. */
  readonly owners: readonly number[];
  readonly isOrdered: boolean;
  /** The primary shard is last. */
  readonly shards: readonly number[];
  readonly primary: number;
  /** Identifies the coordinator and the sequence number. */
  readonly id: string;
}

type Op = 'lock' | 'prepare' | 'decide' | 'get' | 'validate';

interface Request {
  readonly op: Op;
  readonly shard: number;
  readonly attempt: Attempt;
  readonly keys: readonly number[];
  /** Identifies the request within a state. */
  readonly name: string;
}

interface Coordinator {
  /** Null before the first attempt, between attempts and at the end. */
  readonly attempt: Attempt | null;
  readonly attemptsLeft: number;
  readonly sequence: number;
  /** The index of the round whose replies the coordinator is waiting for. */
  readonly round: number;
  /** The values that were read, by key, or -1 for a key that wasn't read. */
  readonly seen: readonly number[];
  /** The number of commits before the attempt began. */
  readonly startedAt: number;
}

interface State {
  readonly coordinators: readonly Coordinator[];
  readonly inFlight: readonly Request[];
  /** The lock queues of all leaders, in arrival order. A null element is the seal. */
  readonly queue: readonly (Request | null)[];
  /** The requests that hold locks. */
  readonly parts: readonly Request[];
  /** The primary shards' commit records. */
  readonly records: readonly Attempt[];
  readonly floors: readonly number[];
  /** The ids for which a `finish` with that outcome was ever sent. */
  readonly commitsSent: readonly string[];
  readonly abortsSent: readonly string[];
  readonly values: readonly number[];
  readonly phase: (typeof PHASES)[number];
  readonly sawNoRecords: boolean;
  /** The specification: the values after each commit. */
  readonly moments: readonly (readonly number[])[];
  readonly violation: string | null;
}

const PHASES = ['copying', 'sealed', 'committed', 'retired', 'aborted'] as const;
const SHARDS_MAX = 3;

export function checkModel(scenario: Scenario, without: Rule | null = null): Verdict {
  const model = new Model(scenario, without);
  const values = scenario.owners.map(() => 0);
  const result = searchStates<State>({
    initial: {
      coordinators: scenario.transactions.map(({ attempts = 1 }) => idleCoordinator(attempts, 0)),
      inFlight: [],
      queue: [],
      parts: [],
      records: [],
      floors: Array.from({ length: SHARDS_MAX }, () => 0),
      commitsSent: [],
      abortsSent: [],
      values,
      phase: scenario.slotMigration === undefined ? 'aborted' : 'copying',
      sawNoRecords: false,
      moments: [values],
      violation: null,
    },
    keyOf,
    visit(state, emit) {
      let canProgress = false;
      model.successors(state, (step, next, isFault = false) => {
        canProgress ||= !isFault;
        emit(step, next);
      });
      return model.violationIn(state) ?? (canProgress ? null : whatIsStuck(state));
    },
  });
  return { ...result, canSucceed: model.canSucceed };
}

/** Crashes and timeouts are faults. The protocol must be able to terminate without them. */
type Emit = (step: string, next: State, isFault?: boolean) => void;

function whatIsStuck({ queue, parts, records }: State): string | null {
  if (parts.some((part) => queue.some((waiter) => waiter?.attempt.id === part.attempt.id))) return 'deadlock';
  if (parts.length > 0 || queue.length > 0) return 'lock stays';
  return records.length > 0 ? 'record stays' : null;
}

function keyOf(state: State): string {
  const { coordinators, inFlight, queue, parts, records } = state;
  let key = `${state.phase}${+state.sawNoRecords}${state.violation}${state.floors.join('')}${state.values.join('')}`;
  for (const { attempt, attemptsLeft, sequence, round, seen, startedAt } of coordinators) {
    key += `|${attemptsLeft}${sequence}`;
    if (attempt !== null) key += `${nameOf(attempt)}${round}${seen.join('')}${startedAt}`;
  }
  const names = (requests: readonly Request[]): string =>
    requests
      .map(({ name }) => name)
      .sort()
      .join();
  key += `|${names(inFlight)}|${names(parts)}|${queue.map((waiter) => waiter?.name ?? 'seal').join()}`;
  key += `|${records.map(nameOf).sort().join()}|${state.moments.join()}`;
  // A `finish` matters only while its id can still hold a lock.
  for (const ids of [state.commitsSent, state.abortsSent])
    key += `|${ids.filter((id) => key.includes(id)).join()}`;
  return key;
}

function nameOf({ id, owners, isOrdered }: Attempt): string {
  return `${id} (map ${owners.join('')}${isOrdered ? ', ordered' : ''})`;
}

function idleCoordinator(attemptsLeft: number, sequence: number): Coordinator {
  return { attempt: null, attemptsLeft, sequence, round: 0, seen: [], startedAt: 0 };
}

function replaced<T>(items: readonly T[], index: number, item: T): T[] {
  return items.map((each, i) => (i === index ? item : each));
}

function including(ids: readonly string[], id: string): readonly string[] {
  return ids.includes(id) ? ids : [...ids, id].sort();
}

function incremented(values: readonly number[], keys: readonly number[]): number[] {
  return values.map((value, key) => (keys.includes(key) ? value + 1 : value));
}

class Model {
  canSucceed = false;
  private readonly source: number;
  private readonly newOwners: readonly number[];

  constructor(
    private readonly scenario: Scenario,
    private readonly without: Rule | null,
  ) {
    const { owners, slotMigration } = scenario;
    this.source = slotMigration === undefined ? -1 : owners[slotMigration.key]!;
    this.newOwners =
      slotMigration === undefined ? owners : replaced(owners, slotMigration.key, slotMigration.to);
  }

  /** A command on one key can come at any time, so every key that can be read must have its latest committed value. */
  violationIn(state: State): string | null {
    const latest = state.moments.at(-1)!;
    for (const [key, value] of state.values.entries()) {
      const shard = this.serverOf(state, key);
      const isLocked = this.has('readsWait') && this.isWriteLocked(state, shard, key);
      if (shard < 0 || isLocked || value === latest[key]) continue;
      return value < latest[key]! ? 'committed write is missing' : 'write without a commit';
    }
    return state.violation;
  }

  successors(state: State, emit: Emit): void {
    for (let coordinator = 0; coordinator < state.coordinators.length; coordinator++)
      this.drive(state, coordinator, emit);
    for (const request of state.inFlight) {
      const inFlight = state.inFlight.filter((other) => other !== request);
      emit(request.name, this.arrive({ ...state, inFlight }, request));
    }
    this.leaders(state, emit);
    for (const part of state.parts) this.participant(state, part, emit);
    for (const record of state.records) this.primary(state, record, emit);
    this.slotMigration(state, emit);
  }

  private has(rule: Rule): boolean {
    return rule !== this.without;
  }

  private kindOf({ coordinator }: Attempt): Transaction['kind'] {
    return this.scenario.transactions[coordinator]!.kind;
  }

  // ---- coordinators
  // ---------------------------------------------------------------------------------------------------

  private drive(state: State, index: number, emit: Emit): void {
    const { attempt, attemptsLeft, round, sequence } = state.coordinators[index]!;
    if (attempt !== null) {
      const coordinators = replaced(state.coordinators, index, idleCoordinator(0, 0));
      emit(`the coordinator of ${attempt.id} crashes`, { ...state, coordinators }, true);
      // After a decide, a timeout is OUTCOMEUNKNOWN, and has the same effect as a crash.
      if (this.roundsOf(attempt)[round]![0] !== 'decide' || !this.has('unknownIsNotAborted'))
        emit(`${attempt.id} times out`, this.abort(state, attempt), true);
    } else if (attemptsLeft > 0) {
      const maps = this.hasMoved(state) ? [this.scenario.owners, this.newOwners] : [this.scenario.owners];
      for (const owners of maps) {
        for (const isOrdered of this.scenario.transactions[index]!.kind === 'peek'
          ? [false]
          : [false, true]) {
          const next = this.attemptOf(index, this.has('newSequence') ? sequence + 1 : 1, owners, isOrdered);
          emit(`${nameOf(next)} begins`, this.begin(state, next));
        }
      }
    }
  }

  private attemptOf(
    coordinator: number,
    sequence: number,
    owners: readonly number[],
    isOrdered: boolean,
  ): Attempt {
    const byKey = [...new Set(this.scenario.transactions[coordinator]!.keys.map((key) => owners[key]!))];
    const primary = this.has('primaryIsHighest') ? Math.max(...byKey) : byKey.at(-1)!;
    const others = byKey.filter((shard) => shard !== primary);
    if (this.has('ascendingOrder')) others.sort((a, b) => a - b);
    const id = `T${coordinator}.${sequence}`;
    return { coordinator, sequence, owners, isOrdered, shards: [...others, primary], primary, id };
  }

  /** A round's requests are sent together, once the previous round has its replies. */
  private roundsOf(attempt: Attempt): (readonly [Op, readonly number[]])[] {
    const { shards, primary, isOrdered } = attempt;
    const kind = this.kindOf(attempt);
    if (kind === 'peek') return (['get', 'validate'] as const).map((op) => [op, shards]);
    const others = shards.slice(0, -1);
    if (others.length === 0) return [['decide', [primary]]];
    const [op, first] = kind === 'exchange' ? (['lock', shards] as const) : (['prepare', others] as const);
    const rounds: (readonly [Op, readonly number[]])[] = isOrdered
      ? first.map((shard) => [op, [shard]])
      : [[op, first]];
    if (kind === 'exchange') rounds.push(['prepare', others]);
    return [...rounds, ['decide', [primary]]];
  }

  private begin(state: State, attempt: Attempt): State {
    return this.send(state, {
      attempt,
      attemptsLeft: state.coordinators[attempt.coordinator]!.attemptsLeft - 1,
      sequence: attempt.sequence,
      round: 0,
      seen: state.values.map(() => -1),
      startedAt: this.isRead(attempt) ? state.moments.length - 1 : 0,
    });
  }

  private send(state: State, coordinator: Coordinator): State {
    const attempt = coordinator.attempt!;
    const [op, shards] = this.roundsOf(attempt)[coordinator.round]!;
    const requests = shards.map((shard) => {
      const keys = this.scenario.transactions[attempt.coordinator]!.keys.filter(
        (key) => attempt.owners[key] === shard,
      );
      return { op, shard, attempt, keys, name: `${op} ${nameOf(attempt)} at ${shard}` };
    });
    const coordinators = replaced(state.coordinators, attempt.coordinator, coordinator);
    return { ...state, coordinators, inFlight: [...state.inFlight, ...requests] };
  }

  /** A slow reply needs no step of its own, because the requests that follow it can be delayed instead. */
  private reply(state: State, { attempt, keys, op }: Request, values: readonly number[]): State {
    const before = state.coordinators[attempt.coordinator]!;
    if (before.attempt !== attempt) return state;
    const seen = before.seen.map((value, key) => (value < 0 && keys.includes(key) ? values[key]! : value));
    const coordinator = { ...before, seen };
    if ([...state.inFlight, ...state.queue].some((other) => other?.attempt === attempt && other.op === op))
      return { ...state, coordinators: replaced(state.coordinators, attempt.coordinator, coordinator) };
    if (coordinator.round + 1 < this.roundsOf(attempt).length)
      return this.send(state, { ...coordinator, round: coordinator.round + 1 });

    // A write must have seen the values just before its commit. A read may have seen the values at any moment since it
    // began.
    const moments = this.isRead(attempt)
      ? state.moments.slice(coordinator.startedAt)
      : state.moments.slice(-2, -1);
    const isSame = (a: number, b: number): boolean =>
      a === b || (this.isRead(attempt) && a % 2 === 0 && b % 2 === 0);
    const isRight = moments.some((moment) =>
      seen.every((value, key) => value < 0 || isSame(value, moment[key]!)),
    );
    const violation = isRight ? state.violation : 'not serializable';
    const coordinators = replaced(state.coordinators, attempt.coordinator, idleCoordinator(0, 0));
    const abortsSent = this.isRead(attempt) ? including(state.abortsSent, attempt.id) : state.abortsSent;
    const writes = this.scenario.transactions.filter(({ kind }) => kind === 'write' || kind === 'exchange');
    this.canSucceed ||= state.moments.length > writes.length && (this.source < 0 || this.hasMoved(state));
    return { ...state, coordinators, abortsSent, violation };
  }

  /** The attempt's other requests stay in flight, so a prepare can arrive after its finish. */
  private abort(state: State, attempt: Attempt, floor = 0): State {
    const coordinator = state.coordinators[attempt.coordinator]!;
    if (coordinator.attempt !== attempt) return state;
    const sequence = coordinator.attemptsLeft > 0 ? Math.max(coordinator.sequence, floor) : 0;
    const coordinators = replaced(
      state.coordinators,
      attempt.coordinator,
      idleCoordinator(coordinator.attemptsLeft, sequence),
    );
    return { ...state, coordinators, abortsSent: including(state.abortsSent, attempt.id) };
  }

  private isRead(attempt: Attempt): boolean {
    return this.kindOf(attempt) === 'read' || this.kindOf(attempt) === 'peek';
  }

  // ---- shards ----------------------------------------------------------------------------------------------------

  private arrive(state: State, request: Request): State {
    const { op, attempt, shard, keys } = request;
    const isServed = keys.every((key) => this.serverOf(state, key) === shard);
    const mayIgnoreSeal = op === 'validate' ? !this.has('validateOwner') : !this.has('sealRejects');
    if (!isServed && !mayIgnoreSeal) return this.abort(state, attempt);
    if (op === 'get') return this.reply(state, request, state.values);
    if (op === 'validate') {
      const isValid = !isServed || keys.every((key) => this.isUnchanged(state, request, key));
      return isValid ? this.reply(state, request, state.values) : this.abort(state, attempt);
    }
    if (this.isBlocked(state, request, state.queue)) {
      const isLaterRound = op === 'prepare' && this.kindOf(attempt) === 'exchange';
      const mayWait = op === 'decide' || attempt.isOrdered || !this.has('firstAttemptFails');
      if (!mayWait || (isLaterRound && this.has('holdersPass'))) return this.abort(state, attempt);
      return { ...state, queue: [...state.queue, request] };
    }
    return op === 'decide' ? this.decide(state, request) : this.prepare(state, request);
  }

  private isUnchanged(state: State, { attempt, shard }: Request, key: number): boolean {
    if (this.has('validateLocks') && this.isWriteLocked(state, shard, key)) return false;
    const seen = state.coordinators[attempt.coordinator]!.seen[key];
    const value = state.values[key]!;
    if (seen === undefined || value === seen || !this.has('validate')) return true;
    return !this.has('validateAbsence') && seen % 2 === 0 && value % 2 === 0;
  }

  private isWriteLocked(state: State, shard: number, key: number): boolean {
    return state.parts.some(
      (part) => part.shard === shard && part.keys.includes(key) && !this.isRead(part.attempt),
    );
  }

  /** Whether a lock or one of the `earlier` waiters blocks the request. */
  private isBlocked(state: State, request: Request, earlier: State['queue']): boolean {
    const { shard, keys, attempt } = request;
    if (!this.has('writesWait') && !this.isRead(attempt)) return false;
    const conflicts = (other: Request): boolean => {
      if (other.shard !== shard || other.attempt.id === attempt.id) return false;
      if (this.isRead(other.attempt) && (this.isRead(attempt) || !this.has('sharedLocks'))) return false;
      return other.keys.some((key) => keys.includes(key));
    };
    if (state.parts.some(conflicts)) return true;
    const isHolder = state.parts.some((part) => part.shard === shard && part.attempt.id === attempt.id);
    if (isHolder && this.has('holdersPass')) return false;
    return earlier.some((waiter) => (waiter === null ? shard === this.source : conflicts(waiter)));
  }

  private withoutPart(state: State, { shard, attempt }: Request): State {
    return {
      ...state,
      parts: state.parts.filter((part) => part.shard !== shard || part.attempt.id !== attempt.id),
    };
  }

  private prepare(state: State, request: Request): State {
    const parts = [...this.withoutPart(state, request).parts, request];
    const next = this.reply({ ...state, parts }, request, state.values);
    if (this.has('preparedOnce') || request.name.endsWith('again')) return next;
    const copy = { ...request, attempt: { ...request.attempt }, name: `${request.name} again` };
    return { ...next, inFlight: [...next.inFlight, copy] };
  }

  private decide(state: State, request: Request): State {
    const { attempt, shard, keys } = request;
    const floor = state.floors[shard]!;
    const isAlone = attempt.shards.length === 1;
    const checksFloor = !isAlone && this.has(this.isRead(attempt) ? 'readsCheckFloor' : 'floor');
    if (checksFloor && attempt.sequence <= floor) return this.abort(state, attempt, floor);
    if (this.isRead(attempt)) return this.reply(state, request, state.values);
    const moment = incremented(state.moments.at(-1)!, this.scenario.transactions[attempt.coordinator]!.keys);
    const committed = {
      ...this.withoutPart(state, request),
      values: this.written(state, shard, keys),
      moments: [...state.moments, moment],
      records: isAlone ? state.records : [...state.records, attempt],
    };
    const isHeard = state.coordinators[attempt.coordinator]!.attempt === attempt;
    const commitsSent = isHeard ? including(state.commitsSent, attempt.id) : state.commitsSent;
    return this.reply({ ...committed, commitsSent }, request, state.values);
  }

  /** A write to a key that the shard has sealed or given away never reaches the new owner. */
  private written(state: State, shard: number, keys: readonly number[]): number[] {
    const served = keys.filter((key) => this.serverOf(state, key) === shard);
    return incremented(state.values, served);
  }

  private leaders(state: State, emit: Emit): void {
    for (const [i, waiter] of state.queue.entries()) {
      const [earlier, later] = [state.queue.slice(0, i), state.queue.slice(i + 1)];
      if (waiter === null) {
        if (!this.hasLocks(state)) emit('seal', { ...state, queue: [...earlier, ...later], phase: 'sealed' });
      } else if (!this.isBlocked(state, waiter, earlier)) {
        const next = this.arrive({ ...state, queue: earlier }, waiter);
        emit(`${waiter.name}, after waiting`, { ...next, queue: [...next.queue, ...later] });
      }
    }
    const shardOf = (waiter: Request | null): number => waiter?.shard ?? this.source;
    for (const shard of new Set(state.queue.map(shardOf))) {
      const queue = state.queue.filter((waiter) => shardOf(waiter) !== shard);
      const sentAgain = state.queue.filter((waiter): waiter is Request => waiter?.shard === shard);
      emit(
        `shard ${shard} gets a new leader`,
        { ...state, queue, inFlight: [...state.inFlight, ...sentAgain] },
        true,
      );
    }
  }

  private participant(state: State, part: Request, emit: Emit): void {
    const { attempt, shard } = part;
    const { id, primary } = attempt;
    const unlocked = this.withoutPart(state, part);
    if (state.commitsSent.includes(id)) {
      const values = part.op === 'prepare' ? this.written(state, shard, part.keys) : state.values;
      emit(`finish ${id} at ${shard}: commit`, { ...unlocked, values });
    }
    if (state.abortsSent.includes(id)) emit(`finish ${id} at ${shard}: abort`, unlocked);
    if (!this.has('participantsResolve')) return;

    const isDriven = state.coordinators[attempt.coordinator]!.attempt?.id === id;
    const reply = (step: string, outcome: 'commitsSent' | 'abortsSent', floors = state.floors): void => {
      if (state[outcome].includes(id) && floors === state.floors) return;
      emit(
        `resolve ${id}: ${step}`,
        { ...state, floors, [outcome]: including(state[outcome], id) },
        isDriven,
      );
    };
    if (!this.has('askPrimary')) reply('timed out', 'abortsSent');
    if (!this.has('newPrimaryIsNotRetired') && !this.scenario.owners.includes(primary))
      reply("the primary shard isn't in the map", 'abortsSent');
    if (this.isRetired(state, primary)) {
      if (this.has('retiredPrimaryAborts')) reply('the primary shard is retired', 'abortsSent');
    } else if (this.has('commitRecord') && state.records.some((record) => record.id === id))
      reply('committed', 'commitsSent');
    else if (state.floors[primary]! >= attempt.sequence) reply('aborted', 'abortsSent');
    else reply('aborted', 'abortsSent', replaced(state.floors, primary, attempt.sequence));
  }

  private primary(state: State, record: Attempt, emit: Emit): void {
    const { id, shards, primary, sequence } = record;
    if (!state.commitsSent.includes(id)) {
      const commitsSent = including(state.commitsSent, id);
      if (this.has('primaryFinishes'))
        emit(`the primary shard sends finish for ${id}`, { ...state, commitsSent });
      return;
    }
    if (this.has('forgetLast') && state.parts.some((part) => part.attempt.id === id)) return;
    if (!this.has('retiredHasFinished') && shards.some((shard) => this.isRetired(state, shard))) return;
    const forgotten = { ...state, records: state.records.filter((other) => other !== record) };
    // If the primary shard doesn't finish the transaction, this step requires a coordinator that doesn't crash.
    emit(`forget ${id}`, forgotten, !this.has('primaryFinishes'));
    const floors = replaced(state.floors, primary, Math.max(state.floors[primary]!, sequence));
    const abortsSent = including(state.abortsSent, id);
    emit(`forget ${id}, and then a late resolve`, { ...forgotten, floors, abortsSent }, true);
  }

  // ---- the slot migration
  // ---------------------------------------------------------------------------------------------

  private slotMigration(state: State, emit: Emit): void {
    const { phase, queue, records, sawNoRecords } = state;
    if (phase === 'copying' && !queue.includes(null)) {
      if (this.hasLocks(state)) emit('the seal waits', { ...state, queue: [...queue, null] });
      else emit('seal', { ...state, phase: 'sealed' });
    }
    if (phase === 'sealed') {
      emit('the slot migration commits', { ...state, phase: 'committed' });
      emit('the slot migration aborts', { ...state, phase: 'aborted' }, true);
    }
    if (this.source < 0 || this.newOwners.includes(this.source)) return;
    const mayLook = phase === 'committed' || !this.has('retireCheckAfterSeal');
    const hasRecords =
      this.has('retireWithoutRecords') && records.some(({ primary }) => primary === this.source);
    if (mayLook && !hasRecords && !sawNoRecords)
      emit('the janitor sees no commit records', { ...state, sawNoRecords: true });
    if (phase === 'committed' && sawNoRecords) {
      const others = records.filter(({ primary }) => primary !== this.source);
      emit(`shard ${this.source} is retired`, { ...state, phase: 'retired', records: others });
    }
  }

  private hasLocks(state: State): boolean {
    return this.has('sealWaits') && state.parts.some(({ shard }) => shard === this.source);
  }

  private hasMoved({ phase }: State): boolean {
    return phase === 'committed' || phase === 'retired';
  }

  private isRetired({ phase }: State, shard: number): boolean {
    return phase === 'retired' && shard === this.source;
  }

  /** Returns the shard that serves the key, or -1 while the key is sealed. */
  private serverOf(state: State, key: number): number {
    if (state.phase === 'sealed' && key === this.scenario.slotMigration?.key) return -1;
    return (this.hasMoved(state) ? this.newOwners : this.scenario.owners)[key]!;
  }
}
