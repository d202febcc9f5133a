/**
 * Runs CLIENT LIST, KILL, UNBLOCK, PAUSE and UNPAUSE on all nodes, so that the cluster looks like one server behind a
 * shared address (docs/design/clients.md#one-server-behind-a-shared-address).
 *
 *   clientsRequest   u8 action | u64 milliseconds | (u8 filter kind | u32 length + value)…
 *   its reply        u8 status | u32 clients that matched | their lines, for a list
 */
import {
  ByteWriter,
  encodeUtf8,
  gather,
  type ByteReader,
  type MonoMs,
  type PauseReport,
  type NodeId,
} from '../../../foundation/base/index.js';
import { BusTopic, LINKED_REPLY_MS_MAX, type MessageBus } from '../../../cluster/bus/index.js';
import type { CancelTimer, Clock, Timers } from '../../../foundation/ports/index.js';
import type { ClientConnection } from './client-state.js';
import { describeClient, matcherOf, type ClientFilter } from './commands/client-list.js';
import { LISTING_BYTES_MAX } from './limits.js';
import type { Scope } from './listener-routing.js';
import { JobQueue, type Job } from './pubsub/sliced-work.js';

/** These numbers, and those of `ClientsStatus`, are sent to other nodes, so they must not change. */
export const ClientsAction = {
  list: 0,
  kill: 1,
  pauseAll: 2,
  pauseWrites: 3,
  unpause: 4,
  unblock: 5,
  unblockWithError: 6,
} as const;
/** If nodes return different statuses, the highest number wins. */
export const ClientsStatus = { ok: 0, pending: 1, overloaded: 2, tooLarge: 3 } as const;

/** The memory limit for the lines that all unfinished CLIENT LIST commands have collected. */
const HELD_BYTES_MAX = 64 * 1024 * 1024;
/** The cost of testing one filter on a connection, in units of work (pubsub/sliced-work.ts). */
const FILTER_UNITS = 16;
/** The cost of describing or closing a connection that matches the filters. */
const MATCH_UNITS = 4096;

export interface ClientsRequest {
  readonly action: number;
  readonly filters?: readonly ClientFilter[];
  /** If set, the request is forwarded only to the node with this ID. */
  readonly onlyNode?: NodeId;
  /** The duration of a pause. */
  readonly durationMs?: number;
}

export interface ClientsResult {
  readonly status: number;
  /** The number of clients that matched the filters. */
  readonly count: number;
  /** The lines of CLIENT LIST in UTF-8, with one piece per node. */
  readonly pieces: readonly Uint8Array[];
}

export interface ClusterClientsDeps {
  readonly bus: MessageBus;
  readonly nodeId: NodeId;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly pause: ClientPause;
  readonly clients: () => Iterable<ClientConnection>;
  readonly client: (id: number) => ClientConnection | undefined;
}

/** The nodes' replies to one request so far. */
interface Collected {
  readonly pieces: Map<NodeId, Uint8Array>;
  status: number;
  count: number;
  bytes: number;
}

type Reply = (status: number, count?: number, lines?: Uint8Array) => void;

export class ClusterClients {
  private readonly jobs: JobQueue;
  private heldBytes = 0;

  constructor(private readonly deps: ClusterClientsDeps) {
    this.jobs = new JobQueue(deps.timers);
    deps.bus.handle(BusTopic.clientsRequest, (r, reply) =>
      this.runHere(readRequest(r), -1, (status, count = 0, lines) =>
        reply((w) => {
          w.u8(status);
          w.u32(count);
          if (lines !== undefined) w.bytes(lines);
        }),
      ),
    );
  }

  /**
   * Runs a request on the nodes in `scope`. The client `callerId` is never killed. `done` may be called before this
   * returns.
   */
  run(request: ClientsRequest, scope: Scope, callerId: number, done: (result: ClientsResult) => void): void {
    const { bus, nodeId } = this.deps;
    const others =
      scope === 'cluster' ? bus.linked().filter((node) => node === (request.onlyNode ?? node)) : [];
    const all: Collected = { pieces: new Map(), status: ClientsStatus.ok, count: 0, bytes: 0 };
    const askOthers = (next: () => void): void =>
      bus.request(others, BusTopic.clientsRequest, (w) => writeRequest(w, request), {
        timeoutMs: LINKED_REPLY_MS_MAX,
        onReply: (r, from) => this.add(all, from, r.u8(), r.u32(), r.bytes(r.remaining)),
        done: (silent) => {
          // A list leaves out the nodes that are down, whenever their links broke.
          for (const node of silent)
            if (request.action !== ClientsAction.list || bus.isUp(node))
              this.add(all, node, ClientsStatus.pending);
          next();
        },
      });
    const askHere = (next: () => void): void =>
      this.runHere(request, callerId, (...reply) => {
        this.add(all, nodeId, ...reply);
        next();
      });
    const steps = others.length === 0 ? [askHere] : [askOthers, askHere];
    gather(
      steps,
      (step, next) => step(next),
      () => {
        this.heldBytes -= all.bytes;
        const pieces = [...all.pieces].sort(([a], [b]) => a - b).map(([, piece]) => piece);
        done({ status: all.status, count: all.count, pieces });
      },
    );
  }

