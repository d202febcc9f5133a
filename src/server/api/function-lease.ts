/**
 * Ensures that no node uses outdated function libraries after a change has been acknowledged
 * (docs/design/data.md#functions). A node may use its copy for `LEASE_MS` after it starts a linearizable read of the
 * meta group. A change is acknowledged once every node has heard of it, or their leases have expired.
 * Until then, calls through different nodes may use different versions.
 *
 * A renewal costs an entry in the meta group's log and a copy of the cluster state, so only a node that uses functions
 * renews its lease. Its first call after a pause has to wait for that.
 *
 *   functionsChanged   u64 map version of the change      (the reply is empty)
 */
import type { MapVersion, NodeId } from '../../foundation/base/index.js';
import { BusTopic, type MessageBus } from '../../cluster/bus/index.js';
import type { ClusterView, MetaClient } from '../../cluster/membership/index.js';
import type { Clock, Timers } from '../../foundation/ports/index.js';
import { CLOCK_DRIFT_RATIO } from '../../foundation/settings/index.js';

const LEASE_MS = 2000;
/** How long requests wait for a lease, which is enough for an election. */
const WAIT_MS = 5000;
const RETRY_MS = 100;

export interface FunctionLeaseDeps {
  readonly nodeId: NodeId;
  readonly view: Pick<ClusterView, 'state' | 'update'>;
  readonly meta: Pick<MetaClient, 'read' | 'storeFunctions'>;
  readonly bus: MessageBus;
  readonly clock: Clock;
  readonly timers: Timers;
}

export class FunctionLease {
  /** True from when a renewal has taken `WAIT_MS` until it succeeds. Meanwhile, the libraries must not be used. */
  isLost = false;
  private beganMonoMs = -Infinity;
  private beganWallMs = 0;
  /** The lease is valid only while this node's map has at least this version. */
  private neededVersion: MapVersion = 0;
  /** No node uses a table that is older than this. */
  private announcedVersion: MapVersion = 0;
  private isRenewing = false;
  private isStopped = false;
  private readonly waiters: (() => void)[] = [];

  constructor(private readonly deps: FunctionLeaseDeps) {
    deps.bus.handle(BusTopic.functionsChanged, (r, reply) => {
      this.neededVersion = Math.max(this.neededVersion, r.u64());
      reply();
    });
  }

  /** Call this before a request uses the libraries. If it returns true, call `wait`. Then check `isLost` in any case. */
  mustWait(): boolean {
    const { ageMs } = this;
    if (ageMs >= LEASE_MS / 2) this.renew();
    return ageMs >= LEASE_MS && !this.isLost;
  }

  /** Calls `done` when the lease has been renewed or lost, which is never inside this call. */
  wait(done: () => void): void {
    this.waiters.push(done);
    this.renew();
  }

  /** Calls `done` once no node can use an older table than this node's. */
  announce(done: () => void): void {
    const { view, bus, nodeId, clock, timers } = this.deps;
    const version = view.state.functions?.version ?? 0;
    const others = view.state.nodes.filter(({ id, state }) => id !== nodeId && state !== 'removed');
    if (version === this.announcedVersion || others.length === 0) return done();
    const timeoutMs = Math.ceil(LEASE_MS * (1 + 2 * CLOCK_DRIFT_RATIO));
    const expiredAtMs = clock.monoMs() + timeoutMs;
    const finish = (): void => {
      this.announcedVersion = version;
      done();
    };
    bus.request(
      others.map(({ id }) => id),
      BusTopic.functionsChanged,
      (w) => w.u64(version),
      {
        timeoutMs,
        done: (silent) => {
          if (silent.length === 0) finish();
          else timers.after(Math.max(0, expiredAtMs - clock.monoMs()), finish);
        },
      },
    );
  }

  stop(): void {
    this.isStopped = true;
  }

  /** The wall clock counts too, because the monotonic clock may stop while the machine is suspended. */
  private get ageMs(): number {
    const { clock, view } = this.deps;
    if (view.state.mapVersion < this.neededVersion) return Infinity;
    return Math.max(clock.monoMs() - this.beganMonoMs, clock.wallMs() - this.beganWallMs);
  }

  private renew(): void {
    if (this.isRenewing) return;
    this.isRenewing = true;
    const { meta, view, clock, timers } = this.deps;
    const cancelTimeout = timers.after(WAIT_MS, () => this.endWait(true));
    const read = (): void => {
      if (this.isStopped) return;
      const [monoMs, wallMs, neededBefore] = [clock.monoMs(), clock.wallMs(), this.neededVersion];
      meta.read((_, result) => {
        if (result === null) return void timers.after(RETRY_MS, read);
        view.update(result.state);
        [this.beganMonoMs, this.beganWallMs] = [monoMs, wallMs];
        // The read has seen every change that was announced before it began.
        const announced = this.neededVersion === neededBefore ? 0 : this.neededVersion;
        this.neededVersion = Math.max(announced, result.state.mapVersion);
        if (this.ageMs >= LEASE_MS) return void timers.after(announced === 0 ? RETRY_MS : 0, read);
        cancelTimeout();
        this.isRenewing = false;
        this.endWait(false);
      });
    };
    timers.soon(read);
  }

  private endWait(isLost: boolean): void {
    this.isLost = isLost;
    for (const done of this.waiters.splice(0)) this.deps.timers.soon(done);
  }
}
