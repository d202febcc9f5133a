/**
 * Takes a random sample of a shard's keys, to estimate how its memory is distributed. Each database is ordered by a
 * hash of the key, so the first pages of a scan are a random sample. A shard with few keys is counted exactly.
 * So are huge collections, because a sample would miss one long queue among many small keys.
 *
 * Other large values can be too rare for the sample, and still hold most of the memory. The scan can therefore go on
 * as a search, which labels only the large keys, and just adds up the small ones.
 */
import { chargeOf, HUGE_COLLECTION_BYTES, Item } from '../../shard/store/index.js';
import { databaseOfCursor, firstCursorOf, type Kv } from '../../shard/kv/index.js';

/** Ends a scan early if keys are longer than this on average. */
const BYTES_PER_KEY_MAX = 256;
/** A key is large from this many times the shard's average. */
const LARGE_RATIO = 16;
/** An estimate that is this close to the known total differs only by chance. */
const NOISE_RATIO = 0.05;

export interface SampledKey<T> {
  readonly label: T;
  /** How many of the shard's keys, and how much of its memory, the sampled key represents. Not rounded. */
  readonly keys: number;
  readonly memoryBytes: number;
}

export interface KeySizes<T> {
  /** Counted exactly. */
  readonly huge: SampledKey<T>[];
  readonly sampled: SampledKey<T>[];
  /** The memory that belongs to none of these, such as large values that the scan didn't reach. */
  readonly unexplainedBytes: number;
}

type LabelOf<T> = (item: Item, database: number) => T;

/**
 * Samples about `keysMax` keys, but at least one page of each database. If large keys matter, it searches for them
 * among up to `searchedMax` keys. Runs in one turn of the event loop.
 */
export function sampleKeySizes<T>(
  kv: Kv,
  keysMax: number,
  labelOf: LabelOf<T>,
  searchedMax = 0,
): KeySizes<T> {
  const databases = kv.databaseStats();
  const item = new Item();
  const huge: SampledKey<T>[] = [];
  const counts = databases.map(({ database, items }) => {
    const before = huge.length;
    kv.visitHuge(database, item, () => {
      huge.push({ label: labelOf(item, database), keys: 1, memoryBytes: bytesOf(item) });
    });
    return { database, keys: Math.max(1, items - (huge.length - before)) };
  });
  const restBytes = Math.max(0, kv.charge - memoryOf(huge));
  const largeBytes = (LARGE_RATIO * restBytes) / counts.reduce((sum, { keys }) => sum + keys, 0);
  const scans = counts.map(
    ({ database, keys }) => new Scan(kv, database, keys, labelOf, searchedMax > 0 ? largeBytes : Infinity),
  );
  const estimate = (): SampledKey<T>[] => scans.flatMap((scan) => scan.estimate());
  for (const scan of scans) scan.sample(keysMax / scans.length);
  let sampled = estimate();
  const isOff = Math.abs(restBytes - memoryOf(sampled)) > NOISE_RATIO * restBytes;
  if (searchedMax > 0 && (isOff || scans.some(({ large }) => large.length > 0))) {
    for (const scan of scans) scan.search(searchedMax / scans.length, keysMax / scans.length);
    sampled = estimate();
  }
  const missingBytes = restBytes - memoryOf(sampled);
  return missingBytes > NOISE_RATIO * restBytes
    ? { huge, sampled, unexplainedBytes: missingBytes }
    : { huge, sampled: scaledTo(sampled, restBytes), unexplainedBytes: 0 };
}

/** All keys, with the unexplained memory divided among the sampled ones. */
export function spreadOverSample<T>({ huge, sampled, unexplainedBytes }: KeySizes<T>): SampledKey<T>[] {
  return huge.concat(scaledTo(sampled, memoryOf(sampled) + unexplainedBytes));
}

/** The scan of one database, without its huge collections. */
class Scan<T> {
  readonly large: SampledKey<T>[] = [];
  private readonly small: SampledKey<T>[] = [];
  private readonly item = new Item();
  /** Null after the last page. */
  private cursor: number | null;
  private readonly seen = { keys: 0, keyBytes: 0, smallBytes: 0 };

  constructor(
    private readonly kv: Kv,
    private readonly database: number,
    private readonly keys: number,
    private readonly labelOf: LabelOf<T>,
    private readonly largeBytes: number,
  ) {
    this.cursor = firstCursorOf(database);
  }

  sample(keysMax: number): void {
    while (this.mayGoOn(keysMax)) this.readPage(true);
  }

  search(keysMax: number, largeMax: number): void {
    while (this.mayGoOn(keysMax) && this.large.length < largeMax) this.readPage(false);
  }

  estimate(): SampledKey<T>[] {
    const { seen, small, large } = this;
    // `keys` includes the keys on disk, which a scan doesn't visit.
    const keysWeight = this.keys / seen.keys;
    const bytesWeight = this.cursor === null ? 1 : keysWeight;
    const smallKeys = (keysWeight * (seen.keys - large.length)) / small.length;
    return [
      ...scaledTo(small, bytesWeight * seen.smallBytes).map((key) => ({ ...key, keys: smallKeys })),
      ...scaledTo(large, bytesWeight * memoryOf(large)).map((key) => ({ ...key, keys: keysWeight })),
    ];
  }

  private mayGoOn(keysMax: number): boolean {
    const { keys, keyBytes } = this.seen;
    return this.cursor !== null && keys < keysMax && keyBytes < keysMax * BYTES_PER_KEY_MAX;
  }

  private readPage(labelsSmall: boolean): void {
    const { item, seen, database } = this;
    const visit = (): void => {
      if (item.forest !== null && item.valueEnd >= HUGE_COLLECTION_BYTES) return;
      const memoryBytes = bytesOf(item);
      const isLarge = memoryBytes >= this.largeBytes;
      seen.keys++;
      seen.keyBytes += item.keyEnd - item.keyStart;
      if (!isLarge) seen.smallBytes += memoryBytes;
      if (isLarge || labelsSmall)
        (isLarge ? this.large : this.small).push({
          label: this.labelOf(item, database),
          keys: 1,
          memoryBytes,
        });
    };
    const next = this.kv.sweep(this.cursor as number, item, visit);
    this.cursor = next !== 0 && databaseOfCursor(next) === database ? next : null;
  }
}

/** The item's memory, as the sample counts it. */
export function bytesOf(item: Item): number {
  return chargeOf(item.keyEnd - item.keyStart, item.valueEnd - item.valueStart);
}

function memoryOf(keys: readonly SampledKey<unknown>[]): number {
  return keys.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);
}

function scaledTo<T>(keys: readonly SampledKey<T>[], totalBytes: number): SampledKey<T>[] {
  const scale = totalBytes / (memoryOf(keys) || 1);
  return keys.map((key) => ({ ...key, memoryBytes: key.memoryBytes * scale }));
}