  private runHere(request: ClientsRequest, callerId: number, reply: Reply): void {
    const { action, filters = [], durationMs = 0 } = request;
    const { pause } = this.deps;
    if (action === ClientsAction.list || action === ClientsAction.kill) {
      if (this.jobs.isFull) return reply(ClientsStatus.overloaded);
      const bytes = filters.reduce((sum, { value }) => sum + value.length, 0);
      return void this.jobs.add(this.visit(action === ClientsAction.kill, filters, callerId, reply), bytes);
    }
    if (action === ClientsAction.unblock || action === ClientsAction.unblockWithError) {
      const blocking = this.deps.client(Number(filters[0]?.value))?.blocking;
      return reply(
        ClientsStatus.ok,
        blocking?.unblock(action === ClientsAction.unblockWithError) === true ? 1 : 0,
      );
    }
    if (action === ClientsAction.unpause) pause.end();
    else pause.begin(durationMs, action === ClientsAction.pauseAll);
    reply(ClientsStatus.ok);
  }

  private *visit(kills: boolean, filters: readonly ClientFilter[], callerId: number, reply: Reply): Job {
    const nowMs = this.deps.clock.monoMs();
    const matches = matcherOf(filters, nowMs);
    const lines = new ByteWriter(256);
    let count = 0;
    // Iterate over a copy, so that clients that reconnect after being killed aren't killed again.
    for (const connection of [...this.deps.clients()]) {
      const isCaller = connection.id === callerId;
      const isGone = connection.client.isClosed || connection.isFinished;
      const isMatch = !isGone && !(kills && isCaller) && matches(connection);
      if (isMatch) {
        count++;
        if (kills) connection.kill();
        else
          lines.utf8(
            `${describeClient(connection, isCaller ? 'client|list' : connection.lastCommand, nowMs)}\n`,
          );
        if (lines.length > LISTING_BYTES_MAX) return reply(ClientsStatus.tooLarge);
      }
      if (this.jobs.budget.charge(FILTER_UNITS * (1 + filters.length) + (isMatch ? MATCH_UNITS : 0))) yield;
    }
    reply(ClientsStatus.ok, count, lines.view());
  }

  private add(all: Collected, node: NodeId, status: number, count = 0, lines?: Uint8Array): void {
    all.status = Math.max(all.status, status);
    all.count += count;
    if (lines === undefined || lines.length === 0) return;
    if (all.bytes + lines.length > LISTING_BYTES_MAX) {
      all.status = ClientsStatus.tooLarge;
    } else if (this.heldBytes + lines.length > HELD_BYTES_MAX) {
      all.status = Math.max(all.status, ClientsStatus.overloaded);
    } else {
      all.pieces.set(node, lines);
      all.bytes += lines.length;
      this.heldBytes += lines.length;
    }
  }
}

function writeRequest(w: ByteWriter, { action, durationMs = 0, filters = [] }: ClientsRequest): void {
  w.u8(action);
  w.u64(Math.min(durationMs, Number.MAX_SAFE_INTEGER));
  for (const { kind, value } of filters) {
    const bytes = encodeUtf8(value);
    w.u8(kind);
    w.u32(bytes.length);
    w.bytes(bytes);
  }
}

function readRequest(r: ByteReader): ClientsRequest {
  const [action, durationMs] = [r.u8(), r.u64()];
  const filters: ClientFilter[] = [];
  while (r.remaining > 0) filters.push({ kind: r.u8(), value: r.utf8(r.u32()) });
  return { action, durationMs, filters };
}

export interface ClientPauseDeps {
  readonly clock: Clock;
  readonly timers: Timers;
  /** Called when paused clients may continue. */
  readonly onEnd: () => void;
}

/**
 * Implements CLIENT PAUSE, which temporarily holds back all commands, or all writes, from this node's Redis clients.
 */
export class ClientPause {
  isActive = false;
  private holdsAll = false;
  private startMs: MonoMs = 0;
  private endMs: MonoMs = 0;
  private cancel: CancelTimer = () => undefined;

  constructor(private readonly deps: ClientPauseDeps) {}

  /** Starts a pause, or makes the current pause longer or stricter. */
  begin(durationMs: number, holdsAll: boolean): void {
    if (durationMs === 0) return;
    const endMs = this.deps.clock.monoMs() + durationMs;
    if (!this.isActive) this.startMs = this.deps.clock.monoMs();
    this.endMs = this.isActive ? Math.max(this.endMs, endMs) : endMs;
    this.holdsAll = holdsAll || (this.isActive && this.holdsAll);
    this.isActive = true;
    this.cancel();
    this.cancel = this.deps.timers.after(this.endMs - this.deps.clock.monoMs(), () => this.end());
  }

  end(): void {
    this.cancel();
    if (!this.isActive) return;
    this.isActive = false;
    this.deps.onEnd();
  }

  report(nowMs: MonoMs): PauseReport | null {
    if (!this.isActive) return null;
    return { forMs: Math.round(nowMs - this.startMs), leftMs: Math.round(this.endMs - nowMs) };
  }

  /** Whether the command has to wait for the end of the pause. */
  holds(isWrite: boolean): boolean {
    return this.isActive && (this.holdsAll || isWrite);
  }
}
