// Reads and writes the types of leasehold:policy@0.1.0 at the offsets of the canonical ABI.
// Nothing is freed: the instance ends with the call.

const VALUE_INT: u8 = 1;

enum Decision { Allow, Deny, Adjust, Shed }

/** The host calls this to place the arguments. Blocks are aligned to 16 bytes. */
export function cabi_realloc(old: usize, oldSize: usize, _align: usize, size: usize): usize {
  return oldSize == 0 ? heap.alloc(size) : heap.realloc(old, size);
}

function zeroed(size: usize): usize {
  const block = heap.alloc(size);
  memory.fill(block, 0, size);
  return block;
}

function readText(at: usize): string {
  return String.UTF8.decodeUnsafe(load<usize>(at), load<usize>(at, 4));
}

function writeList(at: usize, items: usize, count: i32): void {
  store<usize>(at, items);
  store<i32>(at, count, 4);
}

function writeText(at: usize, text: string): void {
  const bytes = String.UTF8.encode(text);
  writeList(at, changetype<usize>(bytes), bytes.byteLength);
}

/** The item that starts with the string `key`, in a list of items of `size` bytes, or 0. */
function find(list: usize, size: usize, key: string): usize {
  for (let i: usize = 0; i < load<usize>(list, 4); i++) {
    const item = load<usize>(list) + i * size;
    if (readText(item) == key) return item;
  }
  return 0;
}

/** A setting that is a whole number. */
export class Key {
  constructor(
    readonly name: string,
    readonly help: string,
    readonly min: i64,
    readonly defaultValue: i64,
  ) {}
}

/** The arguments of `evaluate`: the request at 0, the load at 80 and the settings at 136. */
export class Input {
  constructor(private at: usize) {}

  get isRenewal(): bool { return load<u8>(this.at) == 1; }
  get resourceName(): string { return readText(this.at + 4); }
  get domain(): string { return readText(this.at + 12); }
  get clientId(): string { return readText(this.at + 20); }
  get principal(): string { return readText(this.at + 28); }
  get isShared(): bool { return load<u8>(this.at, 36) == 1; }
  get ttlMs(): u64 { return load<u64>(this.at, 40); }
  get waitMs(): u64 { return load<u64>(this.at, 48); }
  get queueDepth(): u32 { return load<u32>(this.at, 80); }

  /** Empty if the entry is absent. */
  metadata(key: string): string {
    const entry = find(this.at + 60, 16, key);
    return entry == 0 ? "" : readText(entry + 8);
  }

  setting(key: Key): i64 {
    const setting = find(this.at + 136, 24, key.name);
    return setting == 0 ? key.defaultValue : load<i64>(setting, 16);
  }
}

export function about(name: string, version: string, summary: string, keys: Key[]): usize {
  const items = zeroed(keys.length * 56);
  for (let i = 0; i < keys.length; i++) {
    const item = items + i * 56;
    writeText(item, keys[i].name);
    writeText(item + 8, "int");
    store<bool>(item, true, 24); // There is a default.
    store<u8>(item, VALUE_INT, 32);
    store<i64>(item, keys[i].defaultValue, 40);
    writeText(item + 48, keys[i].help);
  }
  const result = zeroed(32);
  writeText(result, name);
  writeText(result + 8, version);
  writeText(result + 16, summary);
  writeList(result + 24, items, keys.length);
  return result;
}

/** Empty if the setting is right. */
function problemOf(setting: usize, keys: Key[]): string {
  for (let i = 0; i < keys.length; i++) {
    if (keys[i].name != readText(setting)) continue;
    const right = load<u8>(setting, 8) == VALUE_INT && load<i64>(setting, 16) >= keys[i].min;
    return right ? "" : `write a whole number of at least ${keys[i].min}`;
  }
  return `unknown setting; use ${keys.map<string>((key) => key.name).join(", ")}`;
}

export function problems(settings: usize, count: i32, keys: Key[]): usize {
  const items = zeroed(count * 16);
  let found = 0;
  for (let i = 0; i < count; i++) {
    const setting = settings + i * 24;
    const message = problemOf(setting, keys);
    if (message == "") continue;
    const item = items + found++ * 16;
    writeText(item, readText(setting));
    writeText(item + 8, message);
  }
  const result = zeroed(8);
  writeList(result, items, found);
  return result;
}

function outcome(decision: Decision): usize {
  const result = zeroed(56);
  store<u8>(result, decision);
  return result;
}

export function allow(): usize {
  return outcome(Decision.Allow);
}

export function deny(code: string, reason: string): usize {
  const result = outcome(Decision.Deny);
  writeText(result + 8, code);
  writeText(result + 16, reason);
  return result;
}

export function adjustTtl(ttlMs: u64): usize {
  const result = outcome(Decision.Adjust);
  store<bool>(result, true, 8);
  store<u64>(result, ttlMs, 16);
  return result;
}

export function shed(retryAfterMs: u32, reason: string): usize {
  const result = outcome(Decision.Shed);
  store<u32>(result, retryAfterMs, 8);
  writeText(result + 12, reason);
  return result;
}
