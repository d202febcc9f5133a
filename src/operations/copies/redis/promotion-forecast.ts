/** Finds out for `import --dry-run` whether a promotion would have to compare values while writes are paused. */
import { QuorateError } from '../../../foundation/base/errors/index.js';
import { scopesText } from './notification-ledger.js';
import { NotificationStream } from './notification-stream.js';
import { ErrorReply } from './redis-connection.js';
import type { RedisServers } from './redis-servers.js';
import { ReplicationFeed } from './replication-feed.js';

const POLL_MS = 250;
const POLLS = 5;

export interface PromotionForecast {
  /**
   * How the changes would be followed. It is `unknown` if the source hides its notification settings and took no write
   * that would show them, and `comparison` if notifications are missing.
   */
  readonly follows: 'psync' | 'notifications' | 'unknown' | 'comparison';
  /** What the promotion would compare, at most. */
  readonly compares: string | null;
}

const ORDER: readonly PromotionForecast['follows'][] = ['psync', 'notifications', 'unknown', 'comparison'];

/** Listens to the servers for a second, and returns the worst of their forecasts. */
export async function forecastPromotion(
  servers: RedisServers,
  mayUsePsync: boolean,
  sleep: (ms: number) => Promise<void>,
): Promise<PromotionForecast> {
  const forecastOf = async (address: string): Promise<PromotionForecast> => {
    if (mayUsePsync && (await allowsPsync(servers, address))) return { follows: 'psync', compares: null };
    return listenTo(servers, address, sleep).catch((error: unknown) => {
      // Only following needs this permission.
      if (QuorateError.is(error) && error.code === 'PERMISSION_DENIED')
        return { follows: 'unknown', compares: 'all values' } as const;
      throw error;
    });
  };
  const forecasts = await Promise.all(servers.primaries.map(forecastOf));
  return forecasts.reduce((a, b) => (ORDER.indexOf(b.follows) > ORDER.indexOf(a.follows) ? b : a));
}

/** A real PSYNC would make the server fork. One without arguments shows whether the command exists. */
async function allowsPsync(servers: RedisServers, address: string): Promise<boolean> {
  if ((await ReplicationFeed.obstacleAt(servers, address)) !== null) return false;
  const connection = await servers.connectTo(address);
  const [replconf, psync] = await connection.pipeline([['REPLCONF', 'capa', 'eof'], ['PSYNC']]);
  const isDenied = replconf instanceof ErrorReply && replconf.text.startsWith('NOPERM');
  return !isDenied && psync instanceof ErrorReply && psync.text.includes('wrong number of arguments');
}

async function listenTo(
  servers: RedisServers,
  address: string,
  sleep: (ms: number) => Promise<void>,
): Promise<PromotionForecast> {
  const stream = await NotificationStream.open(servers, address);
  let [intervals, isCounted, hasWrites] = [0, true, false];
  const running = stream.run(
    {
      onKey: () => undefined,
      onInterval: ({ activity }) => {
        intervals++;
        isCounted &&= activity.isCounted;
        hasWrites ||= activity.writes.length > 0;
      },
    },
    () => Promise.resolve(),
  );
  const polling = async (): Promise<void> => {
    for (await stream.poll(); intervals < POLLS; await stream.poll()) await sleep(POLL_MS);
  };
  await Promise.race([running, polling()]);
  const { missed, isEnabled } = stream.ledger;
  if (!isCounted || (stream.setting !== null && !isEnabled))
    return { follows: 'comparison', compares: 'all values' };
  if (missed.size > 0) return { follows: 'comparison', compares: scopesText(missed) };
  return isEnabled || hasWrites
    ? { follows: 'notifications', compares: null }
    : { follows: 'unknown', compares: 'all values' };
}
