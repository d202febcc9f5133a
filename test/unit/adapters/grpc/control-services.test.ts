/**
 * The generated code for control calls agrees with protobufjs. protobufjs encodes each message with all of its .proto
 * fields set, and the generated code must decode and re-encode it to the same bytes.
 */
import { loadSync, type MethodDefinition, type ServiceDefinition } from '@grpc/proto-loader';
import { describe, expect, it } from 'vitest';
import { CONTROL_RPCS } from '../../../../src/adapters/grpc/control-services.js';
import { protoDirectories } from '../../../../src/adapters/grpc/reflection.js';

interface Descriptor {
  readonly name: string;
  readonly field: readonly {
    readonly name: string;
    readonly label: string;
    readonly type: string;
    readonly typeName: string;
  }[];
  readonly value: readonly { readonly number: number }[];
  readonly nestedType: readonly Descriptor[];
}

const FILES = ['quorate/v1/control.proto', 'quorate/v1/admin.proto', 'quorate/v1/monitor.proto'];
const definitions = loadSync(FILES, { includeDirs: protoDirectories(), longs: Number, enums: Number });
const methods = new Map(
  ['Control', 'Admin', 'Monitor'].flatMap((service) =>
    Object.values(definitions[`quorate.v1.${service}`] as ServiceDefinition).map((method) => [
      method.path,
      method as MethodDefinition<object, object>,
    ]),
  ),
);

/** Resolves `name` as written inside a message: a nested type, a package-level type, or a path of both. */
function typeNamed(name: string, within: Descriptor): Descriptor {
  const [first = '', ...rest] = name.split('.');
  const nested = within.nestedType.find((type) => type.name === first);
  const found = nested ?? (definitions[`quorate.v1.${first}`] as { type: Descriptor }).type;
  return rest.length === 0 ? found : typeNamed(rest.join('.'), found);
}

/** A message with every field set to a nonzero value. Each `variant` uses different enum values. */
function filled(descriptor: Descriptor, variant: number): object {
  const valueOf = (type: string, typeName: string, seed: number): unknown => {
    if (type === 'TYPE_MESSAGE') return filled(typeNamed(typeName, descriptor), variant);
    if (type === 'TYPE_ENUM') {
      const numbers = typeNamed(typeName, descriptor).value.map(({ number }) => number);
      return numbers[1 + (variant % (numbers.length - 1))];
    }
    if (type === 'TYPE_STRING') return `text ${seed}`;
    if (type === 'TYPE_BYTES') return Buffer.from([seed, 0, 255]);
    if (type === 'TYPE_BOOL') return true;
    return type === 'TYPE_UINT64' ? 2 ** 40 + seed : 2 ** 31 + seed;
  };
  return Object.fromEntries(
    descriptor.field.map(({ name, label, type, typeName }, i) => {
      const value = valueOf(type, typeName, i + 1);
      return [name, label === 'LABEL_REPEATED' ? [value, value] : value];
    }),
  );
}

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');

describe('the control calls', () => {
  it('are all methods of the services', () => {
    expect(CONTROL_RPCS.map(({ path }) => path).sort()).toEqual([...methods.keys()].sort());
  });

  it.each(CONTROL_RPCS.map((rpc) => [rpc.path, rpc] as const))(
    '%s has the fields of the proto',
    (path, rpc) => {
      const method = methods.get(path) as MethodDefinition<object, object>;
      for (let variant = 0; variant < 6; variant++) {
        const request = filled(method.requestType.type as Descriptor, variant);
        const asked = method.requestSerialize(request);
        expect(hex(rpc.request.encode(rpc.request.decode(asked)))).toBe(hex(asked));
        const replied = method.responseSerialize(filled(method.responseType.type as Descriptor, variant));
        expect(hex(rpc.response.encode(rpc.response.decode(replied)))).toBe(hex(replied));
      }
    },
  );
});
