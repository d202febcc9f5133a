/**
 * A small model of the slot migration protocol (docs/design/moving-keys.md#slot-migrations), and a search of all its states.
 *
 * Two shards hand one key back and forth. A group is one state machine, since Raft is checked elsewhere. Each attempt
 * has its own coordinator, which keeps running after it is deposed. A request that was sent once can arrive at any
 * later time, any number of times, and any reply can be lost. The client's map is arbitrarily stale, so it may write to
 * either shard.
 *
 * The model omits the comparison of counts and versions before the commit. With only one key, that comparison would
 * hide every mistake in the copy, and the protocol must be correct without it.
 */
import { searchStates, type SearchResult } from '../checks/state-search.js';

export const RULES = {
  seal: 'a sealed source rejects the key',
  serveAfterCommit: 'the target serves the key only after the commit',
  commitNamesEpoch: 'only the current attempt can commit',
  abortBeforeCommit: 'a committed slot migration cannot be aborted',
  epochsRise: 'a shard ignores the ownership of a lower epoch',
  batchNamesEpoch: 'the target rejects a batch of another attempt',
  batchNumbers: 'the target applies a batch once',
  noteChanges: 'the source notes changes behind its cursor',
  repeatBatch: 'a batch that is read again is the same',
  readNamesToken: 'a cursor answers only if it has produced all batches so far',
  lastBatchAfterSeal: 'the last batch comes from a replica that has applied the seal',
  dropOldCopy: 'the target drops its orphaned keys before it takes a new copy',
  raiseVersion: "the target continues above the source's versions",
  flushEndsCursor: 'a flush at the source ends the attempt',
  flushSpoilsCopy: 'a flush at the target ends the attempt',
  sealTarget: 'a target that has the last batch rejects a flush',
} as const;
export type Rule = keyof typeof RULES;

export interface Bounds {
  readonly slotMigrations: number;
  /** The total number of attempts across all slot migrations. */
  readonly attempts: number;
  /** The number of batches per attempt, before the seal. */
  readonly batches: number;
  /** The number of sets, deletions and flushes. */
  readonly writes: number;
  readonly leaderChanges: number;
}

export interface Verdict extends SearchResult {
  /** The most slot migrations that were committed on any path. */
  readonly commits: number;
}

type Side = 0 | 1;
const SIDES = [0, 1] as const;
const NAMES = ['A', 'B'] as const;
/** A value is represented by its version. */
const ABSENT = 0;
const UNCHANGED = -1;
/** A token has one digit for each batch. */
const TOKEN_BASE = 8;

interface Batch {
  /** A digest of all batches so far. The next read must include it. */
  readonly token: number;
  readonly item: number;
  /** This is 0 except in the last batch. */
  readonly lastVersion: number;
}

/** A cursor exists only in a leader's memory. */
interface Cursor {
  readonly number: number;
  readonly batch: Batch;
  readonly isChanged: boolean;
}

interface Shard {
  readonly epoch: number;
  readonly item: number;
  readonly lastVersion: number;
  readonly isSealed: boolean;
  /** The item is an orphaned key from an earlier epoch. */
  readonly isDropping: boolean;
  readonly received: number;
  readonly isSpoiled: boolean;
  readonly cursor: Cursor | null;
}

/** Determines every request that the attempt's coordinator has sent. */
interface Attempt {
  readonly epoch: number;
  readonly batches: readonly Batch[];
  readonly acknowledged: number;
  /** The number of the first batch that is read after the seal was acknowledged, or 0 until then. */
  readonly lastNumber: number;
  readonly hasSentSeal: boolean;
}

interface State {
  /** What the meta group has decided, by epoch. */
  readonly epochs: readonly { readonly owner: Side; readonly isAttempt: boolean }[];
  readonly slotMigrations: number;
  readonly shards: readonly [Shard, Shard];
  /** A deposed leader that hasn't noticed yet, and still serves batch reads. */
  readonly deposed: Shard | null;
  readonly attempts: readonly Attempt[];
  readonly writes: number;
  readonly leaderChanges: number;
  /** The value that was acknowledged to the client. */
  readonly item: number;
  readonly highestVersion: number;
}

type Emit = (step: string, next: State) => void;

