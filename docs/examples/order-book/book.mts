// The rules of an order book with price-time priority. README.md says how to run it.
import {
  type ApplyContext,
  type Caller,
  type Migrations,
  readRecords,
  Rejection,
  writeRecords,
} from 'kvd/log';

type Place = { type: 'place'; trader: string; side: 'buy' | 'sell'; price: number; quantity: number };
type Cancel = { type: 'cancel'; trader: string; order: number };
export type Command = Place | Cancel;
export type Trade = { buyer: string; seller: string; price: number; quantity: number; fee: number };
type Order = Omit<Place, 'type'> & { id: number };

export class Book {
  version = 2;
  oldestVersion = 1;
  migrations: Migrations<Book> = { 2: () => void (this.feePerUnit = 1) };
  declare resultTypes: { [Type in Command['type']]: ReturnType<Book[Type]> };
  /** The oldest first. */
  orders: Order[] = [];
  feePerUnit = 0;

  apply(command: Command, context: ApplyContext<Trade>) {
    return command.type === 'place' ? this.place(command, context) : this.cancel(command);
  }

  place({ trader, side, price, quantity }: Place, { index, emit }: ApplyContext<Trade>) {
    const sign = side === 'buy' ? 1 : -1;
    const matches = this.orders.filter((other) => other.side !== side && sign * other.price <= sign * price);
    for (const other of matches.sort((a, b) => sign * (a.price - b.price))) {
      if (quantity === 0) break;
      const traded = Math.min(quantity, other.quantity);
      const [buyer, seller] = side === 'buy' ? [trader, other.trader] : [other.trader, trader];
      emit({ buyer, seller, price: other.price, quantity: traded, fee: traded * this.feePerUnit });
      other.quantity -= traded;
      quantity -= traded;
    }
    this.orders = [...this.orders, { id: index, trader, side, price, quantity }].filter(
      (each) => each.quantity > 0,
    );
    return { order: index, open: quantity };
  }

  cancel({ trader, order }: Cancel) {
    const at = this.orders.findIndex((each) => each.id === order && each.trader === trader);
    if (at < 0) throw new Rejection('there is no such order');
    return { canceled: this.orders.splice(at, 1)[0]?.quantity ?? 0 };
  }

  snapshot() {
    return writeRecords([this.feePerUnit, ...this.orders]);
  }

  async restore(chunks: AsyncIterable<Uint8Array>) {
    [this.feePerUnit, ...this.orders] = (await Array.fromAsync(readRecords(chunks))) as [number, ...Order[]];
  }
}

const isAmount = (value: unknown) => Number.isInteger(value) && Number(value) > 0 && Number(value) <= 1e6;

/** A trader acts only for itself. On loopback, a caller has no name. */
const actsFor = ({ name }: Caller, trader: string) => name === null || name === trader;

export const clientsOf = (book: Book) => ({
  check: (command: Command, caller: Caller) =>
    actsFor(caller, command.trader) &&
    typeof command.trader === 'string' &&
    command.trader.length <= 64 &&
    (command.type === 'place'
      ? ['buy', 'sell'].includes(command.side) && isAmount(command.price) && isAmount(command.quantity)
      : command.type === 'cancel'),
  queries: {
    orders: (trader: string, caller: Caller) =>
      book.orders.filter((order) => order.trader === trader && actsFor(caller, trader)),
  },
  events: ({ buyer, seller }: Trade, { name }: Caller) => [null, 'report', buyer, seller].includes(name),
});
