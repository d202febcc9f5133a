/**
 * Starts a server's processes, restarts them when they exit or hang, passes connections to them, and stops them
 * (docs/design/cluster.md#processes).
 *
 * The first process starts alone, because it locks the data directory, and because new processes get a copy of its
 * cluster secret. Clients are accepted once all processes are listening, so that a new cluster includes all of them.
 */
import { fork, type ChildProcess } from 'node:child_process';
import { createServer, type Socket } from 'node:net';
import { EXIT_CODES } from '../../foundation/base/index.js';
import type { CancelTimer, Clock, Logger, Timers } from '../../foundation/ports/index.js';
import { clientAddresses } from '../../foundation/settings/index.js';
import { requestStop, SHARING_OUTPUT } from '../platform/index.js';
import { parseAddress } from '../tcp/address.js';
import { listenOn } from '../tcp/listen.js';
import {
  HEARTBEAT_MS,
  REMOVED_EXIT_CODE,
  SUPERVISED_VARIABLE,
  type ProcessOrder,
  type ProcessState,
  type ToProcess,
  type ToSupervisor,
} from './channel.js';

const RESTART_MS_MIN = 250;
const RESTART_MS_MAX = 30_000;
/** A process that ran for this long counts as having started successfully. */
const STEADY_MS = 60_000;
/**
 * After a supervisor is killed, its processes hold ports and directories while they shut down. A new supervisor waits
 * this long for those processes to exit.
 */
const PREDECESSORS_MS = 36_000;
const TAKEN_CODES: readonly (number | null)[] = [EXIT_CODES.port_in_use, EXIT_CODES.rejected];
const TAKEN_RETRY_MS_MAX = 4_000;
const HTTP_LISTENER = 0;
/** After this many missed heartbeats, a process gets no new connections, and the server's probes fail. */
const UNRESPONSIVE_HEARTBEATS = 5;
/** After this many, the process is killed. That is before Kubernetes' liveness probe restarts the whole server. */
const HUNG_HEARTBEATS = 30;
/** A process that hasn't been ready yet gets longer, because killing it would only start its recovery over. */
const HUNG_HEARTBEATS_AT_START = 300;

export interface SupervisorDeps {
  /**
   * The numbers of the processes to start, ascending from 1. A process above `count` is left over from a higher count,
   * and is started only so that it can leave the cluster.
   */
  readonly numbers: readonly number[];
  /** The number of processes that the server should have. */
  readonly count: number;
  /** Processes that haven't stopped within this time are killed. */
  readonly stopMsMax: number;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logger: Logger;
  /** Called before each process start. */
  readonly orderFor: (number: number) => ProcessOrder;
  readonly fork: (order: ProcessOrder, events: ProcessEvents) => SupervisedProcess;
  readonly deleteDirectory: (number: number) => void;
  /** Called once all processes are listening. */
  readonly onStarted: () => void;
  /** Called when no process is left. */
  readonly onEnded: (exitCode: number) => void;
}

interface Slot {
  readonly number: number;
  running: SupervisedProcess | null;
  hasListened: boolean;
  wasReady: boolean;
  /** The checks since the running process's last heartbeat. */
  missedHeartbeats: number;
  missedHeartbeatsMax: number;
  /** Stays set until the process, or the one that replaces it, sends a heartbeat. */
  isUnresponsive: boolean;
  waitMs: number;
  cancelStart: CancelTimer | null;
}

export class Supervisor {
  private slots: Slot[];
  private phase: 'first' | 'others' | 'serving' | 'stopping' = 'first';
  private readonly beganAtMs: number;
  private turn = 0;
  private exitCode = 0;

  constructor(private readonly deps: SupervisorDeps) {
    this.beganAtMs = deps.clock.monoMs();
    this.slots = deps.numbers.map((number) => ({
      number,
      running: null,
      hasListened: false,
      wasReady: false,
      missedHeartbeats: 0,
      missedHeartbeatsMax: HUNG_HEARTBEATS_AT_START,
      isUnresponsive: false,
      waitMs: RESTART_MS_MIN,
      cancelStart: null,
    }));
  }

