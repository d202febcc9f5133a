/**
 * Goal: a field number or type in the protos never changes its meaning. Method: every field and enum value must match
 * test/golden/proto-v1.json. A new one needs a number that was never used, and a line in that file.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { loadSync, type ServiceDefinition } from '@grpc/proto-loader';
import { describe, expect, it } from 'vitest';
import { protoDirectories } from '../../../../src/adapters/grpc/reflection.js';

type Facts = Record<string, string>;

const golden = JSON.parse(
  readFileSync(new URL('../../../golden/proto-v1.json', import.meta.url), 'utf8'),
) as Record<string, Facts>;

interface Descriptor {
  readonly name: string;
  readonly field?: readonly {
    readonly name: string;
    readonly number: number;
    readonly label: string;
    readonly type: string;
    readonly typeName: string;
  }[];
  readonly value?: readonly { readonly name: string; readonly number: number }[];
  readonly nestedType?: readonly Descriptor[];
  readonly enumType?: readonly Descriptor[];
}

/** Maps each `Message.field` and `Enum.VALUE` to its wire representation, and each call to its path. */
function factsOf(file: string): Facts {
  const facts: Facts = {};
  const visit = (within: string, type: Descriptor): void => {
    const name = `${within}${type.name}`;
    for (const field of type.field ?? []) {
      const what = `${field.number} ${field.label} ${field.type} ${field.typeName}`;
      facts[`${name}.${field.name}`] = what.trimEnd();
    }
    for (const value of type.value ?? []) facts[`${name}.${value.name}`] = String(value.number);
    for (const nested of [...(type.nestedType ?? []), ...(type.enumType ?? [])]) visit(`${name}.`, nested);
  };
  for (const [name, definition] of Object.entries(loadSync(file, { includeDirs: protoDirectories() }))) {
    if (typeof definition.type === 'object') {
      visit('', definition.type as Descriptor);
      continue;
    }
    const service = name.replace('quorate.v1.', '');
    for (const [call, method] of Object.entries(definition as ServiceDefinition)) {
      const { path, requestType, responseType } = method;
      facts[`${service}.${call}`] = `${path} ${nameOf(requestType)} ${nameOf(responseType)}`;
    }
  }
  return facts;
}

function nameOf({ type }: { readonly type: object }): string {
  return (type as Descriptor).name;
}

it('the golden file covers every proto file', () => {
  const files = readdirSync('proto/quorate', { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.proto'))
    .map((name) => `quorate/${name.replaceAll('\\', '/')}`);
  expect(Object.keys(golden).sort()).toEqual(files.sort());
});

describe.each(Object.keys(golden))('%s', (file) => {
  const facts = factsOf(file);

  it('has the fields and values of the golden file', () => {
    expect(facts).toEqual(golden[file]);
  });

  it('gives every field of a message its own number', () => {
    const seen = new Set<string>();
    for (const [name, what] of Object.entries(facts)) {
      if (!/^\d+ /.test(what)) continue;
      const place = `${name.slice(0, name.lastIndexOf('.'))} ${what.split(' ')[0] ?? ''}`;
      expect(seen.has(place), name).toBe(false);
      seen.add(place);
    }
  });
});
