/** A simulated cluster whose nodes run HTTP API jobs, and a client that can upload, download, stall and disconnect. */
import { vi } from 'vitest';

import * as backupAdapters from '../../../src/adapters/disk/backup/index.js';
import { ByteWriter } from '../../../src/base/index.js';
import type { ScratchFile } from '../../../src/api/http/deps.js';
import { createNode } from '../../../src/node/index.js';
import type { HttpListeners, HttpResponse } from '../../../src/ports/index.js';
import { FakeCaller } from '../../support/access.js';
import { fakeHttpRequest } from '../../support/clients/fake-http-request.js';
import type { CreateSimNode, Machine } from '../world/cluster.js';
import { plainCompressor } from '../world/ports.js';
import { DoctorWorld } from './doctor-world.js';

const REQUEST_MS_MAX = 300_000;

/** One request, as its client sees it. */
export class HttpCall {
  /** The HTTP status, or 0 until the response begins. */
  status = 0;
  outcome: 'open' | 'whole' | 'cut off' = 'open';
  readonly received = new ByteWriter();
  sentBytes = 0;
  /** The client stops reading after this many bytes. */
  readBytesMax = Infinity;
  readonly caller = new FakeCaller('127.0.0.1:1');
  onAbandoned = (): void => undefined;
  onDrain = (): void => undefined;

  get json(): unknown {
    return JSON.parse(Buffer.from(this.received.view()).toString());
  }

  readOn(): void {
    this.readBytesMax = Infinity;
    this.onDrain();
  }

  leave(): void {
    this.outcome = 'cut off';
    this.caller.close();
    this.onAbandoned();
  }
}

/** The external dependencies of one world's nodes. */
class Outside {
  readonly handlers = new Map<string, Parameters<HttpListeners['listen']>[1]>();
  /** Calls between nodes. */
  readonly calls: { readonly address: string; readonly method: string; readonly request: object }[] = [];
  openFiles = 0;
  /** Simulated time must not pass while a node loads the code of a job. */
  loading = Promise.resolve();

  readonly createNode: CreateSimNode = (ports, settings) => {
    const http: HttpListeners = {
      listen: (address, handle, done) => {
        this.handlers.set(address, handle);
        ports.http.listen(address, handle, done);
      },
      readConsoleFile: (name, done) => ports.http.readConsoleFile(name, done),
    };

    return createNode(
      {
        ...ports,
        http,
        controlClient: {
          call: (address, method, request, deadlineMs, done) => {
            this.calls.push({ address, method, request });
            ports.controlClient.call(address, method, request, deadlineMs, done);
          },
        },
        loadJobAdapters: () => {
          this.loading = vi.dynamicImportSettled();
          const openScratchFile = () => Promise.resolve(this.openFile());
          return Promise.resolve({ ...backupAdapters, compressor: plainCompressor, openScratchFile });
        },
      },
      settings,
    );
  };

  private openFile(): ScratchFile {
    const content = new ByteWriter();
    this.openFiles++;
    return {
      append: (bytes) => Promise.resolve(content.bytes(bytes)),
      read: (offset, length) => Promise.resolve(content.view().slice(offset, offset + length)),
      close: () => Promise.resolve(void this.openFiles--),
    };
  }
}

export class HttpWorld extends DoctorWorld {
  constructor(
    shards: number,
    seed: number,
    nodes = 3,
    options: ConstructorParameters<typeof DoctorWorld>[2] = {},
    readonly nodesOutside = new Outside(),
  ) {
    super(shards, seed, { ...options, nodes, createNode: nodesOutside.createNode });
    // Give the meta group time to apply its initial state.
    this.run(1_000);
  }

  /**
   * Starts a request such as `PUT restore?dryRun=true`. A path that doesn't start with a slash is relative to
   * /v1/admin/.
   */
  begin(
    line: string,
    body: Uint8Array | object = {},
    machine: Machine = this.three[0],
    headers: Readonly<Record<string, string>> = {},
  ): HttpCall {
    const [method = '', path = '', query = ''] = line.split(/[ ?]/);
    const bytes = body instanceof Uint8Array ? body : Buffer.from(JSON.stringify(body));
    const call = new HttpCall();
    const request = fakeHttpRequest(
      {
        ...{ method, path: path.startsWith('/') ? path : `/v1/admin/${path}`, query, caller: call.caller },
        readBody: (_bytesMax, done) => done(bytes),
        readPiece(length, done) {
          const piece = bytes.subarray(call.sentBytes, call.sentBytes + length);
          call.sentBytes += piece.length;
          done(call.outcome === 'open' ? piece : null);
        },
        onAbandoned: (listener) => (call.onAbandoned = listener),
        openStream(_contentType, handler) {
          call.status = 200;
          call.onDrain = () => handler.onDrain();
          return {
            write(data) {
              call.received.bytes(Buffer.from(data));
              return call.received.length < call.readBytesMax;
            },
            end: () => (call.outcome = 'whole'),
            abort: () => (call.outcome = 'cut off'),
          };
        },
      },
      { host: 'localhost', 'content-type': 'application/json', ...headers },
    );
    this.nodesOutside.handlers.get(machine.settings.http)?.(
      request,
      ({ status, body: text }: HttpResponse) => {
        if (call.outcome !== 'open' || call.status !== 0) return;
        Object.assign(call, { status, outcome: 'whole' });
        call.received.bytes(Buffer.from(text));
      },
    );
    return call;
  }

  async request(...given: Parameters<HttpWorld['begin']>): Promise<HttpCall> {
    const call = this.begin(...given);
    await this.runUntil(() => call.outcome !== 'open');
    return call;
  }

  /** Lets pending promises settle after each event. */
  async runUntil(isDone: () => boolean): Promise<void> {
    const endMs = this.loop.now() + REQUEST_MS_MAX;
    while (!isDone()) {
      if (!this.loop.step(endMs)) throw new Error(`not done within ${REQUEST_MS_MAX} ms`);
      await new Promise((resolve) => void setImmediate(resolve));
      await this.nodesOutside.loading;
    }
  }

  runFor(ms: number): Promise<void> {
    const endMs = this.loop.now() + ms;
    return this.runUntil(() => this.loop.now() >= endMs);
  }
}