  start(): void {
    for (const slot of this.slots.slice(0, 1)) this.run(slot);
    this.deps.timers.after(HEARTBEAT_MS, () => this.checkHeartbeats());
  }

  /** Stops all processes at once, so that they transfer leadership to other machines rather than to each other. */
  stop(): void {
    if (this.phase === 'stopping') return;
    this.phase = 'stopping';
    for (const { cancelStart } of this.slots) cancelStart?.();
    this.signal('SIGTERM');
    this.deps.timers.after(this.deps.stopMsMax, () => this.signal('SIGKILL'));
    this.advance();
  }

  signal(signal: NodeJS.Signals): void {
    for (const { running } of this.slots) running?.signal(signal);
  }

  /**
   * Passes a connection to a process. HTTP goes to the first process that can serve it, so that successive metric
   * scrapes are comparable. Other connections go round-robin to the processes with the smallest backlog.
   */
  onConnection(socket: Socket, listener: number): void {
    const started = this.slots.filter(({ running }) => running !== null && running.state !== 'starting');
    const responsive = started.filter(({ isUnresponsive }) => !isUnresponsive);
    // If none responds, they may all be busy, and the client can wait.
    const slots = this.phase !== 'serving' ? [] : responsive.length > 0 ? responsive : started;
    const all = slots.flatMap(({ running }) => running ?? []);
    const ready = all.filter(({ state, order }) => state === 'ready' && !order.isLeaving);
    const able = ready.length > 0 ? ready : all;
    const backlog = Math.min(...able.map((one) => one.backlog));
    const idlest = able.filter((one) => one.backlog === backlog);
    const chosen = listener === HTTP_LISTENER ? able[0] : idlest[this.turn++ % idlest.length];
    if (chosen === undefined) socket.destroy();
    else chosen.pass(socket, listener);
  }

  private run(slot: Slot): void {
    const { orderFor, fork, clock, logger } = this.deps;
    const order = orderFor(slot.number);
    const startedAtMs = clock.monoMs();
    slot.missedHeartbeats = 0;
    slot.missedHeartbeatsMax = HUNG_HEARTBEATS_AT_START;
    slot.running = fork(order, {
      onState: () => {
        slot.hasListened = true;
        slot.wasReady ||= order.isLeaving || slot.running?.state === 'ready';
        if (slot.running?.state === 'ready') slot.missedHeartbeatsMax = HUNG_HEARTBEATS;
        this.shareProblem();
        this.advance();
      },
      onHeartbeat: () => {
        slot.missedHeartbeats = 0;
        if (!slot.isUnresponsive) return;
        slot.isUnresponsive = false;
        logger.info('a process responds again', { process: slot.number });
        this.shareProblem();
      },
      onResidentBytes: () => this.shareResidentBytes(),
      onEnd: (code, why) => {
        slot.running = null;
        this.shareResidentBytes();
        if (clock.monoMs() - startedAtMs >= STEADY_MS) slot.waitMs = RESTART_MS_MIN;
        if (code === REMOVED_EXIT_CODE) this.onRemoved(slot, order);
        else if (this.phase !== 'stopping') this.onFailed(slot, code, why);
        this.advance();
      },
    });
    const { isLeaving, settings } = order;
    const facts = { process: slot.number, processPid: slot.running.pid, grpc: settings.grpc, isLeaving };
    logger.info('process started', facts);
  }

  /**
   * Counts checks instead of measuring time. If the whole server is paused, as by `docker pause` or a VM's migration, the
   * supervisor may run before its processes do, and the elapsed time would make all of them look hung.
   */
  private checkHeartbeats(): void {
    const { logger, timers } = this.deps;
    if (this.phase === 'stopping') return;
    timers.after(HEARTBEAT_MS, () => this.checkHeartbeats());
    for (const slot of this.slots) {
      const { running, number } = slot;
      if (running === null) continue;
      const silentMs = ++slot.missedHeartbeats * HEARTBEAT_MS;
      if (slot.missedHeartbeats === slot.missedHeartbeatsMax) {
        logger.error('a process has hung, and will be killed and restarted', { process: number, silentMs });
        running.signal('SIGKILL');
        // The replacement's first heartbeat ends the hang, but it serves its shards only once it is ready.
        slot.wasReady = false;
        for (const other of this.slots) other.running?.notifyServerReady(false);
      } else if (slot.missedHeartbeats === UNRESPONSIVE_HEARTBEATS && running.state !== 'starting') {
        logger.warn("a process doesn't respond, so the server's probes fail", { process: number, silentMs });
        slot.isUnresponsive = true;
        this.shareProblem();
      }
    }
  }

