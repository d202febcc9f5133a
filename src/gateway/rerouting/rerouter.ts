/**
 * Holds commands whose keys are moving between shards, and sends them to their new shards in order
 * (docs/decisions/0111-rerouting.md).
 *
 * A command carries its shard's route tag, which changes whenever the shard begins or ceases to serve some keys. So once a
 * shard has refused a command for that reason, it also refuses all that were sent behind it. Their connection then takes a detour:
 * it waits for the answers to all of them, and sends the refused ones again before any newer ones.
 *
 * Invariants: a tag is used only after the shard has reported it, together with the keys that this node's map gives the shard. A
 * command that a sealed shard may refuse has nothing of its connection sent behind it.
 */
import {
  areSameOwnedKeys,
  areSameSlots,
  ByteReader,
  ByteWriter,
  copyBytes,
  NO_SLOTS,
  type Counter,
  type GroupId,
  type MonoMs,
  type Ownership,
  type Slot,
} from '../../base/index.js';
import { isInLog } from '../../group/index.js';
import {
  encodeRouteStatus,
  encodeSetOwnership,
  FIRST_ROUTE_TAG,
  KvError,
  putRouteTag,
  readRouteStatus,
  routeTagOf,
  Tag,
  type RouteStatus,
} from '../../kv/index.js';
import type { Timers } from '../../ports/index.js';
import { EMPTY_SHARD_MAP, type ShardMap } from '../../topology/index.js';
import {
  Mark,
  NEVER,
  PendingCounts,
  PendingState,
  ShardView,
  type CommandAnswers,
  type PendingTable,
  type ResultSink,
} from '../pending-commands.js';
import { divide, sealVerdictOf, type Division, type Indivisible } from './division.js';
import { JoinedResult } from './joined-result.js';

/** A shard is asked again after this long if it is behind the map, or didn't answer. */
const RETRY_MS = 10;
/** The same if it is sealed or ahead of the map. This is only a fallback: the next map ends both. */
const REFRESH_MS = 500;
const SEVERAL_SHARDS = Uint8Array.of(Tag.error, KvError.severalShards);

/** A request that takes the place of a held one. */
export interface Replacement {
  readonly view: ShardView;
  readonly slot: Slot;
  readonly request: Uint8Array;
  readonly sink: ResultSink;
  readonly token: number;
  readonly marks: number;
}

export interface RerouterDeps {
  readonly table: PendingTable;
  readonly answers: CommandAnswers;
  readonly timers: Timers;
  readonly now: () => MonoMs;
  readonly ownershipOf: (shard: GroupId) => Ownership;
  /** Sends a request of the node itself to a shard. */
  readonly submit: (shard: GroupId, request: ByteWriter, sink: ResultSink) => void;
  /** Frees the row, and sends these requests with its deadline and its place in the order. */
  readonly replace: (row: number, replacements: readonly Replacement[]) => void;
  readonly refusals: Counter;
  readonly isStopped: () => boolean;
}

interface HeldRequest {
  readonly handle: number;
  readonly sequence: number;
  readonly request: Uint8Array;
  /** The tag under which its shard refused it; else 0. */
  readonly refusedTag: number;
  /** The map by which `division` was made. */
  map: ShardMap | null;
  division: Division | Indivisible;
  /** The shard of each piece. */
  shards: readonly GroupId[];
  /** The sealed shard that it waits for. This saves parsing it at every poll. */
  sealedBy: ShardView | undefined;
}

/** The commands of one connection that wait. */
interface Detour {
  readonly counts: PendingCounts;
  held: HeldRequest[];
  /** Whether `held` is in the order in which the commands came. */
  isSorted: boolean;
}

export class Rerouter {
  private map = EMPTY_SHARD_MAP;
  /** By the shard's id. */
  private readonly views: (ShardView | undefined)[] = [];
  private openedViews = 0;
  private readonly detours = new Map<PendingCounts, Detour>();
  private readonly due = new Set<Detour>();

  constructor(private readonly deps: RerouterDeps) {}

  /** The shard must be in the map that `follow` got last. */
  viewOf(shard: GroupId): ShardView {
    return this.views[shard] ?? this.createFirstView(shard);
  }

  /** Must be called with the node's map before any command is routed by it. */
  follow(map: ShardMap): void {
    if (map !== this.map) this.onMap(map);
  }

  private onMap(map: ShardMap): void {
    const hasSamePlacements = map.placements.hasSlotsOf(this.map.placements);
    this.map = map;
    const outdated: ShardView[] = [];
    for (const view of this.views) {
      if (view === undefined) continue;
      const entry = map.shard(view.shard);
      view.askAtMs = -Infinity;
      const hasSameKeys = entry !== null && hasSamePlacements && areSameSlots(entry, view.keys);
      if (!hasSameKeys || (view.next !== null && this.epochOf(view.shard) > view.epoch)) outdated.push(view);
    }
    if (outdated.length > 0) this.replaceViews(outdated);
    this.poll();
  }

  // ---- views of shards -----------------------------------------------------------------------------------------

