/** graphql-redis-subscriptions: a GraphQL subscription that receives what another program publishes. */
import { buildSchema, parse, subscribe } from 'graphql';
import { RedisPubSub } from 'graphql-redis-subscriptions';
import { Redis } from 'ioredis';
import { afterAll, expect, inject, it } from 'vitest';

const [here, there] = inject('nodes').map(
  ({ url }) => new RedisPubSub({ publisher: new Redis(url), subscriber: new Redis(url) }),
);
afterAll(() => Promise.all([here.close(), there.close()]));

const schema = buildSchema(`
  type Query { none: String }
  type Result { id: String }
  type Subscription { somethingChanged: Result }
`);

it.each([
  ['topic', 'gql.changed', {}],
  ['pattern', 'gql.*', { pattern: true }],
])('a subscription by %s', async (_, topic, options) => {
  const rootValue = { somethingChanged: () => here.asyncIterator(topic, options) };
  const document = parse('subscription { somethingChanged { id } }');
  const results = await subscribe({ schema, document, rootValue });
  const next = results.next();
  await here.subscribe(topic, () => undefined, options); // resolves once the server has acknowledged the subscription
  await there.publish('gql.changed', { somethingChanged: { id: '123' } });
  expect((await next).value.data.somethingChanged.id).toBe('123');
  await results.return();
});