const IDLE = { isSealed: false, received: 0, isSpoiled: false, cursor: null };
const EMPTY: Shard = { epoch: 0, item: ABSENT, lastVersion: 0, isDropping: false, ...IDLE };
const INITIAL: State = {
  epochs: [{ owner: 0, isAttempt: false }],
  slotMigrations: 0,
  shards: [{ ...EMPTY, item: 1, lastVersion: 1 }, EMPTY],
  deposed: null,
  attempts: [],
  writes: 0,
  leaderChanges: 0,
  item: 1,
  highestVersion: 1,
};

/** Visits every state within the bounds, breadth first. */
export function checkModel(bounds: Bounds, without: Rule | null = null): Verdict {
  const model = new Model(bounds, without);
  let commits = 0;
  const result = searchStates({
    initial: INITIAL,
    keyOf,
    visit(state, emit) {
      const owners = state.epochs.map(({ owner }) => owner);
      commits = Math.max(commits, owners.filter((owner, i) => owner !== (owners[i - 1] ?? 0)).length);
      model.successors(state, emit);
      return model.violationIn(state);
    },
  });
  return { ...result, commits };
}

/** All numbers are small, so each takes one character. */
function keyOf(state: State): string {
  const codes = [state.slotMigrations, state.writes, state.leaderChanges, state.item, state.highestVersion];
  const putBatch = (batch: Batch): number => codes.push(batch.token, batch.item + 1, batch.lastVersion);
  codes.push(state.epochs.length);
  for (const { owner, isAttempt } of state.epochs) codes.push(owner, +isAttempt);
  for (const shard of [...state.shards, state.deposed ?? EMPTY]) {
    const { cursor } = shard;
    codes.push(shard.epoch, shard.item, shard.lastVersion, shard.received);
    codes.push(+shard.isSealed, +shard.isDropping, +shard.isSpoiled, cursor?.number ?? 0);
    if (cursor === null) continue;
    codes.push(+cursor.isChanged);
    putBatch(cursor.batch);
  }
  for (const { epoch, acknowledged, lastNumber, hasSentSeal, batches } of state.attempts) {
    codes.push(epoch, acknowledged, lastNumber, +hasSentSeal, batches.length);
    batches.forEach(putBatch);
  }
  return String.fromCharCode(...codes);
}

function other(side: Side): Side {
  return side === 0 ? 1 : 0;
}

function ownerAt(state: State, epoch: number): Side {
  return state.epochs[epoch]?.owner ?? 0;
}

function withShard(state: State, side: Side, change: Partial<Shard>): State {
  const [a, b] = state.shards;
  return { ...state, shards: side === 0 ? [{ ...a, ...change }, b] : [a, { ...b, ...change }] };
}

function withAttempt(state: State, attempt: Attempt, change: Partial<Attempt>): State {
  const attempts = state.attempts.map((each) => (each === attempt ? { ...each, ...change } : each));
  return { ...state, attempts };
}

function withEpoch(state: State, owner: Side, isAttempt: boolean): State {
  return { ...state, epochs: [...state.epochs, { owner, isAttempt }] };
}

class Model {
  constructor(
    private readonly bounds: Bounds,
    private readonly without: Rule | null,
  ) {}

  violationIn(state: State): string | null {
    const serving = SIDES.filter((side) => this.serves(state, side));
    if (serving.length > 1) return 'two owners';
    // In every state, the map's owner must be able to continue once it has the current epoch.
    const epoch = state.epochs.length - 1;
    const owner = ownerAt(state, epoch);
    const shards = serving.map((side) => state.shards[side]);
    shards.push(this.setOwnership(state, owner, epoch).shards[owner]);
    if (shards.some(({ item }) => item !== state.item)) return 'lost write';
    return shards.some(({ lastVersion }) => lastVersion < state.highestVersion) ? 'version falls' : null;
  }

  successors(state: State, emit: Emit): void {
    this.meta(state, emit);
    for (const side of SIDES) {
      this.shard(state, side, emit);
      if (state.writes < this.bounds.writes) this.client({ ...state, writes: state.writes + 1 }, side, emit);
    }
    for (const attempt of state.attempts) this.coordinator(state, attempt, emit);
  }

  private has(rule: Rule): boolean {
    return rule !== this.without;
  }

  private serves(state: State, side: Side): boolean {
    const { epoch, isSealed } = state.shards[side];
    if (ownerAt(state, epoch) === side) return !isSealed || !this.has('seal');
    return isSealed && !this.has('serveAfterCommit');
  }