  private createView(shard: GroupId): ShardView {
    const { firstSlot, lastSlot } = this.map.shard(shard) ?? NO_SLOTS;
    return (this.views[shard] = new ShardView(shard, {
      firstSlot,
      lastSlot,
      placements: this.map.placements,
    }));
  }

  /** A shard that has never taken part in a hand-over needn't be asked for its tag. */
  private createFirstView(shard: GroupId): ShardView {
    const view = this.createView(shard);
    if (this.epochOf(shard) !== 0) return view;
    view.tag = FIRST_ROUTE_TAG;
    view.openedAt = 0;
    return view;
  }

  /** Connections with unanswered commands under these views take a detour. */
  private replaceViews(views: readonly ShardView[]): void {
    const { table } = this.deps;
    for (const view of views) {
      view.isCurrent = false;
      if (this.map.shard(view.shard) === null) this.views[view.shard] = undefined;
      else this.createView(view.shard);
    }
    for (let row = 0; row < table.rows; row++)
      if (table.viewOf(row)?.isCurrent === false) this.detourOf(table.sinkOf(row).unanswered);
  }

  /** Brings the shard up to this node's map, so that nothing waits for the coordinator, and reads its tag. */
  private ask(view: ShardView): void {
    const { now, submit, ownershipOf } = this.deps;
    if (view.isAsking || now() < view.askAtMs) return;
    view.isAsking = true;
    view.askAtMs = now() + REFRESH_MS;
    const unanswered = new PendingCounts();
    const w = new ByteWriter(64);
    if (view.epoch < this.epochOf(view.shard)) {
      encodeSetOwnership(w, ownershipOf(view.shard));
      submit(view.shard, w, { unanswered, onResult: () => undefined });
      w.reset();
    }
    encodeRouteStatus(w);
    const onResult: ResultSink['onResult'] = (_token, bytes, start, end) => {
      view.isAsking = false;
      if (view.isCurrent) this.onStatus(view, readRouteStatus(new ByteReader(bytes, start, end)));
    };
    submit(view.shard, w, { unanswered, onResult });
  }

  private onStatus(view: ShardView, status: RouteStatus | null): void {
    const isBehind = status === null || status.ownership.epoch < this.epochOf(view.shard);
    if (isBehind) view.askAtMs = Math.min(view.askAtMs, this.deps.now() + RETRY_MS);
    if (status === null) return;
    const { tag, isSealed, ownership } = status;
    if (view.tag !== 0) {
      if (tag !== view.tag) this.replaceViews([view]);
    } else {
      view.epoch = ownership.epoch;
      if (areSameOwnedKeys(ownership, view.keys) && !(isSealed && isBehind)) {
        view.tag = tag;
        if (isSealed) view.next = ownership.next ?? ownership;
        else view.openedAt = ++this.openedViews;
      }
    }
    this.poll();
  }

  private epochOf(shard: GroupId): number {
    return this.map.shard(shard)?.epoch ?? 0;
  }

  // ---- detours of connections ----------------------------------------------------------------------------------

  /** Keeps a new command that may not leave yet. */
  hold(row: number, bytes: Uint8Array, start: number, end: number, refusedTag = 0): void {
    const { table } = this.deps;
    const detour = this.detourOf(table.sinkOf(row).unanswered);
    const request = copyBytes(bytes, start, end);
    putRouteTag(request, 0, 0);
    const sequence = table.sequenceOf(row);
    detour.isSorted &&= sequence >= (detour.held.at(-1)?.sequence ?? 0);
    const handle = table.handleOf(row);
    detour.held.push({
      handle,
      sequence,
      request,
      refusedTag,
      map: null,
      division: 'otherKeys',
      shards: [],
      sealedBy: undefined,
    });
    table.setRerouted(row);
    this.stepSoon(detour);
  }

  /** Keeps a command that its shard has refused with STALE_MAP, or whose shard is gone. */
  onRefused(row: number, bytes: Uint8Array, start: number, end: number): void {
    const { table, refusals } = this.deps;
    const view = table.viewOf(row) as ShardView;
    const tag = routeTagOf(bytes, start);
    refusals.inc();
    // A read without a tag may have met a replica that is behind.
    if (tag === 0 && !isInLog(table.flagsOf(row))) table.setLinearizable(row);
    if (tag !== 0 && view.isCurrent && view.next === null) this.replaceViews([view]);
    this.hold(row, bytes, start, end, tag);
  }

  /** A command of a connection that takes a detour has left the table. */
  onReleased(counts: PendingCounts): void {
    this.stepSoon(this.detourOf(counts));
  }

  /** Fails a held command at its deadline. */
  failOverdue(row: number): void {
    const { table, answers } = this.deps;
    if (this.views[table.shardOf(row)]?.isAsking === true && !table.viewOf(row)?.next)
      answers.failUnsent(row);
    else answers.fail(table.handleOf(row), 'DEADLINE_EXCEEDED', 'keys are moving to another shard');
  }

  poll(): void {
    for (const detour of this.detours.values()) this.stepSoon(detour);
  }

