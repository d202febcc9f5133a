/** A simulated cluster whose nodes serve the HTTP API, and a client that can disconnect during a request. */
// Nodes load this file on first use. Load it now, so that little simulated time passes while they do.
import '../../../src/server/api/http/operations.js';
import { createNode } from '../../../src/server/node/index.js';
import type { HttpListeners, HttpResponse } from '../../../src/foundation/ports/index.js';
import { FakeCaller } from '../../support/access.js';
import { fakeHttpRequest } from '../../support/clients/fake-http-request.js';
import type { CreateSimNode, Machine } from '../world/cluster.js';
import { DoctorWorld } from './doctor-world.js';

const REQUEST_MS_MAX = 300_000;

/** One request, as its client sees it. */
export class HttpCall {
  /** The HTTP status, or 0 until the response arrives. */
  status = 0;
  text = '';
  headers: HttpResponse['headers'];
  readonly caller = new FakeCaller('127.0.0.1:1');
  /** Set if the node wants to know whether the response was written. */
  onWritten: HttpResponse['onWritten'];
  onAbandoned = (): void => undefined;

  get json(): unknown {
    return JSON.parse(this.text);
  }

  leave(): void {
    this.caller.close();
    this.onAbandoned();
  }
}

type Handlers = Map<string, Parameters<HttpListeners['listen']>[1]>;

/** Creates nodes that add their request handlers to `handlers`, by address. */
function recordingIn(
  handlers: Handlers,
  create: CreateSimNode = (ports, settings) => createNode(ports, settings),
): CreateSimNode {
  return (ports, ...rest) => {
    const http: HttpListeners = {
      listen: (address, handle, done) => {
        handlers.set(address, handle);
        ports.http.listen(address, handle, done);
      },
      readConsoleFile: (name, done) => ports.http.readConsoleFile(name, done),
    };
    return create({ ...ports, http }, ...rest);
  };
}

export class HttpWorld extends DoctorWorld {
  constructor(
    shards: number,
    seed: number,
    nodes = 3,
    options: ConstructorParameters<typeof DoctorWorld>[2] = {},
    private readonly handlers: Handlers = new Map(),
  ) {
    super(shards, seed, { ...options, nodes, createNode: recordingIn(handlers, options.createNode) });
    // Give the meta group time to apply its initial state.
    this.run(1_000);
  }

  /**
   * Starts a request such as `GET config/get?name=readOnly`. A path that doesn't start with a slash is relative to
   * /v1/admin/.
   */
  begin(
    line: string,
    body: object = {},
    machine: Machine = this.three[0],
    headers: Readonly<Record<string, string>> = {},
  ): HttpCall {
    const [method = '', path = '', query = ''] = line.split(/[ ?]/);
    const bytes = Buffer.from(JSON.stringify(body));
    const call = new HttpCall();
    const request = fakeHttpRequest(
      {
        ...{ method, path: path.startsWith('/') ? path : `/v1/admin/${path}`, query, caller: call.caller },
        readBody: (_bytesMax, done) => done(bytes),
        onAbandoned: (listener) => (call.onAbandoned = listener),
      },
      { host: 'localhost', 'content-type': 'application/json', ...headers },
    );
    this.handlers.get(machine.settings.http)?.(
      request,
      ({ status, headers, body: text, onWritten }: HttpResponse) =>
        Object.assign(call, { status, headers, onWritten, text: Buffer.from(text).toString() }),
    );
    return call;
  }

  async request(...given: Parameters<HttpWorld['begin']>): Promise<HttpCall> {
    const call = this.begin(...given);
    await this.runUntil(() => call.status !== 0);
    return call;
  }

  /** Lets pending promises settle after each event. */
  async runUntil(isDone: () => boolean): Promise<void> {
    const endMs = this.loop.now() + REQUEST_MS_MAX;
    while (!isDone()) {
      if (!this.loop.step(endMs)) throw new Error(`not done within ${REQUEST_MS_MAX} ms`);
      await new Promise((resolve) => void setImmediate(resolve));
    }
  }
}
