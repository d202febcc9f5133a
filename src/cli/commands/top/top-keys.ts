/** `quorate top --keys`: the keys that are used most, and the largest ones, of the whole cluster. */
import type { BigKey, HotKey, TopKeysResponse } from '../../../ports/index.js';
import { fieldOf, lineOf } from '../../../operations/bytes-text.js';
import { alignColumns, bytesText, count, durationText } from '../../../operations/text.js';
import type { CommandRun } from '../../runtime/command-run.js';
import { silenceLines } from '../monitor/monitor-text.js';

const KEY_LENGTH_MAX = 40;
/** The rates of a shorter window would be inflated. */
const WINDOW_MS_MIN = 1000;
const SEARCH_CALLS_MAX = 200;

/** `waitsForSearch`: asks until the search for big keys has gone through all keys. */
export async function showTopKeys(run: CommandRun, limit: number, waitsForSearch: boolean): Promise<void> {
  const ask = (): Promise<TopKeysResponse> =>
    run.call('topKeys', { limit, withBigKeys: true, forwarded: false });
  let answer = await ask();
  for (let calls = 1; waitsForSearch && isSearching(answer) && calls < SEARCH_CALLS_MAX; calls++) {
    run.printNote(searchText(answer));
    answer = await ask();
  }
  const named = ({ key, ...row }: HotKey | BigKey): object => ({ ...fieldOf('key', key), ...row });
  run.print({ ...answer, hot: answer.hot.map(named), big: answer.big.map(named) }, [
    ...describeHot(answer),
    '',
    ...describeBig(answer),
    ...silenceLines(answer.silentNodes),
  ]);
}

function describeHot({ isSampling, windowMs, reads, writes, hot }: TopKeysResponse): string[] {
  if (!isSampling) return ['hot keys: not measured; `quorate config set keys.sampling on` begins to'];
  if (reads + writes === 0) return ['hot keys: no key was used in the last minute'];
  const spanMs = Math.max(windowMs, WINDOW_MS_MIN);
  const rate = (uses: number): string => {
    const perSecond = (1000 * uses) / spanMs;
    return perSecond.toFixed(perSecond > 0 && perSecond < 10 ? 2 : 0);
  };
  const title = `hot keys of the last ${durationText(spanMs)}, among ${rate(reads)} reads/s and ${rate(writes)} writes/s`;
  if (hot.length === 0) return [`${title}: none stands out`];
  const rows = hot.map((row) => [
    keyText(row),
    `${((100 * (row.reads + row.writes)) / (reads + writes)).toFixed(1)} %`,
    ...[row.reads, row.writes, row.misses].map(rate),
    String(row.shard),
    bytesText(row.valueBytes),
  ]);
  return [
    title,
    ...alignColumns([['key', 'share', 'reads/s', 'writes/s', 'misses/s', 'shard', 'size'], ...rows]),
  ];
}

function describeBig(answer: TopKeysResponse): string[] {
  const { big, totalKeys } = answer;
  const title = isSearching(answer) ? searchText(answer) : `big keys, among ${count(totalKeys, 'key')}`;
  const ttlText = (expiresMs: number): string =>
    expiresMs === 0 ? '-' : durationText(Math.max(0, expiresMs - Date.now()));
  const rows = big.map((row) => [
    keyText(row),
    bytesText(row.valueBytes),
    String(row.shard),
    ttlText(row.expiresMs),
  ]);
  return rows.length === 0 ? [title] : [title, ...alignColumns([['key', 'size', 'shard', 'ttl'], ...rows])];
}

function isSearching({ searchedKeys, totalKeys }: TopKeysResponse): boolean {
  return searchedKeys < totalKeys;
}

function searchText({ searchedKeys, totalKeys }: TopKeysResponse): string {
  return `big keys: ${searchedKeys} of ${totalKeys} keys are searched`;
}

function keyText({ key, isHidden, database }: HotKey | BigKey): string {
  const whole = isHidden ? '(hidden)' : lineOf(key);
  const shown = whole.length > KEY_LENGTH_MAX ? `${whole.slice(0, KEY_LENGTH_MAX - 1)}…` : whole;
  return database === 0 ? shown : `${shown} (database ${database})`;
}
