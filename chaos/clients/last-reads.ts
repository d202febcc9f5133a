/**
 * The final reads, after all faults are healed. Every key that was written is read, so that late data loss is detected
 * too. These reads are part of the history. In the `set` workload, each member of the set is a separate key. The
 * members that the cluster lists are passed to check-sets.ts.
 */
import type { HistoryStatus } from '../history/history-record.js';
import { askSdk } from './sdk-calls.js';
import { record, type ClientContext } from './workers.js';
import { isMember, MEMBERS } from './workloads.js';

const AT_ONCE = 500;
/** Safety can't be checked without these reads, so they must also succeed on a starved machine. */
const PATIENT = { deadline: 60_000 };

export interface LastReads {
  /** For each member's key, the status that the client received when it added the member. */
  readonly added: ReadonlyMap<string, HistoryStatus>;
  /** The members that exist, with their counts. */
  readonly found: ReadonlyMap<string, string>;
}

export async function runFinalReads(context: ClientContext, listMembers = list): Promise<LastReads> {
  const added = new Map<string, HistoryStatus>();
  const others = new Set<string>();
  for (const { asked, status } of context.history.operations) {
    if (isMember(asked.key)) added.set(asked.key, status);
    else others.add(asked.key);
  }
  await read(context, [...others]);
  const listed = await listMembers(context);
  return { added, found: await read(context, [...new Set([...added.keys(), ...listed])]) };
}

async function read(context: ClientContext, keys: readonly string[]): Promise<Map<string, string>> {
  const found = new Map<string, string>();
  for (let from = 0; from < keys.length; from += AT_ONCE) {
    const page = keys.slice(from, from + AT_ONCE).map(async (key) => {
      const client = context.history.freshClient();
      const result = await record(context, client, { op: 'get', key }, (asked) =>
        askSdk(context.sdk, asked, PATIENT),
      );
      if (result.status !== 'ok')
        throw new Error(`${key} can't be read, although all faults have been repaired`);
      if (result.output !== null) found.set(key, String(result.output));
    });
    await Promise.all(page);
  }
  return found;
}

/** Lists the keys by running SCAN on one node. */
async function list({ addresses, connectResp }: ClientContext): Promise<Set<string>> {
  const client = await connectResp(addresses()[0] as string);
  const keys = new Set<string>();
  let cursor = '0';
  do {
    const reply = await client.call('SCAN', cursor, 'MATCH', `${MEMBERS}*`, 'COUNT', AT_ONCE);
    if (!Array.isArray(reply) || !Array.isArray(reply[1])) throw new Error(`SCAN: ${JSON.stringify(reply)}`);
    cursor = String(reply[0]);
    for (const key of reply[1]) keys.add(String(key));
  } while (cursor !== '0');
  client.close();
  return keys;
}
