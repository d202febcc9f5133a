/** The order in which addresses are tried. */
import { expect, it } from 'vitest';
import { AddressBook, AddressRounds, KnownAddress } from '../../../../src/foundation/base/index.js';

const ports = { clock: { monoMs: () => 0 }, entropy: { below: () => 0 } };

function bookOf(endpoints: string[], advertised: string[], zone = ''): AddressBook {
  const book = new AddressBook(endpoints, (address) => new KnownAddress(address), zone);
  book.advertise(advertised.map((address) => ({ address, zone: address[0] as string })));
  return book;
}

function failInTurn(book: AddressBook, count: number): string {
  return Array.from({ length: count }, () => {
    const known = book.next() as KnownAddress;
    book.onFailure(known, ports);
    return known.address;
  }).join(' ');
}

it('gives each endpoint a turn, and all unproven addresses one together', () => {
  expect(failInTurn(bookOf(['e1', 'e2'], ['a1', 'b1', 'c1']), 9)).toBe('e1 e2 a1 e1 e2 b1 e1 e2 c1');
});

it('treats an address that has answered like an endpoint, and prefers its own zone among equals', () => {
  const book = bookOf(['e1'], ['a1', 'b1', 'c1'], 'c');
  book.onAnswer(book.get('b1'));
  expect(failInTurn(book, 6)).toBe('b1 e1 c1 b1 e1 a1');
});

it('backs off only after a stream has tried every address, even if they answer others', () => {
  const book = bookOf(['e1', 'e2', 'e3'], []);
  const rounds = new AddressRounds(book, ports);
  const attempts = [1, 2, 3].map(() => [rounds.next(), rounds.leave() > 0]);
  expect(attempts).toEqual([
    ['e1', false],
    ['e2', false],
    ['e3', true],
  ]);
});
