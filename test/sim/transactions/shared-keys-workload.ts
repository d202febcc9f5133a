/**
 * Wraps the ordinary clients' operations in transactions, on the same keys and in the same history. Locks therefore
 * interact with the SDK's reads and versions, and with expiry and eviction. The linearizability check verifies
 * the result.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import type { OpenOperation } from '../../../chaos/history/history-record.js';
import { itemsOf, multi, UnexpectedReply, type Round } from '../../../chaos/workloads/workload.js';
import { nowNs, type ClientWorld } from '../clients/clients.js';
import { interpretReply, Workload as KeyWorkload, type Request as KeyRequest } from '../clients/workload.js';
import type { SimOutcome, SimWorkload } from './client.js';

export class SharedKeysWorkload implements SimWorkload {
  readonly name = 'shared keys';

  constructor(private readonly world: ClientWorld) {}

  *round(prng: Prng): Round<void, SimOutcome> {
    const { history, loop, wallMs } = this.world;
    const operations = new Map<string, readonly [KeyRequest, OpenOperation]>();
    while (operations.size < 3) {
      const client = history.freshClient();
      const request = new KeyWorkload(prng, wallMs).next(client);
      if (request.database !== 0 || request.parts[0]?.startsWith('EVAL')) continue;
      const { op, key, value, ttlMs } = request;
      const times = { callNs: nowNs(loop), connection: -client, position: 0 };
      operations.set(key, [request, { client, op, key, value, expected: null, ttlMs, ...times }]);
    }
    const all = [...operations.values()];
    const [response] = yield [multi(...all.map(([{ parts }]) => parts))];
    const { status, reply, parsed, atNs } = response!;
    const items = parsed?.kind === 'array' && itemsOf(reply).length === all.length ? parsed.items : null;
    for (const [i, [request, operation]] of all.entries()) {
      const outcome =
        status === 'ok' ? items && interpretReply(request, items[i]!) : { status, output: null };
      if (outcome === null)
        throw new UnexpectedReply(`${request.parts.join(' ')} in ${JSON.stringify(reply)}`);
      history.begin(operation);
      history.end(operation, outcome.status, outcome.output, atNs);
    }
  }

  /** The run reads these keys at its end. */
  *audit(): Round<boolean> {
    const [response] = yield [[['PING']]];
    return response?.status === 'ok';
  }
}
