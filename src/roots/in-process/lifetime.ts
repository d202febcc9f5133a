/**
 * Cleans up after an in-process node the way the operating system cleans up after a process: it stops the node's code
 * and closes everything that the node had open. A node can therefore be killed, or fail, while the application keeps
 * running.
 *
 * Invariants: once `end` has been called, no callback wrapped by `guard` runs and no new work starts. When `end`
 * resolves, no work is in progress and every resource registered with `hold` is closed.
 */
import type { Socket } from 'node:net';

import { systemTimers } from '../../adapters/index.js';
import type {
  CacheHandler,
  CancelTimer,
  CloseListener,
  ColdDisk,
  ControlClient,
  Files,
  NodePorts,
  OpenFile,
  OrderedStore,
  PeerNetwork,
  RpcHandlers,
  Timers,
} from '../../foundation/ports/index.js';
import type { RealNodePorts } from '../node-ports.js';

type Callback<Results extends unknown[]> = (...results: Results) => void;

export class Lifetime {
  private ending: Promise<void> | null = null;
  private readonly openTimers = new Set<CancelTimer>();
  private readonly sockets = new Set<Socket>();
  private readonly held = new Set<(closed: () => void) => void>();
  private workCount = 0;
  private onIdle: (() => void) | null = null;

  /** `onThrown` receives anything that a guarded callback throws. In a server, that would be an uncaught exception. */
  constructor(private readonly onThrown: (thrown: unknown) => void) {}

  get isOver(): boolean {
    return this.ending !== null;
  }

  /** Runs the node's code. Returns `otherwise` if the node has stopped or the code throws. */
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
    after: (delayMs, run, kind) => {
      if (this.isOver) return () => undefined;
      const fire = (): void => {
        this.openTimers.delete(cancel);
        this.run(run, undefined);
      };
      const cancel = systemTimers.after(delayMs, fire, kind);
      this.openTimers.add(cancel);
      return () => {
        this.openTimers.delete(cancel);
        cancel();
      };
    },
    soon: (run) => systemTimers.soon(this.guard(run)),
  };

  /** Starts work that `end` waits for, such as a file write. */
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

  /** Registers a resource for `end` to close, unless the node closes it first with the returned function. */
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

  /** Registers a connection for `end` to destroy. Returns false if it was destroyed immediately. */
  admit(socket: Socket): boolean {
    if (this.isOver) {
      socket.destroy();
      return false;
    }
    this.sockets.add(socket);
    socket.once('close', () => this.sockets.delete(socket));
    return true;
  }

  /** Safe to call more than once, and from inside one of the node's callbacks. */
  end(): Promise<void> {
    if (this.ending !== null) return this.ending;
    this.ending = this.closeAll();
    for (const cancel of this.openTimers) cancel();
    for (const socket of this.sockets) socket.destroy();
    return this.ending;
  }

  /**
   * Waits for work in progress before it closes anything. If a file were closed before its last write, another file
   * could reuse its descriptor and get that write.
   */
  private async closeAll(): Promise<void> {
    await Promise.resolve(); // let the node's current callback return first
    if (this.workCount > 0) await new Promise<void>((resolve) => (this.onIdle = resolve));
    await Promise.all([...this.held].map((close) => new Promise<void>((closed) => close(() => closed()))));
  }
}

type Listening = (error: Error | null, bound: string, close: CloseListener) => void;

/**
 * Wraps a node's ports (its interfaces to the clock, disk and network), so that none of them calls into the node after
 * `life` has ended.
 */
export function guardPorts(ports: RealNodePorts, life: Lifetime): NodePorts {
  const listen = (done: Listening, begin: (done: Listening) => void): void =>
    life.work(done, (listening) =>
      begin((error, bound, close) => listening(error, bound, error === null ? life.hold(close) : close)),
    );
  life.hold<[]>((closed) => {
    ports.controlClient.close();
    closed();
  });
  const { compressInBackground } = ports.compressor;
  const { encryption } = ports;
  return {
    ...ports,
    timers: life.timers,
    files: guardFiles(ports.files, life),
    encryption: encryption && {
      ...encryption,
      readKeys: (done) => encryption.readKeys(life.guard(done)),
    },
    readMachineFile: (path, done) => life.work(done, (then) => ports.readMachineFile(path, then)),
    openStore: (path, done) =>
      life.work(done, (opened) =>
        ports.openStore(path, (error, store) => opened(error, store && guardStore(store, life))),
      ),
    openColdDisk: (directory) => guardColdDisk(ports.openColdDisk(directory), life),
    auditFiles: {
      append: (file, lines, done) => life.work(done, (then) => ports.auditFiles.append(file, lines, then)),
    },
    compressor: {
      ...ports.compressor,
      ...(compressInBackground && {
        compressInBackground: (chunks, done) => compressInBackground(chunks, life.guard(done)),
      }),
    },
    passwords: {
      ...ports.passwords,
      scrypt: (text, salt, cost, done) => ports.passwords.scrypt(text, salt, cost, life.guard(done)),
    },
    peers: guardPeers(ports.peers, life),
    controlClient: guardControlClient(ports.controlClient, life),
    streams: {
      listen: (address, accept, done) =>
        listen(done, (then) =>
          ports.streams.listen(address, (stream) => guardHandler(() => accept(stream), life), then),
        ),
    },
    http: {
      listen: (address, handle, done) =>
        listen(done, (then) => ports.http.listen(address, life.guard(handle), then)),
      readConsoleFile: (name, done) => ports.http.readConsoleFile(name, life.guard(done)),
    },
    rpcServer: {
      listen: (address, handlers, done) =>
        listen(done, (then) => ports.rpcServer.listen(address, guardRpc(handlers, life), then)),
    },
    nodeCallServer: {
      listen: (address, control, done) =>
        listen(done, (then) => ports.nodeCallServer.listen(address, life.guard(control), then)),
    },
  };
}

