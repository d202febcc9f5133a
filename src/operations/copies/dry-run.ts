/** `quorate import --dry-run`: a target that only counts, and the estimates that are made from the counts. */
import { QuorateError } from '../../base/errors/index.js';
import { COPIED_VALUE_BYTES_MAX, type KeyState } from '../../client/index.js';
import { ITEM_CHARGE_BYTES } from '../../kv/index.js';
import { bytesText, durationText } from '../text.js';
import type { ClusterRun } from '../../cli/runtime/command-run.js';
import type { Tally } from './tally.js';
import { Target, type DatabaseChoice, type KeyStore } from './target.js';

/** What a small cluster is assumed to take. A dry run writes nothing, so it can't measure that. */
const KEYS_PER_SECOND = 50_000;
const BYTES_PER_SECOND = 20 * 1024 * 1024;

const TOO_LARGE = new QuorateError('TOO_LARGE', 'the value is too large');

export function dryRunTarget(tally: Tally, choice: DatabaseChoice | null): Target {
  const isTooLarge = ({ value }: KeyState): boolean => (value?.length ?? 0) > COPIED_VALUE_BYTES_MAX;
  const store: KeyStore = {
    shards: [],
    get clusterMs() {
      return Date.now();
    },
    keysOf: async function* () {},
    write: (states) =>
      Promise.resolve(states.filter(isTooLarge).map((state) => ({ state, error: TOO_LARGE }))),
  };
  return new Target(store, tally, { writer: 0, choice, isEmpty: true, sample: null });
}

export function printDryRun(run: ClusterRun, source: string, tally: Tally, readMs: number): void {
  const memoryBytes = tally.bytes + tally.keys * ITEM_CHARGE_BYTES;
  const writeMs = 1000 * (tally.keys / KEYS_PER_SECOND + tally.bytes / BYTES_PER_SECOND);
  const estimatedMs = Math.ceil(readMs + writeMs);
  run.print(
    { source, isDryRun: true, memoryBytes, readMs: Math.round(readMs), estimatedMs, ...tally.data() },
    [
      `${source} has ${tally.sizeText()} to import; nothing was written`,
      `memory: ${bytesText(memoryBytes)} for each replica of the data`,
      `time: about ${durationText(estimatedMs)}; reading took ${durationText(readMs)}, and the cluster is assumed to take ${KEYS_PER_SECOND} keys or ${bytesText(BYTES_PER_SECOND)} a second`,
      ...tally.skippedLines(),
    ],
  );
}
