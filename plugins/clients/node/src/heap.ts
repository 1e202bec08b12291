// A binary min-heap whose items can be given a new key or be deleted. The renewal loop in keeper.ts
// orders a client's locks by time in it, and a released lock leaves no outdated entry behind.

interface Entry<T> {
  readonly item: T;
  readonly key: number;
  index: number;
}

export class Heap<T> {
  readonly #entries: Entry<T>[] = [];
  readonly #entryOf = new Map<T, Entry<T>>();

  /** The entry with the lowest key. */
  get first(): Readonly<Entry<T>> | undefined {
    return this.#entries[0];
  }

  /** Adds the item, or changes its key. */
  set(item: T, key: number): void {
    const entry = { item, key, index: this.#entryOf.get(item)?.index ?? this.#entries.length };
    this.#entryOf.set(item, entry);
    this.#sift(entry, entry.index);
  }

  delete(item: T): void {
    const entry = this.#entryOf.get(item);
    if (!entry) return;
    this.#entryOf.delete(item);
    const last = this.#entries.pop()!;
    if (last !== entry) this.#sift(last, entry.index);
  }

  /** Takes out the items whose keys are at most `key`, the lowest first. */
  takeUpTo(key: number): T[] {
    const items: T[] = [];
    for (let first = this.first; first && first.key <= key; first = this.first) {
      items.push(first.item);
      this.delete(first.item);
    }
    return items;
  }

  /** Puts the entry into the gap at `index`, and moves it up or down until the order holds. */
  #sift(entry: Entry<T>, index: number): void {
    const parent = index > 0 ? this.#entries[(index - 1) >> 1] : undefined;
    const left = this.#entries[2 * index + 1];
    const right = this.#entries[2 * index + 2];
    const child = right && right.key < left!.key ? right : left;
    entry.index = index;
    this.#entries[index] = entry;
    if (parent && parent.key > entry.key) this.#swap(entry, parent);
    else if (child && child.key < entry.key) this.#swap(entry, child);
  }

  #swap(entry: Entry<T>, other: Entry<T>): void {
    const gap = other.index;
    other.index = entry.index;
    this.#entries[other.index] = other;
    this.#sift(entry, gap);
  }
}
