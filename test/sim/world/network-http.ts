/** Simulated HTTP: one request and one response, each after a delay. */
import type { Prng } from '../../../src/foundation/base/index.js';
import type {
  CloseListener,
  HttpListeners,
  HttpRequest,
  HttpResponse,
} from '../../../src/foundation/ports/index.js';
import { WORLD, type Owner } from './loop.js';
import { addressInUse, type SimListener, type SimWire } from './network-wire.js';
import { FakeCaller } from '../../support/access.js';
import { fakeHttpRequest } from '../../support/clients/fake-http-request.js';

type Handle = (request: HttpRequest, reply: (response: HttpResponse) => void) => void;

class HttpListener implements SimListener {
  readonly kind = 'http';
  constructor(
    readonly owner: Owner,
    readonly handle: Handle,
  ) {}
}

export class SimHttp implements HttpListeners {
  constructor(
    private readonly wire: SimWire,
    private readonly prng: Prng,
    private readonly owner: Owner,
  ) {}

  listen(
    address: string,
    handle: Handle,
    done: (error: Error | null, bound: string, close: CloseListener) => void,
  ): void {
    const { loop } = this.wire;
    const bound = this.wire.bind(address, new HttpListener(this.owner, handle));
    loop.schedule(this.owner, 0, () => {
      if (bound === null) {
        done(addressInUse(address), '', (closed) => closed());
        return;
      }
      done(null, bound, (closed) => {
        this.wire.release(bound);
        loop.schedule(this.owner, 0, closed);
      });
    });
  }

  readConsoleFile(_name: string, done: (bytes: null) => void): void {
    this.wire.loop.schedule(this.owner, 0, () => done(null));
  }

  get(address: string, target: string, done: (response: HttpResponse | null) => void): void {
    const [path = '', query = ''] = target.split('?');
    const { loop } = this.wire;
    let replied = false;
    const reply = (response: HttpResponse | null): void => {
      if (replied) return;
      replied = true;
      loop.schedule(this.owner, this.wire.drawDelay(this.prng), () => done(response));
    };
    loop.schedule(WORLD, this.wire.drawDelay(this.prng), () => {
      const listener = this.wire.listenerAt(address);
      if (!(listener instanceof HttpListener) || loop.isDead(listener.owner)) reply(null);
      else listener.handle(fakeHttpRequest({ path, query, caller: new FakeCaller('127.0.0.1:1') }), reply);
    });
  }
}
