/**
 * CLIENT TRACKING … REDIRECT sends a connection's invalidations to another connection, the target. This file finds the
 * target, and forwards the invalidations if the target is on another node
 * (docs/design/clients.md#one-server-behind-a-shared-address). The nodes exchange these messages:
 *
 *   redirectQuery    u64 client
 *   its reply        u8 1 if the client is connected
 *   redirectClosed   u64 client     sent when a client that was reported as connected disconnects
 *   invalidation     u64 client | the keys as a RESP array, or nothing for all keys
 *
 * Invariant: an invalidation is never lost silently. If messages between the two nodes may have been lost, the tracking
 * connection is closed, and the target gets an invalidation of all keys.
 */
import { ByteReader, ByteWriter, type NodeId } from '../../../../foundation/base/index.js';
import type { Timers } from '../../../../foundation/ports/index.js';
import { BusTopic, type BusListener, type MessageBus } from '../../../../cluster/bus/index.js';
import { nodeOfClient, type ClientConnection } from '../client-state.js';
import { pushInvalidation, type Redirect } from './tracking-client.js';

const REPLY_MS_MAX = 2_000;

export interface RedirectsDeps {
  readonly bus: MessageBus;
  readonly timers: Timers;
  /** This node's connections, by ID. */
  readonly connections: ReadonlyMap<number, ClientConnection>;
}

interface RemoteRedirect extends Redirect {
  isClosed: boolean;
}

export class Redirects implements BusListener {
  /** The redirect targets on other nodes, by client ID. */
  private readonly remote = new Map<number, RemoteRedirect>();
  /** For each target on this node, the other nodes that redirect to it. */
  private readonly sources = new Map<number, Set<NodeId>>();

  constructor(private readonly deps: RedirectsDeps) {
    deps.bus.listen([BusTopic.redirectClosed, BusTopic.invalidation], this);
    deps.bus.handle(BusTopic.redirectQuery, (r, reply, from) => {
      const id = r.u64();
      const isConnected = deps.connections.get(id)?.hasEnded === false;
      if (isConnected) this.sources.set(id, (this.sources.get(id) ?? new Set<NodeId>()).add(from));
      reply((w) => w.u8(isConnected ? 1 : 0));
    });
  }

  /** Returns true if `find` can be called now. Otherwise queries another node, and calls `done` in a later turn. */
  search(id: number, done: () => void): boolean {
    const { bus } = this.deps;
    if (!Number.isSafeInteger(id) || this.find(id) !== null || !bus.isUp(nodeOfClient(id))) return true;
    bus.request([nodeOfClient(id)], BusTopic.redirectQuery, (w) => w.u64(id), {
      timeoutMs: REPLY_MS_MAX,
      onReply: (r, from) => this.onState(from, id, r.u8() === 1),
      done: () => done(),
    });
    return false;
  }

  find(id: number): Redirect | null {
    const connection = this.deps.connections.get(id);
    if (connection === undefined) return this.remote.get(id) ?? null;
    const { client, receiver } = connection;
    return {
      id,
      get isClosed() {
        return client.isClosed || connection.hasEnded;
      },
      invalidate: (w, keys) => pushInvalidation(w, client, receiver, keys),
      afterInvalidations: (done) => done(),
    };
  }

  /** Called when one of this node's connections closes. */
  onClosed(id: number): void {
    for (const node of this.sources.get(id) ?? []) {
      const w = new ByteWriter(8);
      w.u64(id);
      this.deps.bus.send(node, BusTopic.redirectClosed, w.view());
    }
    this.sources.delete(id);
  }

  onMessage(from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    const r = new ByteReader(bytes, start, end);
    const id = r.u64();
    if (topic === BusTopic.redirectClosed) this.onState(from, id, false);
    else this.invalidate(id, r.remaining === 0 ? null : r.view(r.remaining));
  }

  onGap(from: NodeId): void {
    for (const [id, nodes] of this.sources) if (nodes.has(from)) this.invalidate(id, null);
    this.onDropped(from);
  }

  onDropped(to: NodeId): void {
    const lost = new Set<Redirect>();
    for (const [id, redirect] of this.remote) {
      if (nodeOfClient(id) !== to) continue;
      lost.add(redirect);
      this.remote.delete(id);
    }
    if (lost.size === 0) return;
    // Close the tracking connections later, because one of them may be in the middle of a command right now.
    this.deps.timers.soon(() => {
      for (const connection of this.deps.connections.values()) {
        const redirect = connection.client.tracking?.options.redirect ?? null;
        if (redirect !== null && lost.has(redirect)) connection.destroy();
      }
    });
  }

  private invalidate(id: number, keys: Uint8Array | null): void {
    this.find(id)?.invalidate(new ByteWriter(64), keys);
  }

  private onState(node: NodeId, id: number, isConnected: boolean): void {
    const known = this.remote.get(id);
    if (!isConnected) {
      if (known !== undefined) known.isClosed = true;
      this.remote.delete(id);
    } else if (known === undefined) {
      const invalidate = (w: ByteWriter, keys: Uint8Array | null): void => {
        w.reset();
        w.u64(id);
        if (keys !== null) w.bytes(keys);
        this.deps.bus.send(node, BusTopic.invalidation, w.buffer, 0, w.length);
      };
      // The query takes the same link as the invalidations.
      const afterInvalidations = (done: () => void): void =>
        this.deps.bus.request([node], BusTopic.redirectQuery, (w) => w.u64(id), {
          timeoutMs: REPLY_MS_MAX,
          endsOnLoss: true,
          done: () => done(),
        });
      this.remote.set(id, { id, isClosed: false, invalidate, afterInvalidations });
    }
  }
}
