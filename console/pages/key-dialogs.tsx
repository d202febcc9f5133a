/** The dialogs that create a key, change its TTL, replace its value with a file, and delete it. */
import { ApiError, may, send, sendJson } from '../data/api.js';
import { base64UrlOf, bytesOfText } from '../data/bytes.js';
import { COLLECTIONS, createCollection } from '../data/collections.js';
import { size } from '../data/format.js';
import { pathOf, writeString } from '../data/key-api.js';
import { ask, type Field, type Question } from '../parts/dialog.js';
import { inputFields } from './key-elements.js';
import type { Save } from './key-value.js';

const TTL_FIELD: Field = {
  name: 'ttl',
  label: 'TTL in seconds',
  type: 'number',
  isOptional: true,
  hint: 'Leave empty if the key should never expire.',
};

function ttlMsOf(seconds: string): number | null {
  const ttlMs = Number(seconds) * 1000;
  if (!Number.isSafeInteger(ttlMs)) throw new Error('the TTL is too long');
  return seconds === '' ? null : ttlMs;
}

export function askForNewKey(prefix: string, onCreated: (encodedKey: string) => void): void {
  const types = [
    'string',
    ...Object.entries(COLLECTIONS).flatMap(([type, { permission }]) => (may(permission) ? type : [])),
  ];
  const question = (type: string, typed: (name: string) => string): Question => {
    const collection = COLLECTIONS[type];
    return {
      title: 'New key',
      fields: [
        { name: 'key', label: 'Key', value: typed('key') },
        {
          name: 'type',
          label: 'Type',
          value: type,
          options: types.map((value) => ({ value, label: value })),
          onChange: (valueOf) => ask(question(valueOf('type'), valueOf)),
        },
        ...(collection
          ? inputFields(collection)
          : [{ name: 'Value', label: 'Value', type: 'lines', isOptional: true } as const]
        ).map((field) => ({ ...field, value: typed(field.name) })),
        { ...TTL_FIELD, value: typed('ttl') },
      ],
      confirm: 'Create',
      async run(valueOf) {
        const [key, ttlMs] = [bytesOfText(valueOf('key')), ttlMsOf(valueOf('ttl'))];
        const query = ttlMs === null ? '' : `&ttlMs=${ttlMs}`;
        if (collection) await createCollection(key, collection, collection.inputs.map(valueOf), ttlMs);
        else if (
          !(await writeString(base64UrlOf(key), bytesOfText(valueOf('Value')), query, {
            'if-none-match': '*',
          }))
        )
          throw new Error('the key already exists');
        onCreated(base64UrlOf(key));
        return 'key created';
      },
    };
  };
  ask(question('string', (name) => (name === 'key' ? prefix : '')));
}

export function askForTtl(encodedKey: string, ttlMs: number | undefined, onChange: () => void): void {
  const value = ttlMs === undefined ? '' : String(Math.ceil(ttlMs / 1000));
  ask({
    title: 'Change TTL',
    fields: [{ ...TTL_FIELD, value }],
    confirm: 'Save',
    async run(valueOf) {
      // Saving the same number would extend the TTL by the time that the dialog was open.
      if (valueOf('ttl') === value) return 'nothing changed';
      await sendJson('PATCH', pathOf('keys', encodedKey), { ttlMs: ttlMsOf(valueOf('ttl')) }).finally(
        onChange,
      );
      return valueOf('ttl') === '' ? 'the key no longer expires' : 'TTL changed';
    },
  });
}

export function askForFile(save: Save): void {
  const input = Object.assign(document.createElement('input'), { type: 'file' });
  input.addEventListener('change', () => {
    const file = input.files?.[0];
    if (file === undefined) return;
    ask({
      title: 'Replace the value?',
      body: (
        <p>
          The key gets the contents of {file.name} ({size(file.size)}). The TTL stays the same.
        </p>
      ),
      confirm: 'Replace',
      isDangerous: true,
      async run(_valueOf, isForced) {
        await save(new Uint8Array(await file.arrayBuffer()), isForced);
        return 'value saved';
      },
    });
  });
  input.click();
}

export function askToDelete(encodedKey: string, name: string, onChange: () => void): void {
  ask({
    title: 'Delete this key?',
    body: <pre class="wrapped">{name}</pre>,
    confirm: 'Delete',
    isDangerous: true,
    // The user chose the key and not one of its versions, so a key that keeps changing is deleted too.
    run: () =>
      send(pathOf('keys', encodedKey), { method: 'DELETE' })
        .then(
          () => 'key deleted',
          (error: unknown) => {
            if (error instanceof ApiError && error.code === 'NOT_FOUND') return 'the key was already gone';
            throw error;
          },
        )
        .finally(onChange),
  });
}
