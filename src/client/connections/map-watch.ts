/**
 * Keeps a stream of shard maps open to one node, and hands on every map that comes. When the stream ends, or brings no map
 * within two seconds, the next address is tried: at once until all were tried, then after a wait that grows.
 */
import type { MapVersion } from '../../base/index.js';
import { MalformedMessage, decodeMapMessage } from '../../codec/cache/index.js';
import type { MapMessage } from '../../codec/cache/index.js';
import type { CancelTimer, ClientTransport, Entropy, Timers } from '../../ports/index.js';
import { backoffMs } from './backoff.js';

const FIRST_MAP_MS_MAX = 2000;
/** Another node knows a newer map: the stream has this long to bring it. */
const NEWER_MAP_MS = 500;
const RETRY_MS_MIN = 50;
const RETRY_MS_MAX = 1000;

export interface MapWatchPorts {
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly transport: ClientTransport;
}

export interface MapWatchOwner {
  /** Addresses to ask, at least one. */
  addresses(): readonly string[];
  /** A map came. Returns why this node must not be asked any more, or an empty string. */
  onMap(map: MapMessage): string;
  /** A node has refused the login, and no other one has sent a map. The nodes are still asked. */
  onLoginRefused(why: string): void;
  /** All addresses were tried, and none has sent a map. They are still asked. */
  onUnreachable(why: string): void;
}

export class MapWatch {
  private attempt = 0;
  private turn: number;
  private failures = 0;
  private stream: { close(): void } | null = null;
  private cancelTimer: CancelTimer | null = null;
  private isClosed = false;
  private preferred = '';
  /** Why a node refused the login since the last map came; empty if none did. */
  private loginRefusal = '';
  /** The node that the stream goes to. */
  address = '';
  /** What went wrong last, for error messages. */
  lastFailure = 'no node was asked yet';
  private clusterId = '';
  private version: MapVersion = 0;
  /** The newest version that a node spoke of, and that node. */
  private newerVersion: MapVersion = 0;
  private newerAddress = '';
  private cancelNewerTimer: CancelTimer | null = null;

  constructor(
    private readonly ports: MapWatchPorts,
    private readonly owner: MapWatchOwner,
  ) {
    this.turn = ports.entropy.u32();
  }

  /** Whether all other addresses were tried since the last map came. */
  get hasTriedAll(): boolean {
    return this.failures >= this.owner.addresses().length;
  }

  start(): void {
    this.open();
  }

  /** A node knows a map of this version. If the stream does not bring it soon, that node is asked instead. */
  onVersion(version: MapVersion, address: string): void {
    if (version <= this.version || version <= this.newerVersion) return;
    this.newerVersion = version;
    this.newerAddress = address;
    this.cancelNewerTimer ??= this.ports.timers.after(NEWER_MAP_MS, () => {
      this.cancelNewerTimer = null;
      if (this.newerVersion > this.version) this.moveTo(this.newerAddress);
    });
  }

  close(): void {
    this.isClosed = true;
    this.cancelNewerTimer?.();
    this.drop();
  }

  private moveTo(address: string): void {
    if (this.isClosed || address === this.address) return;
    this.preferred = address;
    this.drop();
    this.open();
  }

  private open(): void {
    const attempt = ++this.attempt;
    const addresses = this.owner.addresses();
    this.address = this.preferred || (addresses[this.turn % addresses.length] as string);
    this.preferred = '';
    // A stream may still report something after it was dropped.
    const isCurrent = (): boolean => attempt === this.attempt && !this.isClosed;
    this.cancelTimer = this.ports.timers.after(FIRST_MAP_MS_MAX, () => {
      if (isCurrent()) this.fail(`${this.address} sent no shard map within ${FIRST_MAP_MS_MAX} ms`);
    });
    this.stream = this.ports.transport.watchShardMap(this.address, {
      onOpen: () => undefined,
      onMessage: (bytes) => {
        if (isCurrent()) this.take(bytes);
      },
      onDrain: () => undefined,
      onEnd: (failure) => {
        if (!isCurrent()) return;
        if (failure.code === 'UNAUTHENTICATED') this.loginRefusal ||= failure.message;
        this.fail(`${this.address}: ${failure.message}`);
      },
    });
  }

  private take(bytes: Uint8Array): void {
    let map: MapMessage;
    try {
      map = decodeMapMessage(bytes);
    } catch (error) {
      if (!(error instanceof MalformedMessage)) throw error;
      this.fail(`${this.address} sent no shard map: ${error.message}`);
      return;
    }
    const objection = this.owner.onMap(map);
    if (objection !== '') {
      this.fail(`${this.address}: ${objection}`);
      return;
    }
    if (map.clusterId !== this.clusterId) this.version = this.newerVersion = 0;
    this.clusterId = map.clusterId;
    this.version = Math.max(this.version, map.version);
    this.failures = 0;
    this.loginRefusal = '';
    this.cancelTimer?.();
    this.cancelTimer = null;
  }

  private fail(why: string): void {
    this.lastFailure = why;
    this.failures++;
    this.turn++;
    this.drop();
    const rounds = Math.floor(this.failures / this.owner.addresses().length);
    const again = (): void => {
      if (!this.isClosed) this.open();
    };
    if (rounds === 0) this.cancelTimer = this.ports.timers.after(0, again);
    else {
      const waitMs = backoffMs(this.ports.entropy, rounds, RETRY_MS_MIN, RETRY_MS_MAX);
      this.cancelTimer = this.ports.timers.after(waitMs, again);
      if (this.loginRefusal !== '') this.owner.onLoginRefused(this.loginRefusal);
      this.owner.onUnreachable(why);
    }
  }

  private drop(): void {
    this.attempt++;
    this.cancelTimer?.();
    this.cancelTimer = null;
    this.stream?.close();
    this.stream = null;
  }
}
