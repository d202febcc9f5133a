/** The users of the fuzzed cluster. Clients without a login may do nothing there. */
import { RespClient } from '../../chaos/clients/resp-client.js';

export const PASSWORD = 'password-of-the-fuzzer';

const RULES = {
  bystander: '~* &* +@all',
  unrestricted: '~* &* +@all',
  // The SDK's calls are recorded with it, so that no mutation of them can clear a shard.
  application: '~* &* +@all -flushdb',
  restricted: '~[a-k]* %R~* ~{t}* &c* +@all -@dangerous',
  // For the HTTP API: it reaches most routes, and can change nothing that another client would notice.
  operator:
    '~f* %R~* +@all -@admin -@dangerous +config|get +client|list +acl|list ' +
    ['status', 'metrics', 'events', 'trace', 'backup', 'restore'].map((act) => `+quorate|${act}`).join(' '),
};
export type User = keyof typeof RULES;

/** Commands that would change these users, and so shut later inputs out. */
export const CHANGES_USERS = new RegExp(
  `^acl (set|del)user.* (default|${Object.keys(RULES).join('|')})`,
  'is',
);

export async function addUsers(address: string): Promise<void> {
  const client = await RespClient.connect(address);
  const lines = Object.entries(RULES).map(([user, rules]) => `ACL SETUSER ${user} on >${PASSWORD} ${rules}`);
  lines.splice(1, 0, `AUTH bystander ${PASSWORD}`);
  for (const line of [...lines, 'ACL SETUSER default off']) {
    const reply = await client.call(...line.split(' '));
    if (reply !== 'OK') throw new Error(`${line} got ${JSON.stringify(reply)}`);
  }
  client.close();
}

export async function connectAs(user: User, address: string): Promise<RespClient> {
  const client = await RespClient.connect(address);
  await client.call('AUTH', user, PASSWORD);
  return client;
}

/** The value of the header `authorization`. */
export function basicLogin(user: User): string {
  return `Basic ${btoa(`${user}:${PASSWORD}`)}`;
}