  private meta(state: State, emit: Emit): void {
    const { epochs, shards, slotMigrations } = state;
    const epoch = epochs.length - 1;
    const owner = ownerAt(state, epoch);
    const isOpen = epochs[epoch]?.isAttempt === true;
    const isClean = shards.every((shard) => shard.epoch === epoch && !shard.isDropping);
    const mayBegin = isOpen || (isClean && slotMigrations < this.bounds.slotMigrations);
    if (mayBegin && epochs.filter(({ isAttempt }) => isAttempt).length < this.bounds.attempts) {
      const attempt = { epoch: epoch + 1, batches: [], acknowledged: 0, lastNumber: 0, hasSentSeal: false };
      emit(`attempt ${attempt.epoch} begins`, {
        ...withEpoch(state, owner, true),
        slotMigrations: isOpen ? slotMigrations : slotMigrations + 1,
        attempts: [...state.attempts, attempt],
      });
    }
    if (isOpen) emit('abort', withEpoch(state, owner, false));
    else if (!this.has('abortBeforeCommit') && epochs[epoch - 1]?.isAttempt === true)
      emit('late abort', withEpoch(state, ownerAt(state, epoch - 1), false));
  }

  private shard(state: State, side: Side, emit: Emit): void {
    const shard = state.shards[side];
    const name = NAMES[side];
    for (let epoch = this.has('epochsRise') ? shard.epoch + 1 : 1; epoch < state.epochs.length; epoch++)
      emit(`${name} applies epoch ${epoch}`, this.forgetFenced(this.setOwnership(state, side, epoch)));
    if (shard.isDropping)
      emit(`${name} drops its orphaned keys`, withShard(state, side, { item: ABSENT, isDropping: false }));
    // A leader change loses only the cursor.
    if (shard.cursor !== null && state.leaderChanges < this.bounds.leaderChanges)
      emit(`${name} gets a new leader`, {
        ...withShard(state, side, { cursor: null }),
        deposed: shard,
        leaderChanges: state.leaderChanges + 1,
      });
  }

  private setOwnership(state: State, side: Side, epoch: number): State {
    const shard = state.shards[side];
    if (epoch === shard.epoch) return state;
    const isOrphaned = shard.item !== ABSENT && ownerAt(state, epoch) !== side;
    const isKept = !this.has('dropOldCopy') && state.epochs[epoch]?.isAttempt === true;
    return withShard(state, side, { ...IDLE, epoch, isDropping: isOrphaned && !isKept });
  }

  /**
   * Once both shards are past an attempt, its requests are always rejected, so states that differ only in those
   * requests are equivalent. This depends on the rules, so nothing is forgotten if a rule is disabled.
   */
  private forgetFenced(state: State): State {
    if (this.without !== null) return state;
    const lowest = Math.min(...state.shards.map(({ epoch }) => epoch));
    const attempts = state.attempts.filter(({ epoch }) => epoch >= lowest);
    return { ...state, attempts, deposed: (state.deposed?.epoch ?? 0) < lowest ? null : state.deposed };
  }

  private client(state: State, side: Side, emit: Emit): void {
    const shard = state.shards[side];
    const name = NAMES[side];
    if (this.serves(state, side)) {
      const version = shard.lastVersion + 1;
      const write = (item: number, change: Partial<Shard>): State => ({
        ...withShard(state, side, { item, lastVersion: version, ...change }),
        item,
        highestVersion: version,
      });
      const cursor = shard.cursor && { ...shard.cursor, isChanged: this.has('noteChanges') };
      emit(`SET at ${name}`, write(version, { cursor }));
      if (shard.item === ABSENT) return;
      emit(`DEL at ${name}`, write(ABSENT, { cursor }));
      if (cursor === null) return;
      emit(`FLUSHDB at ${name}`, write(ABSENT, this.has('flushEndsCursor') ? { cursor: null } : {}));
    } else if (shard.received > 0 && (!shard.isSealed || !this.has('sealTarget'))) {
      // A flush on the target removes its own keys, which the model omits, and also the copy.
      const isSpoiled = this.has('flushSpoilsCopy');
      emit(`FLUSHDB at ${name}`, withShard(state, side, { item: ABSENT, isSpoiled }));
    }
  }

