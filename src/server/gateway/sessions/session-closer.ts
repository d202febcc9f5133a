/** Closes sessions in shards, many with one write. A session that can't be closed stays until it expires. */
import { ByteWriter, type GroupId } from '../../../foundation/base/index.js';
import type { Clock, Timers } from '../../../foundation/ports/index.js';
import {
  appendClosed,
  beginCommand,
  Op,
  Tag,
  type SessionGrant,
  type SessionKind,
} from '../../../shard/protocol/index.js';
import { internalClient, Request, type GatewayClient } from '../request.js';

/** How long a write waits for more sessions, or after a failure. */
const DELAY_MS = 100;
const ATTEMPT_MS = 2000;
const ATTEMPTS_MAX = 5;
const WRITE_BYTES_MAX = 32 * 1024;

export interface SessionCloserDeps {
  readonly clock: Pick<Clock, 'monoMs'>;
  readonly timers: Timers;
  readonly submit: (client: GatewayClient, request: Request) => void;
  /** False if the shard is retired or the node has stopped. */
  readonly maySend: (shard: GroupId) => boolean;
}

export class SessionCloser {
  private readonly unsent = new Map<GroupId, ByteWriter>();

  constructor(private readonly deps: SessionCloserDeps) {}

  /** `isSettled` promises that none of the session's writes is still on its way. */
  close(shard: GroupId, kind: SessionKind, grant: SessionGrant, isSettled = false): void {
    let w = this.unsent.get(shard);
    if (w === undefined || w.length >= WRITE_BYTES_MAX) {
      this.unsent.set(shard, (w = new ByteWriter(64)));
      beginCommand(w, Op.closeSessions);
      this.sendSoon(shard, w, 1);
    }
    appendClosed(w, kind, grant, isSettled);
  }

  private sendSoon(shard: GroupId, w: ByteWriter, attempt: number): void {
    const { clock, timers, submit, maySend } = this.deps;
    timers.after(DELAY_MS, () => {
      if (this.unsent.get(shard) === w) this.unsent.delete(shard);
      if (!maySend(shard)) return;
      const client = internalClient((_token, bytes, start) => {
        if (bytes[start] !== Tag.ok && attempt < ATTEMPTS_MAX) this.sendSoon(shard, w, attempt + 1);
      });
      submit(client, Request.of(w.view(), clock.monoMs() + ATTEMPT_MS).toShard(shard));
    });
  }
}