  private detourOf(counts: PendingCounts): Detour {
    let detour = this.detours.get(counts);
    if (detour === undefined) {
      this.detours.set(counts, (detour = { counts, held: [], isSorted: true }));
      // Shards that are open now can't get any key from the commands that are about to wait.
      counts.heldFrom = this.openedViews + 1;
    }
    return detour;
  }

  private stepSoon(detour: Detour): void {
    if (this.due.size === 0) this.deps.timers.soon(this.stepAll);
    this.due.add(detour);
  }

  private readonly stepAll = (): void => {
    const due = [...this.due];
    this.due.clear();
    for (const detour of due)
      if (!this.deps.isStopped() && this.detours.get(detour.counts) === detour) this.step(detour);
  };

  private step(detour: Detour): void {
    const { counts, held } = detour;
    if (this.mayGetRefusals(counts)) return;
    if (!detour.isSorted) held.sort((a, b) => a.sequence - b.sequence);
    detour.isSorted = true;
    const waitingShards = new Set<GroupId>();
    let keptCount = 0;
    // A command that is answered here may make its connection submit the next one, which is appended.
    for (const [index, next] of held.entries()) {
      const progress = this.send(next, waitingShards);
      if (progress === 'skipped' || progress === 'blocked') held[keptCount++] = next;
      if (progress === 'skipped') for (const shard of next.shards) waitingShards.add(shard);
      else if (progress !== 'done') return void held.splice(keptCount, index + 1 - keptCount);
    }
    held.length = keptCount;
    if (keptCount > 0) return;
    this.detours.delete(counts);
    counts.heldFrom = NEVER;
  }

  /** Whether a command of the connection is under way that may come back, and would then have to go before the held ones. */
  private mayGetRefusals(counts: PendingCounts): boolean {
    const { table } = this.deps;
    for (let row = counts.firstRow; row >= 0; row = table.olderOfSink(row)) {
      if (table.stateOf(row) === PendingState.rerouted) continue;
      if (table.viewOf(row)?.isCurrent === false || table.has(row, Mark.mayMeetSeal)) return true;
    }
    return false;
  }

  /**
   * `awaited`: the command was sent, and the next one has to wait for its answer. `skipped`: it waits for a shard's tag, or behind a
   * command that does, in one of `waitingShards`. That shard may be down, so commands for other shards go on.
   */
  private send(
    held: HeldRequest,
    waitingShards: ReadonlySet<GroupId>,
  ): 'done' | 'awaited' | 'skipped' | 'blocked' {
    const { table, answers, replace } = this.deps;
    const { map } = this;
    const row = table.rowOf(held.handle);
    if (row < 0) return 'done';
    if (held.sealedBy?.isCurrent === true) {
      this.ask(held.sealedBy);
      return 'blocked';
    }
    const { shard, keys } = table.viewOf(row) as ShardView;
    const sink = table.sinkOf(row);
    if (held.map !== map) {
      const divided = divide(held.request, { shard, keys, slot: table.slotOf(row), sink }, map);
      held.map = map;
      held.division = divided;
      held.shards =
        typeof divided === 'string' ? [] : divided.pieces.map(({ slot }) => map.shardIdOfSlot(slot));
    }
    for (const each of held.shards) if (waitingShards.has(each)) return 'skipped';
    const { division } = held;
    if (division === 'severalShards') {
      answers.answer(row, SEVERAL_SHARDS, 0, SEVERAL_SHARDS.length);
      return 'done';
    }
    if (division === 'otherKeys') return this.failStale(held);

    const { pieces, join } = division;
    const views = held.shards.map((each) => this.viewOf(each));
    const hasRefused = (view: ShardView): boolean =>
      pieces.length === 1 && view.shard === shard && view.tag === held.refusedTag;
    const verdicts = pieces.map(({ request }, index) => {
      const view = views[index] as ShardView;
      if (view.tag === 0 || hasRefused(view)) return 'refused';
      return view.next === null ? 'served' : sealVerdictOf(request, view.next);
    });
    const refusing = views.filter((_, index) => verdicts[index] === 'refused');
    // The shard and the map agree, so no later map would help.
    if (refusing.some(({ openedAt }) => openedAt !== NEVER)) return this.failStale(held);
    for (const view of refusing) this.ask(view);
    held.sealedBy = refusing.find(({ next }) => next !== null);
    if (refusing.length > 0) return refusing.every(({ tag }) => tag === 0) ? 'skipped' : 'blocked';

    const token = table.tokenOf(row);
    const joined = join === null ? null : new JoinedResult(sink, token, division);
    const replacements = pieces.map((piece, index) => ({
      ...piece,
      view: views[index] as ShardView,
      sink: joined ?? sink,
      token: joined === null ? token : index,
      marks: verdicts[index] === 'unknown' ? Mark.mayMeetSeal : 0,
    }));
    replace(row, replacements);
    return verdicts.includes('unknown') ? 'awaited' : 'done';
  }

  private failStale({ handle }: HeldRequest): 'done' {
    this.deps.answers.fail(handle, 'STALE_MAP', 'the shard has other keys now');
    return 'done';
  }
}
