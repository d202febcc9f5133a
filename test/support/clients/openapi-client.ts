/**
 * An HTTP client that is driven only by an OpenAPI document. It finds an operation by its id, and places each argument
 * where the document specifies. It throws if a response has an undocumented status, type or field, or lacks a required
 * field.
 */
export interface Schema {
  readonly $ref?: string;
  readonly type?: string;
  readonly nullable?: boolean;
  readonly enum?: readonly unknown[];
  readonly items?: Schema;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
}

interface Described {
  readonly $ref?: string;
  readonly content?: Readonly<Record<string, { readonly schema: Schema }>>;
}

export interface Operation {
  readonly operationId: string;
  readonly method: string;
  readonly path: string;
  readonly parameters: readonly {
    readonly name: string;
    readonly in: string;
    readonly required?: boolean;
    readonly schema: Schema;
  }[];
  readonly tags: readonly string[];
  readonly requestBody?: Described;
  readonly responses: Readonly<Record<string, Described>>;
}

export interface Reply<T> {
  readonly status: number;
  readonly headers: Headers;
  /** Parsed JSON, bytes, or server-sent events. */
  readonly body: T;
}

export interface ServerEvent {
  readonly event: string;
  readonly id: string | undefined;
  readonly data: Record<string, unknown>;
}

export class OpenApiClient {
  readonly operations: readonly Operation[];

  private constructor(
    private readonly url: string,
    private readonly document: { paths: Record<string, Record<string, Operation>> },
    private readonly authorization: string,
  ) {
    this.operations = Object.entries(document.paths).flatMap(([path, methods]) =>
      Object.entries(methods).map(([method, operation]) => ({
        ...operation,
        path,
        method: method.toUpperCase(),
      })),
    );
  }

  static async from(documentUrl: string): Promise<OpenApiClient> {
    const document = (await (await fetch(documentUrl)).json()) as OpenApiClient['document'];
    return new OpenApiClient(new URL(documentUrl).origin, document, '');
  }

  as(authorization: string): OpenApiClient {
    return new OpenApiClient(this.url, this.document, authorization);
  }

  async call<T = Record<string, unknown>>(
    id: string,
    { body, ...given }: Record<string, unknown> = {},
  ): Promise<Reply<T>> {
    const operation = this.operations.find(({ operationId }) => operationId === id);
    if (operation === undefined) throw new Error(`the document has no operation ${id}`);
    const headers = new Headers(this.authorization === '' ? {} : { authorization: this.authorization });
    const query = new URLSearchParams();
    let { path } = operation;
    for (const [name, value] of Object.entries(given)) {
      const place = operation.parameters.find((parameter) => parameter.name === name)?.in;
      if (place === 'path') path = path.replace(`{${name}}`, encodeURIComponent(String(value)));
      else if (place === 'header') headers.set(name, String(value));
      else if (place === 'query') for (const item of [value].flat()) query.append(name, String(item));
      else throw new Error(`${id} has no parameter ${name}`);
    }
    const [type] = Object.keys(operation.requestBody?.content ?? {});
    if (type !== undefined) headers.set('content-type', type);
    const sent =
      type === 'application/json' ? JSON.stringify(body ?? {}) : ((body as string | undefined) ?? null);
    const response = await fetch(`${this.url}${path}?${query}`, {
      method: operation.method,
      headers,
      body: sent,
    });
    return {
      status: response.status,
      headers: response.headers,
      body: (await this.read(operation, response)) as T,
    };
  }

  private async read({ operationId, responses }: Operation, response: Response): Promise<unknown> {
    const { content } = this.resolve(responses[response.status] ?? responses['default'] ?? {});
    const type = response.headers.get('content-type');
    if (content === undefined && type === null) return null;
    const schema = content?.[type ?? '']?.schema;
    if (schema === undefined)
      throw new Error(`${operationId}: ${response.status} with ${type} is not described`);
    if (type === 'text/event-stream') return eventsOf(response);
    if (type !== 'application/json') return Buffer.from(await response.arrayBuffer());
    const value: unknown = await response.json();
    this.check(schema, value, operationId);
    return value;
  }

  private check(given: Schema, value: unknown, where: string): void {
    const { type, nullable, items, properties, required = [], enum: words } = this.resolve(given);
    if (value === null && nullable === true) return;
    const found =
      value === null
        ? 'null'
        : Array.isArray(value)
          ? 'array'
          : Number.isInteger(value)
            ? 'integer'
            : typeof value;
    if ((found !== type && !(found === 'integer' && type === 'number')) || words?.includes(value) === false)
      throw new Error(`${where} is ${JSON.stringify(value)}, and no ${type} of the document`);
    if (items !== undefined)
      (value as unknown[]).forEach((item, i) => this.check(items, item, `${where}[${i}]`));
    if (properties === undefined) return;
    const fields = value as Record<string, unknown>;
    for (const name of new Set([...required, ...Object.keys(fields)]))
      this.check(properties[name] ?? {}, fields[name], `${where}.${name}`);
  }

  private resolve<T extends { readonly $ref?: string }>(part: T): T {
    const names = part.$ref?.split('/').slice(1);
    return (
      (names?.reduce<unknown>(
        (inner, name) => (inner as Record<string, unknown>)[name],
        this.document,
      ) as T) ?? part
    );
  }
}

async function* eventsOf(response: Response): AsyncGenerator<ServerEvent> {
  let text = '';
  for await (const chunk of response.body?.pipeThrough(new TextDecoderStream()) ?? []) {
    const blocks = (text + chunk).split('\n\n');
    text = blocks.pop() ?? '';
    for (const block of blocks) {
      const field = (name: string): string | undefined =>
        new RegExp(`^${name}: ([^\n]*)`, 'm').exec(block)?.[1];
      const event = field('event');
      if (event !== undefined)
        yield { event, id: field('id'), data: JSON.parse(field('data') ?? '') as ServerEvent['data'] };
    }
  }
}
