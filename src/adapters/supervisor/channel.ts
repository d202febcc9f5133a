/** The messages between a supervisor and its processes (docs/decisions/0053-processes.md), and the process's end of the channel. */
import type { Socket } from 'node:net';

import type { NodeSettings } from '../../settings/index.js';
import { adoptConnection } from '../tcp/listen.js';

/** Set in the environment of a process that a supervisor started. */
export const SUPERVISED_VARIABLE = 'QUORATE_SUPERVISED';
/** The exit code by which a process says that its node was removed from the cluster. */
export const REMOVED_EXIT_CODE = 3;

export interface ProcessOrder {
  readonly number: number;
  readonly settings: NodeSettings;
  /** The node is to have itself removed from the cluster. */
  readonly isLeaving: boolean;
}

export type ProcessState = 'starting' | 'listening' | 'ready';

/** A connection comes with its socket, and names the process's own listener that is to serve it. */
export type ToProcess =
  | { readonly order: ProcessOrder }
  | { readonly connectionFor: string }
  | { readonly isServerReady: true };

export class SupervisorChannel {
  /** Until every process of the server has been ready. */
  isServerStarting = true;
  private told: ProcessState | null = null;

  /** Null in a process that no supervisor started. */
  static open(): SupervisorChannel | null {
    const isSupervised = process.env[SUPERVISED_VARIABLE] !== undefined && process.send !== undefined;
    return isSupervised ? new SupervisorChannel() : null;
  }

  /** Asks for the order, and serves connections from then on. Resolves with null if the supervisor has ended. */
  receiveOrder(): Promise<ProcessOrder | null> {
    return new Promise((resolve) => {
      process.on('message', (message: ToProcess, socket) => {
        if ('order' in message) resolve(message.order);
        else if ('isServerReady' in message) this.isServerStarting = false;
        // The client may have gone while the connection was passed on.
        else if (socket !== undefined) adoptConnection(message.connectionFor, socket as Socket);
      });
      this.onClose(() => resolve(null));
      this.tell('starting');
    });
  }

  tell(state: ProcessState): void {
    if (state !== this.told && process.connected) process.send?.(state, () => undefined);
    this.told = state;
  }

  /** The process is about to end, because its node was removed. */
  tellRemoved(): void {
    process.once('exit', () => (process.exitCode = REMOVED_EXIT_CODE));
  }

  private onClose(listener: () => void): void {
    if (process.connected) process.once('disconnect', listener);
    else listener();
  }
}