  /** Delivers each request that the attempt's coordinator has ever sent, with and without the reply. */
  private coordinator(state: State, attempt: Attempt, emit: Emit): void {
    const { epoch, batches, acknowledged, lastNumber, hasSentSeal } = attempt;
    const source = ownerAt(state, epoch);
    const isBetweenBatches = acknowledged === batches.length;
    const isPrepared = isBetweenBatches && (batches.at(-1)?.lastVersion ?? 0) > 0;
    const wantsBatch = hasSentSeal ? lastNumber > acknowledged : acknowledged < this.bounds.batches;
    const reads = batches.length + (isBetweenBatches && wantsBatch ? 1 : 0);
    for (let number = 1; number <= reads; number++) this.read(state, attempt, number, emit);
    for (const [i, batch] of batches.entries()) this.receive(state, attempt, i + 1, batch, emit);

    if (!hasSentSeal && isBetweenBatches && acknowledged > 0)
      emit(`coordinator ${epoch} sends the seal`, withAttempt(state, attempt, { hasSentSeal: true }));
    if (hasSentSeal && state.shards[source].epoch === epoch) {
      const sealed = withShard(state, source, { isSealed: true });
      emit(`seal ${epoch}, reply lost`, sealed);
      if (lastNumber === 0)
        emit(`seal ${epoch}`, withAttempt(sealed, attempt, { lastNumber: acknowledged + 1 }));
    }
    const current = state.epochs.length - 1;
    const isCurrent = this.has('commitNamesEpoch') ? current === epoch : state.epochs[current]?.isAttempt;
    if (isPrepared && isCurrent === true)
      emit(`commit ${epoch}`, withEpoch(state, other(ownerAt(state, current)), false));
  }

  private read(state: State, attempt: Attempt, number: number, emit: Emit): void {
    const source = ownerAt(state, attempt.epoch);
    for (const replica of [state.shards[source], state.deposed]) {
      const cursor = replica?.epoch === attempt.epoch ? this.advance(replica, attempt, number) : null;
      if (replica === null || cursor === null) continue;
      const isDeposed = replica === state.deposed;
      const next = isDeposed
        ? { ...state, deposed: { ...replica, cursor } }
        : withShard(state, source, { cursor });
      const step = `read ${attempt.epoch}.${number}${isDeposed ? ' at the deposed leader' : ''}`;
      if (cursor !== replica.cursor) emit(`${step}, reply lost`, next);
      if (number > attempt.batches.length)
        emit(step, withAttempt(next, attempt, { batches: [...attempt.batches, cursor.batch] }));
    }
  }

  /** The replica's cursor after it has served a read, or null if it rejects the read. */
  private advance(replica: Shard, attempt: Attempt, number: number): Cursor | null {
    const { cursor } = replica;
    const isLast = number === attempt.lastNumber;
    if (isLast && !replica.isSealed && this.has('lastBatchAfterSeal')) return null;
    if (cursor === null && number > 1) return null;
    if (cursor !== null) {
      const { token } = cursor.batch;
      const expected = number === cursor.number ? Math.floor(token / TOKEN_BASE) : token;
      if (expected !== (attempt.batches[number - 2]?.token ?? 0) && this.has('readNamesToken')) return null;
      if (number === cursor.number && this.has('repeatBatch')) return cursor;
      if (number !== cursor.number && number !== cursor.number + 1) return null;
    }
    const isSent = cursor === null ? replica.item !== ABSENT : cursor.isChanged;
    const item = isSent ? replica.item : UNCHANGED;
    const token = (attempt.batches[number - 2]?.token ?? 0) * TOKEN_BASE + item + 2;
    const batch = { token, item, lastVersion: isLast ? replica.lastVersion : 0 };
    return { number, batch, isChanged: false };
  }

  private receive(state: State, attempt: Attempt, number: number, batch: Batch, emit: Emit): void {
    const target = other(ownerAt(state, attempt.epoch));
    const shard = state.shards[target];
    if (shard.epoch !== attempt.epoch && this.has('batchNamesEpoch')) return;
    if (ownerAt(state, shard.epoch) === target || shard.isDropping || shard.isSpoiled) return;
    if (number > shard.received + 1) return;
    const step = `receive ${attempt.epoch}.${number}`;
    let next = state;
    if (number > shard.received || !this.has('batchNumbers')) {
      next = withShard(state, target, {
        item: batch.item === UNCHANGED ? shard.item : batch.item,
        received: Math.max(shard.received, number),
        isSealed: shard.isSealed || batch.lastVersion > 0,
        lastVersion: Math.max(shard.lastVersion, this.has('raiseVersion') ? batch.lastVersion : 0),
      });
      emit(`${step}, reply lost`, next);
    }
    if (number > attempt.acknowledged) emit(step, withAttempt(next, attempt, { acknowledged: number }));
  }
}
