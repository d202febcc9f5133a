/** One start of one process of a server, as its supervisor sees it. */
import { fork, type ChildProcess } from 'node:child_process';
import type { Socket } from 'node:net';

import { clientAddresses } from '../../settings/index.js';
import { SUPERVISED_VARIABLE, type ProcessOrder, type ProcessState, type ToProcess } from './channel.js';

/** Connections that a process has yet to take. One that has so many stands still, and gets no more. */
const PASSING_MAX = 1024;

export interface ProcessEvents {
  onState(): void;
  /** `code`: null if a signal ended the process, or it could not be started. */
  onEnd(code: number | null, why: string): void;
}

export interface SupervisedProcess {
  readonly order: ProcessOrder;
  readonly pid: number;
  readonly state: ProcessState;
  /** Connections that were passed to the process, and that it has not taken yet. */
  readonly backlog: number;
  /** `listener`: its place in `clientAddresses`. */
  pass(socket: Socket, listener: number): void;
  /** Every process of the server has been ready. */
  tellServerReady(): void;
  signal(signal: NodeJS.Signals): void;
}

export class ForkedProcess implements SupervisedProcess {
  state: ProcessState = 'starting';
  private readonly child: ChildProcess;
  private readonly passing = new Set<Socket>();

  constructor(
    readonly order: ProcessOrder,
    environment: NodeJS.ProcessEnv,
    events: ProcessEvents,
  ) {
    // The arguments are for `ps`. In a session of its own, the process gets no Ctrl-C: the supervisor tells it once.
    this.child = fork(process.argv[1] ?? '', ['server', '--data', order.settings.data], {
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      detached: true,
      env: { ...environment, [SUPERVISED_VARIABLE]: '1' },
    });
    this.child.on('message', (state: ProcessState) => {
      this.state = state;
      if (state === 'starting') this.child.send({ order } satisfies ToProcess, () => undefined);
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
      socket.destroy(); // the process has its own descriptor, unless the sending failed
    });
  }

  tellServerReady(): void {
    this.child.send({ isServerReady: true } satisfies ToProcess, () => undefined);
  }

  signal(signal: NodeJS.Signals): void {
    this.child.kill(signal);
  }
}
