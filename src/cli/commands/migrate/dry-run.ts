/** `quorate import --dry-run`: a target that only counts, and the estimates that are made from the counts. */
import { QuorateError } from '../../../base/errors/index.js';
import type { KeyState } from '../../../client/index.js';
import { ITEM_CHARGE_BYTES, KEY_BYTES_MAX } from '../../../kv/index.js';
import { FLAG_DEFAULTS } from '../../../settings/flags/index.js';
import { bytesText, durationText } from '../../output/text.js';
import type { ClusterRun } from '../../runtime/command-run.js';
import type { Tally } from './tally.js';
import { Target, type DatabaseChoice, type KeyStore } from './target.js';

/** A dry run asks no cluster, so it goes by the default limit. */
const VALUE_BYTES_MAX = Number(FLAG_DEFAULTS['limits.valueBytesMax']);
/** What a small cluster is assumed to take. A dry run writes nothing, so it can't measure that. */
const KEYS_PER_SECOND = 50_000;
const BYTES_PER_SECOND = 20 * 1024 * 1024;

const TOO_LARGE = new QuorateError(
  'TOO_LARGE',
  'the key is too long, or the value is larger than the default of limits.valueBytesMax',
);

export function dryRunTarget(tally: Tally, choice: DatabaseChoice | null): Target {
  const isTooLarge = ({ key, value }: KeyState): boolean =>
    key.length > KEY_BYTES_MAX || (value?.length ?? 0) > VALUE_BYTES_MAX;
  const store: KeyStore = {
    shards: [],
    wallMs: Date.now(),
    keysOf: async function* () {},
    write: (states) =>
      Promise.resolve(states.filter(isTooLarge).map((state) => ({ state, error: TOO_LARGE }))),
  };
  return new Target(store, tally, { writer: 0, choice, isEmpty: true });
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