/** Guards every method of an event handler. If creating the handler fails, the methods do nothing. */
function guardHandler<Handler extends object>(make: () => Handler, life: Lifetime): Handler {
  const handler = life.run<Handler | null>(make, null) as Record<
    string,
    (...event: unknown[]) => unknown
  > | null;
  return new Proxy({} as Record<string, unknown>, {
    get: (guarded, name: string) =>
      (guarded[name] ??= (...event: unknown[]) => life.run(() => handler?.[name]?.(...event), undefined)),
  }) as Handler;
}

function guardFiles(files: Files, life: Lifetime): Files {
  return {
    open: (path, mode, done) =>
      life.work(done, (opened) =>
        files.open(path, mode, (error, file) => opened(error, file && guardFile(file, life))),
      ),
    readAll: (path, done) => life.work(done, (then) => files.readAll(path, then)),
    readBootId: (done) => life.work(done, (then) => files.readBootId(then)),
    list: (directory, done) => life.work(done, (then) => files.list(directory, then)),
    makeDirectory: (directory, done) => life.work(done, (then) => files.makeDirectory(directory, then)),
    rename: (from, to, done) => life.work(done, (then) => files.rename(from, to, then)),
    remove: (path, done) => life.work(done, (then) => files.remove(path, then)),
    removeDirectory: (directory, done) => life.work(done, (then) => files.removeDirectory(directory, then)),
    syncDirectory: (directory, done) => life.work(done, (then) => files.syncDirectory(directory, then)),
    space: (path, done) => life.work(done, (then) => files.space(path, then)),
  };
}

function guardFile(file: OpenFile, life: Lifetime): OpenFile {
  return {
    read: (offset, into, done) => life.work(done, (then) => file.read(offset, into, then)),
    write: (offset, bytes, done) => life.work(done, (then) => file.write(offset, bytes, then)),
    sync: (done) => life.work(done, (then) => file.sync(then)),
    size: (done) => life.work(done, (then) => file.size(then)),
    close: life.hold<[Error | null]>((done) => file.close(done)),
  };
}

function guardStore(store: OrderedStore, life: Lifetime): OrderedStore {
  return {
    batch: () => store.batch(),
    write: (batch, sync, done) => life.work(done, (then) => store.write(batch, sync, then)),
    scan: (range, done) => life.work(done, (then) => store.scan(range, then)),
    compact: (done) => life.work(done, (then) => store.compact(then)),
    close: life.hold<[Error | null]>((done) => store.close(done)),
  };
}

function guardColdDisk(disk: ColdDisk, life: Lifetime): ColdDisk {
  return {
    get: (key) => disk.get(key),
    write: (writes, done) => life.work(done, (then) => disk.write(writes, then)),
    clear: (gte, lt, done) => life.work(done, (then) => disk.clear(gte, lt, then)),
    rewrite: (done) => life.work(done, (then) => disk.rewrite(then)),
    close: life.hold<[Error | null]>((done) => disk.close(done)),
  };
}

function guardPeers(peers: PeerNetwork, life: Lifetime): PeerNetwork {
  return {
    setVersions: (known, inForce) => peers.setVersions(known, inForce),
    start: (address, identity, handlers, done) =>
      life.work(done, (then) =>
        peers.start(
          address,
          identity,
          guardHandler(() => handlers, life),
          then,
        ),
      ),
    setLastStart: (node, start) => peers.setLastStart(node, start),
    setAddress: (node, address) => peers.setAddress(node, address),
    send: (to, channel, frame) => !life.isOver && peers.send(to, channel, frame),
    sendLarge: (to, head, body) => !life.isOver && peers.sendLarge(to, head, body),
    largeFramesQueued: (to) => peers.largeFramesQueued(to),
    stop: life.hold<[]>((done) => peers.stop(done)),
  };
}

function guardControlClient(client: ControlClient, life: Lifetime): ControlClient {
  return {
    ...(client.authenticated && { authenticated: guardControlClient(client.authenticated, life) }),
    call(address, method, request, deadlineMs, done) {
      if (!life.isOver) client.call(address, method, request, deadlineMs, life.guard(done));
    },
  };
}

function guardRpc(handlers: RpcHandlers, life: Lifetime): RpcHandlers {
  return {
    ready: () => life.run(handlers.ready, false),
    alive: () => life.run(handlers.alive, false),
    needsLogin: (caller) => life.run(() => handlers.needsLogin(caller), true),
    ...(handlers.replyToHello && { replyToHello: life.guard(handlers.replyToHello) }),
    logIn: life.guard((caller, authorization, done) =>
      handlers.logIn(caller, authorization, ({ rejection, control, cache }) =>
        done({ rejection, control: life.guard(control), cache: guardCache(cache, life) }),
      ),
    ),
  };
}

/** Each cache method returns either a function that cancels its call, or the handler for its stream. */
function guardCache(cache: CacheHandler, life: Lifetime): CacheHandler {
  const methods = cache as unknown as Record<string, (...call: unknown[]) => object>;
  return new Proxy(cache, {
    get: (_, name: string) =>
      name === 'unary'
        ? (...call: Parameters<CacheHandler['unary']>) =>
            life.guard(
              life.run(
                () => cache.unary(...call),
                () => undefined,
              ),
            )
        : (...call: unknown[]) => guardHandler(() => methods[name]?.(...call) ?? {}, life),
  });
}
