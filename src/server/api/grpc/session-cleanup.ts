/**
 * Lets the client of a Pipeline stream release its stored results and close its sessions. Both are writes that no permission or
 * quota covers, so the client earns them with the writes that it was allowed to make.
 */
import type { MonoMs } from '../../../foundation/base/index.js';
import type { RequestHeader } from '../../../foundation/cache-codec/index.js';
import { encodeAcknowledge } from '../../../shard/kv/index.js';
import { SessionKind } from '../../../shard/protocol/index.js';
import { internalClient, Request } from '../../gateway/port.js';
import type { CallDeps } from './call-deps.js';

/** This is enough for the SDK's three current sessions and the previous ones. */
const SHARD_RELEASES_MAX = 6;

export class SessionCleanup {
  /** By shard. The client gets one with each value that the shard stores in a session. */
  private readonly allowedReleases = new Map<number, number>();
  /** The client gets one with each write in a session. */
  private allowedCloses = 0;

  constructor(private readonly deps: CallDeps) {}

  onWriteAllowed(): void {
    this.allowedCloses++;
  }

  onValueStored(shard: number): void {
    this.allowedReleases.set(shard, Math.min(SHARD_RELEASES_MAX, (this.allowedReleases.get(shard) ?? 0) + 1));
  }

  /** Lets a shard drop the stored results that the client has received. If this fails, the next write does the same. */
  release({ session, releaseShard, releaseBelow }: RequestHeader, deadline: MonoMs): void {
    const allowed = this.allowedReleases.get(releaseShard) ?? 0;
    if (allowed === 0) return;
    this.allowedReleases.set(releaseShard, allowed - 1);
    const { gateway, scratch } = this.deps;
    scratch.reset();
    encodeAcknowledge(scratch, session, releaseBelow, []);
    gateway.submit(internalClient(), Request.of(scratch.view(), deadline).toShard(releaseShard));
  }

  close({ session, sessionGrantedMs: grantedMs, releaseShard }: RequestHeader, owner: number): void {
    const { gateway, directory } = this.deps;
    if (this.allowedCloses === 0 || directory.map().shard(releaseShard) === null) return;
    this.allowedCloses--;
    gateway.connections.closer.close(releaseShard, SessionKind.client, { session, grantedMs, owner });
  }
}
