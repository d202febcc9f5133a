/** The users of the fuzzed cluster. Unauthenticated clients have no permissions there. */
import { RespClient } from '../../chaos/clients/resp-client.js';

export const PASSWORD = 'password-of-the-fuzzer';

const RULES = {
  bystander: '~* &* +@all',
  unrestricted: '~* &* +@all',
  // The SDK's calls are recorded as this user, so that no mutated call can clear a shard.
  application: '~* &* +@all -flushdb',
  restricted: '~[a-k]* %R~* ~{t}* &c* +@all -@dangerous',
  // The user for the HTTP API. It can reach most routes, but can't change anything that another client would notice.
  operator:
    '~f* %R~* +@all -@admin -@dangerous +config|get +client|list +acl|list ' +
    ['status', 'metrics', 'events', 'trace', 'backup', 'restore'].map((act) => `+quorate|${act}`).join(' '),
};
export type User = keyof typeof RULES;

/** Commands that would change these users, and so lock out later inputs. */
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

/** The value of the `authorization` header. */
export function basicLogin(user: User): string {
  return `Basic ${btoa(`${user}:${PASSWORD}`)}`;
}
