/** Renders the node's OpenAPI document. */
import type { VNode } from 'preact';
import { useEffect, useState } from 'preact/hooks';

import type { JsonSchema } from '../../src/foundation/base/protobuf/index.js';
import { get, messageOf } from '../data/api.js';
import type { Followed } from '../data/live.js';
import { Badge, Card, Loaded, Marked, type Tone } from '../parts/basics.js';

type Content = Readonly<Record<string, { readonly schema: JsonSchema }>>;

interface Operation {
  readonly tags: readonly string[];
  readonly summary: string;
  readonly description?: string;
  readonly parameters: readonly {
    name: string;
    in: string;
    required?: boolean;
    description?: string;
    schema: JsonSchema;
  }[];
  readonly requestBody?: { readonly content: Content };
  readonly responses: Readonly<Record<string, { readonly description?: string; readonly content?: Content }>>;
}

interface OpenApi {
  readonly info: { readonly title: string; readonly description: string };
  readonly tags: readonly { readonly name: string }[];
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>;
}

const TONES: Readonly<Record<string, Tone>> = {
  get: 'good',
  post: 'busy',
  put: 'warning',
  patch: 'warning',
  delete: 'bad',
};
const JSON_TYPE = 'application/json';

export function ApiPage(): VNode {
  const [document, setDocument] = useState<Followed<OpenApi>>({});
  const [words, setWords] = useState('');
  useEffect(() => {
    get<OpenApi>('openapi.json').then(
      (data) => setDocument({ data }),
      (error: unknown) => setDocument({ error: { code: '', message: messageOf(error) } }),
    );
  }, []);
  return (
    <Loaded from={document}>
      {({ info, tags, paths }) => {
        const routes = Object.entries(paths)
          .flatMap(([path, methods]) =>
            Object.entries(methods).map(([method, operation]) => ({ path, method, operation })),
          )
          .filter(({ path, operation }) =>
            `${path} ${operation.summary}`.toLowerCase().includes(words.toLowerCase()),
          );
        return (
          <>
            <Card
              title={info.title}
              hint={info.description}
              actions={<a href="v1/openapi.json">openapi.json</a>}
            >
              <input
                class="filter"
                type="search"
                placeholder="Filter routes"
                aria-label="Filter routes"
                onInput={(event) => setWords(event.currentTarget.value)}
              />
            </Card>
            {tags.map(({ name }) => {
              const own = routes.filter(({ operation }) => operation.tags.includes(name));
              return (
                own.length > 0 && (
                  <Card key={name} title={name}>
                    <div>
                      {own.map((route) => (
                        <Route key={route.method + route.path} {...route} />
                      ))}
                    </div>
                  </Card>
                )
              );
            })}
          </>
        );
      }}
    </Loaded>
  );
}

function Route({ path, method, operation }: { path: string; method: string; operation: Operation }): VNode {
  const { summary, description, parameters, requestBody, responses } = operation;
  const body = requestBody?.content[JSON_TYPE]?.schema;
  const query = parameters
    .filter((parameter) => parameter.required && parameter.in === 'query')
    .map(({ name }) => `${name}=…`)
    .join('&');
  const url = new URL(`.${path.replace('{key}', 'KEY')}`, location.href).href + (query && `?${query}`);
  const data = body
    ? ` --json '${JSON.stringify(exampleOf(body))}'`
    : requestBody
      ? ' --data-binary VALUE'
      : '';
  return (
    <details class="route">
      <summary>
        <Badge tone={TONES[method] ?? 'plain'}>{method.toUpperCase()}</Badge> <span class="code">{path}</span>{' '}
        <span class="muted">{summary}</span>
      </summary>
      {description && (
        <p>
          <Marked text={description} />
        </p>
      )}
      <pre class="wrapped">
        curl {method === 'get' ? '' : `-X ${method.toUpperCase()} `}'{url}'{data}
      </pre>
      {parameters.length > 0 && <h3>Parameters</h3>}
      <ul class="schema">
        {parameters.map(({ name, in: place, required = false, description, schema }) => (
          <Property
            key={name}
            name={name}
            schema={{ ...schema, description: description ?? '' }}
            notes={[place, ...(required ? ['required'] : [])]}
          />
        ))}
      </ul>
      {body && (
        <>
          <h3>Body</h3>
          <Properties schema={body} />
        </>
      )}
      {Object.entries(responses)
        .filter(([status]) => status !== 'default')
        .map(([status, { description, content }]) => (
          <div key={status}>
            <h3>
              {status} <span class="muted">{description}</span>
            </h3>
            {status.startsWith('2') && <Properties schema={content?.[JSON_TYPE]?.schema ?? {}} />}
          </div>
        ))}
    </details>
  );
}

function Properties({ schema }: { schema: JsonSchema }): VNode {
  const { properties = {}, required = [] } = schema.items ?? schema;
  return (
    <ul class="schema">
      {Object.entries(properties).map(([name, inner]) => (
        <Property key={name} name={name} schema={inner} notes={required.includes(name) ? [] : ['optional']} />
      ))}
    </ul>
  );
}

function Property({
  name,
  schema,
  notes,
}: {
  name: string;
  schema: JsonSchema;
  notes: readonly string[];
}): VNode {
  const typeOf = ({ type, format, enum: words, items }: JsonSchema): string =>
    items
      ? `list of ${typeOf(items)}`
      : (words?.join(' | ') ?? (format === 'byte' ? 'Base64' : (type ?? 'any')));
  return (
    <li>
      <b class="code">{name}</b>{' '}
      <small class="muted">
        {[typeOf(schema), ...(schema.nullable ? ['or null'] : []), ...notes].join(', ')}
      </small>{' '}
      <Marked text={schema.description ?? ''} />
      <Properties schema={schema} />
    </li>
  );
}

/**
 * Omits optional fields if the schema has required ones. Sets `dryRun` to true, so that a copied example is safe to
 * run.
 */
function exampleOf({ type, enum: words, items, properties = {}, required }: JsonSchema, name = ''): unknown {
  if (items) return [exampleOf(items)];
  if (type !== 'object')
    return words?.[0] ?? (type === 'string' ? '…' : type === 'boolean' ? name === 'dryRun' : 1);
  const shown = Object.entries(properties).filter(
    ([field]) => field === 'key' || (required?.includes(field) ?? true),
  );
  return Object.fromEntries(shown.map(([field, schema]) => [field, exampleOf(schema, field)]));
}