  /** Any process may serve the probes for the whole server. */
  private shareProblem(): void {
    const problem = this.slots
      .filter(({ isUnresponsive }) => isUnresponsive)
      .map(({ number }) => `process ${number} of this server doesn't respond`)
      .join('; ');
    for (const { running } of this.slots) running?.notifyServerProblem(problem);
  }

  /** The processes share one memory limit, so each needs to know what the others use. */
  private shareResidentBytes(): void {
    const all = this.slots.flatMap(({ running }) => running ?? []);
    const sum = all.reduce((bytes, one) => bytes + one.residentBytes, 0);
    for (const one of all) one.notifyOthersResidentBytes(sum - one.residentBytes);
  }

  private onRemoved(slot: Slot, { isLeaving, settings }: ProcessOrder): void {
    const { deleteDirectory, logger, count } = this.deps;
    const { number } = slot;
    if (isLeaving) {
      deleteDirectory(number);
      logger.info('a process that is no longer needed left the cluster, and its directory was deleted', {
        process: number,
      });
    } else {
      const next = `to have it join as a new node, delete its data in ${settings.data} and restart the server`;
      logger.warn("one of this server's nodes was removed from the cluster", { process: number, next });
    }
    if (isLeaving && number <= count && this.phase !== 'stopping') this.run(slot);
    else this.slots = this.slots.filter((other) => other !== slot);
    this.shareProblem();
  }

  private onFailed(slot: Slot, code: number | null, why: string): void {
    const { clock, timers, logger } = this.deps;
    const mayBeTaken = TAKEN_CODES.includes(code) && clock.monoMs() - this.beganAtMs < PREDECESSORS_MS;
    if (!slot.hasListened && !mayBeTaken) {
      logger.error('a process failed to start; see its last log line for the reason', {
        process: slot.number,
        why,
      });
      this.exitCode = code || EXIT_CODES.internal;
      this.stop();
      return;
    }
    logger.error('a process exited and will be restarted', { process: slot.number, why, inMs: slot.waitMs });
    slot.cancelStart = timers.after(slot.waitMs, () => this.run(slot));
    slot.waitMs = Math.min(2 * slot.waitMs, slot.hasListened ? RESTART_MS_MAX : TAKEN_RETRY_MS_MAX);
  }

  private advance(): void {
    const { slots, deps } = this;
    // One process serves `/readyz` for the whole server, so none reports ready until all have caught up.
    if (slots.every(({ wasReady }) => wasReady))
      for (const { running } of slots) if (running?.state === 'ready') running.notifyServerReady(true);
    if (slots.length === 0 || (this.phase === 'stopping' && slots.every(({ running }) => running === null))) {
      deps.onEnded(this.exitCode);
    } else if (
      this.phase === 'first' &&
      slots.every(({ number, hasListened }) => number > 1 || hasListened)
    ) {
      this.phase = 'others';
      for (const slot of slots) if (slot.number > 1) this.run(slot);
      this.advance();
    } else if (this.phase === 'others' && slots.every(({ hasListened }) => hasListened)) {
      this.phase = 'serving';
      deps.onStarted();
    }
  }
}

/**
 * Maximum number of connections that a process hasn't picked up yet. A process at this limit is stalled, and gets no
 * more connections.
 */
const PASSING_MAX = 1024;

export interface ProcessEvents {
  onState(): void;
  onHeartbeat(): void;
  onResidentBytes(): void;
  /** `code` is null if a signal killed the process, or if it couldn't be started. */
  onEnd(code: number | null, why: string): void;
}

