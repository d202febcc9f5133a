/** A web session store that grows. It sends the same commands as connect-redis, and compares every read with a model. */
import { createHash } from 'node:crypto';

import type { Prng } from '../../src/foundation/base/index.js';
import type { Reply } from '../../chaos/clients/resp-client.js';
import { itemsOf, type Outcome, type Round, type Workload } from '../../chaos/workloads/workload.js';

const TTL_SECONDS = '86400';
const LOGINS_PER_ROUND = 16;
const AUDITED_PER_REQUEST = 100;
const LOGOUT_CHANCE = 0.1;
/** The version of a session that doesn't exist. */
const ABSENT = 0;

interface Session {
  readonly key: string;
  /** The last acknowledged version. */
  version: number;
  /** The versions of writes with an unknown outcome, which may take effect at any time. */
  readonly unknown: number[];
  /** A session has one client at a time. */
  isBusy: boolean;
}

export class SessionWorkload implements Workload {
  readonly name = 'sessions';
  /** New sessions are added while `bytes` is below this. */
  targetBytes = 0;
  /** The size of the values that were acknowledged and not deleted. */
  private bytes = 0;
  peakBytes = 0;
  reads = 0;
  readonly problems: string[] = [];
  private readonly sessions: Session[] = [];
  private lastVersion = ABSENT;

  constructor(private readonly valueBytes: number) {}

  *round(prng: Prng): Round {
    if (this.bytes < this.targetBytes || this.sessions.length === 0)
      yield* this.write(
        Array.from({ length: LOGINS_PER_ROUND }, () => this.create()),
        ++this.lastVersion,
      );
    const session = prng.pick(this.sessions);
    if (session.isBusy) return;
    session.isBusy = true;
    const [read] = yield [[['GET', session.key]], [['EXPIRE', session.key, TTL_SECONDS]]];
    if (read?.status === 'ok') this.compare(session, read.reply);
    yield* this.write([session], prng.chance(LOGOUT_CHANCE) ? ABSENT : ++this.lastVersion);
  }

  /** No other round may be running. */
  *audit(): Round<boolean> {
    for (let at = 0; at < this.sessions.length; at += AUDITED_PER_REQUEST) {
      const batch = this.sessions.slice(at, at + AUDITED_PER_REQUEST);
      const [read] = yield [[['MGET', ...batch.map(({ key }) => key)]]];
      if (read?.status !== 'ok') return false;
      const values = itemsOf(read.reply);
      for (const [i, session] of batch.entries()) this.compare(session, values[i]);
    }
    return true;
  }

  private create(): Session {
    const session = { key: `sess:${this.sessions.length}`, version: ABSENT, unknown: [], isBusy: true };
    this.sessions.push(session);
    return session;
  }

  private *write(sessions: readonly Session[], version: number): Round {
    const outcomes = yield sessions.map(({ key }) => {
      const value = this.valueOf(key, version);
      return [value === null ? ['DEL', key] : ['SET', key, value, 'EX', TTL_SECONDS]];
    });
    for (const [i, session] of sessions.entries()) {
      const { status } = outcomes[i] as Outcome;
      session.isBusy = false;
      if (status === 'unknown') session.unknown.push(version);
      if (status !== 'ok') continue;
      this.bytes += (Math.sign(version) - Math.sign(session.version)) * this.valueBytes;
      this.peakBytes = Math.max(this.peakBytes, this.bytes);
      session.version = version;
    }
  }

  /** The value doesn't compress, because shards split by their stored size. */
  private valueOf(key: string, version: number): string | null {
    if (version === ABSENT) return null;
    const name = `${key} version ${version};`;
    const noise = createHash('shake256', { outputLength: this.valueBytes }).update(name).digest('base64');
    return (name + noise).slice(0, this.valueBytes);
  }

  private compare({ key, version, unknown }: Session, found: Reply | undefined): void {
    this.reads++;
    if ([version, ...unknown].some((each) => found === this.valueOf(key, each))) return;
    const expected = version === ABSENT ? 'nothing' : `version ${version}`;
    this.problems.push(`${key} has ${JSON.stringify(found ?? null).slice(0, 40)} instead of ${expected}`);
  }
}
