/**
 * Defines the IPC messages between a supervisor and its child processes (docs/design/cluster.md#processes). A child
 * uses `SupervisorChannel` to send and receive them.
 */
import type { Socket } from 'node:net';

import type { NodeSettings } from '../../foundation/settings/index.js';
import { adoptConnection } from '../tcp/listen.js';

/** Set in the environment of a process that a supervisor started. */
export const SUPERVISED_VARIABLE = 'QUORATE_SUPERVISED';
/** The exit code with which a process reports that its node was removed from the cluster. */
export const REMOVED_EXIT_CODE = 3;

/** How often a process tells its supervisor that it is alive, and how often the supervisor checks. */
export const HEARTBEAT_MS = 1000;

export interface ProcessOrder {
  readonly number: number;
  readonly settings: NodeSettings;
  /** The node must remove itself from the cluster. */
  readonly isLeaving: boolean;
}

export type ProcessState = 'starting' | 'listening' | 'ready';

/**
 * The messages from the supervisor. A `connectionFor` message comes with a socket, and has the address of the listener
 * that should serve it.
 */
export type ToProcess =
  | { readonly order: ProcessOrder }
  | { readonly connectionFor: string }
  | { readonly isServerReady: boolean }
  | { readonly serverProblem: string }
  | { readonly othersResidentBytes: number };

/** The messages to the supervisor: the process's state, a heartbeat, or its resident memory in bytes. */
export type ToSupervisor = ProcessState | 'heartbeat' | number;

/** A process reports its resident memory after it has changed by this much. */
const REPORTED_CHANGE_BYTES = 2 * 1024 * 1024;

export class SupervisorChannel {
  /** True until every one of the server's processes has become ready, and again while one that hung is being replaced. */
  isServerStarting = true;
  /** Says which of the server's processes don't respond, or is ''. */
  serverProblem = '';
  /** While this is false, the process sends no heartbeats, so the supervisor treats it as hung. */
  isAlive = true;
  private reportedState: ProcessState | null = null;
  private reportedBytes = 0;
  private othersResidentBytes = 0;

  /** Returns null in a process that wasn't started by a supervisor. */
  static open(): SupervisorChannel | null {
    const isSupervised = process.env[SUPERVISED_VARIABLE] !== undefined && process.send !== undefined;
    return isSupervised ? new SupervisorChannel() : null;
  }

  /**
   * Asks the supervisor for this process's number and settings, and starts serving the connections that it passes.
   * Resolves to null if the supervisor has exited.
   */
  receiveOrder(): Promise<ProcessOrder | null> {
    return new Promise((resolve) => {
      process.on('message', (message: ToProcess, socket) => {
        if ('order' in message) resolve(message.order);
        else if ('isServerReady' in message) this.isServerStarting = !message.isServerReady;
        else if ('serverProblem' in message) this.serverProblem = message.serverProblem;
        else if ('othersResidentBytes' in message) this.othersResidentBytes = message.othersResidentBytes;
        // The client may have disconnected while the connection was being passed.
        else if (socket !== undefined) adoptConnection(message.connectionFor, socket as Socket);
      });
      this.onClose(() => resolve(null));
      this.report('starting');
      this.sendHeartbeats();
    });
  }

  report(state: ProcessState): void {
    if (state !== this.reportedState && process.connected) process.send?.(state, () => undefined);
    this.reportedState = state;
  }

  /** Reports this process's resident memory, and returns the total for all of the server's processes. */
  shareResidentBytes(ownBytes: number): number {
    if (Math.abs(ownBytes - this.reportedBytes) >= REPORTED_CHANGE_BYTES && process.connected) {
      this.reportedBytes = ownBytes;
      process.send?.(ownBytes satisfies ToSupervisor, () => undefined);
    }
    return ownBytes + this.othersResidentBytes;
  }

  /** Call this when the process is about to exit because its node was removed. */
  reportRemoved(): void {
    process.once('exit', () => (process.exitCode = REMOVED_EXIT_CODE));
  }

  /** Waits for each write, so that heartbeats don't pile up while the supervisor is paused. */
  private sendHeartbeats(): void {
    const next = (): void => void setTimeout(() => this.sendHeartbeats(), HEARTBEAT_MS).unref();
    if (this.isAlive && process.connected) process.send?.('heartbeat' satisfies ToSupervisor, next);
    else next();
  }

  private onClose(listener: () => void): void {
    if (process.connected) process.once('disconnect', listener);
    else listener();
  }
}
