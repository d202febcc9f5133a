/**
 * Does for a node inside an application what the operating system does for a process that ends: it stops the node's code, and
 * closes all that the node had open. So a node can be killed, or fail, while the application goes on.
 *
 * Invariants: from the call of `end` on, no guarded callback runs and no work begins. When `end` resolves, no work is under way
 * and everything that was held is closed.
 */
import type { Socket } from 'node:net';

import { systemTimers } from '../../adapters/index.js';
import type { CancelTimer, Timers } from '../../ports/index.js';

type Callback<Results extends unknown[]> = (...results: Results) => void;

export class Lifetime {
  private ending: Promise<void> | null = null;
  private readonly openTimers = new Set<CancelTimer>();
  private readonly sockets = new Set<Socket>();
  private readonly held = new Set<(closed: () => void) => void>();
  private workCount = 0;
  private onIdle: (() => void) | null = null;

  /** `onThrown` gets what a guarded callback throws, which in a server would be an uncaught exception. */
  constructor(private readonly onThrown: (thrown: unknown) => void) {}

  get isOver(): boolean {
    return this.ending !== null;
  }

  /** Runs code of the node. Returns `otherwise` if the node has ended, or the code throws. */
  run<T>(code: () => T, otherwise: T): T {
    if (this.isOver) return otherwise;
    try {
      return code();
    } catch (thrown) {
      this.onThrown(thrown);
      return otherwise;
    }
  }

  guard<Results extends unknown[]>(callback: Callback<Results>): Callback<Results> {
    return (...results) => this.run(() => callback(...results), undefined);
  }

  readonly timers: Timers = {
    after: (delayMs, run) => {
      if (this.isOver) return () => undefined;
      const cancel = systemTimers.after(delayMs, () => {
        this.openTimers.delete(cancel);
        this.run(run, undefined);
      });
      this.openTimers.add(cancel);
      return () => {
        this.openTimers.delete(cancel);
        cancel();
      };
    },
    soon: (run) => systemTimers.soon(this.guard(run)),
  };

  /** Begins work that `end` waits for, such as a write to a file. */
  work<Results extends unknown[]>(done: Callback<Results>, begin: (done: Callback<Results>) => void): void {
    if (this.isOver) return;
    let isOpen = true;
    const finish = (): void => {
      if (isOpen && --this.workCount === 0) this.onIdle?.();
      isOpen = false;
    };
    this.workCount++;
    try {
      begin((...results) => {
        finish();
        this.guard(done)(...results);
      });
    } catch (thrown) {
      finish();
      throw thrown;
    }
  }

  /** Has `end` close something, unless the node does so before with the returned function. */
  hold<Results extends unknown[]>(
    close: (done: Callback<Results>) => void,
  ): (done: Callback<Results>) => void {
    this.held.add(close);
    return (done) =>
      this.work(done, (closed) => {
        this.held.delete(close);
        close(closed);
      });
  }

  /** Has `end` cut a connection. Returns false if it was cut at once. */
  admit(socket: Socket): boolean {
    if (this.isOver) {
      socket.destroy();
      return false;
    }
    this.sockets.add(socket);
    socket.once('close', () => this.sockets.delete(socket));
    return true;
  }

  /** May be called from within a callback of the node, and several times. */
  end(): Promise<void> {
    if (this.ending !== null) return this.ending;
    this.ending = this.closeAll();
    for (const cancel of this.openTimers) cancel();
    for (const socket of this.sockets) socket.destroy();
    return this.ending;
  }

  /** A file is closed only after its last write, since another file may get its descriptor. */
  private async closeAll(): Promise<void> {
    await Promise.resolve(); // first the callback of the node that is running returns
    if (this.workCount > 0) await new Promise<void>((resolve) => (this.onIdle = resolve));
    await Promise.all([...this.held].map((close) => new Promise<void>((closed) => close(() => closed()))));
  }
}