export interface SupervisedProcess {
  readonly order: ProcessOrder;
  readonly pid: number;
  readonly state: ProcessState;
  /** Connections that were passed to the process but that it hasn't picked up yet. */
  readonly backlog: number;
  /** As the process last reported it, or 0. */
  readonly residentBytes: number;
  /** `listener` is an index into `clientAddresses`. */
  pass(socket: Socket, listener: number): void;
  /** Says whether every one of the server's processes has become ready since the start, or since it hung. */
  notifyServerReady(isReady: boolean): void;
  /** `problem` says which processes don't respond, or is ''. */
  notifyServerProblem(problem: string): void;
  notifyOthersResidentBytes(bytes: number): void;
  signal(signal: NodeJS.Signals): void;
}

/** One run of one server process, as its supervisor sees it. */
export class ForkedProcess implements SupervisedProcess {
  state: ProcessState = 'starting';
  residentBytes = 0;
  private readonly child: ChildProcess;
  private readonly passing = new Set<Socket>();

  constructor(
    readonly order: ProcessOrder,
    environment: NodeJS.ProcessEnv,
    events: ProcessEvents,
  ) {
    // The arguments only identify the process in `ps`. It gets its settings over the IPC channel.
    this.child = fork(process.argv[1] ?? '', ['server', '--data', order.settings.data], {
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      ...SHARING_OUTPUT,
      env: { ...environment, [SUPERVISED_VARIABLE]: '1' },
    });
    this.child.on('message', (message: ToSupervisor) => {
      if (message === 'heartbeat') return events.onHeartbeat();
      if (typeof message === 'number') {
        this.residentBytes = message;
        return events.onResidentBytes();
      }
      this.state = message;
      if (message === 'starting') this.child.send({ order } satisfies ToProcess, () => undefined);
      else events.onState();
    });
    const end = (code: number | null, why: string): void => {
      for (const socket of this.passing) socket.destroy();
      events.onEnd(code, why);
    };
    this.child.once('exit', (code, signal) =>
      end(code, signal === null ? `exit code ${code}` : `killed by ${signal}`),
    );
    this.child.on('error', (error) => {
      if (this.child.pid === undefined) end(null, error.message);
    });
  }

  get pid(): number {
    return this.child.pid ?? 0;
  }

  get backlog(): number {
    return this.passing.size;
  }

  pass(socket: Socket, listener: number): void {
    if (this.passing.size >= PASSING_MAX) return void socket.destroy();
    this.passing.add(socket);
    const message: ToProcess = { connectionFor: clientAddresses(this.order.settings)[listener] ?? '' };
    this.child.send(message, socket, () => {
      this.passing.delete(socket);
      socket.destroy(); // the process has its own descriptor, unless sending failed
    });
  }

  notifyServerReady(isServerReady: boolean): void {
    if (this.state !== 'starting') this.child.send({ isServerReady } satisfies ToProcess, () => undefined);
  }

  notifyServerProblem(serverProblem: string): void {
    if (this.state !== 'starting') this.child.send({ serverProblem } satisfies ToProcess, () => undefined);
  }

  notifyOthersResidentBytes(othersResidentBytes: number): void {
    if (this.state !== 'starting')
      this.child.send({ othersResidentBytes } satisfies ToProcess, () => undefined);
  }

  signal(signal: NodeJS.Signals): void {
    if (signal === 'SIGTERM') requestStop(this.child);
    else this.child.kill(signal);
  }
}

const BACKLOG = 1024;

/**
 * Listens on the addresses that a server's processes share, without reading from the connections.
 *
 * Resolves to a function that stops listening, or rejects with the error from `listenOn`. `listener` is the address's
 * index.
 */
export async function listenShared(
  addresses: readonly string[],
  onConnection: (socket: Socket, listener: number) => void,
): Promise<() => void> {
  const servers = addresses.map((_, listener) =>
    createServer({ pauseOnConnect: true }, (socket) => {
      socket.on('error', () => undefined);
      onConnection(socket, listener);
    }),
  );
  for (const [i, server] of servers.entries()) {
    const address = addresses[i] as string;
    await new Promise<void>((resolve, reject) =>
      listenOn(server, { ...parseAddress(address), backlog: BACKLOG }, address, (error) =>
        error === null ? resolve() : reject(error),
      ),
    );
  }
  return () => servers.forEach((server) => server.close());
}
