// A shopping cart, a counter and a lease on Quorate's key-value API. It needs Node.js 20 or later, and no packages.

const { QUORATE_KV_URL: url, AWS_ACCESS_KEY_ID: id, AWS_SECRET_ACCESS_KEY: secret } = process.env;

/**
 * Sends one request. Resolves to null if its condition failed.
 * @type {(method: string, path: string, body?: string, headers?: Record<string, string>) => Promise<Response | null>}
 */
async function call(method, path, body, headers) {
  const response = await fetch(`${url}/kv/v1/${path}`, { method, body, headers: { authorization: `Bearer ${id}:${secret}`, ...headers } });
  if (response.status === 412) return null;
  if (!response.ok) throw new Error(`${method} ${path}: ${await response.text()}`);
  return response;
}

/**
 * Updates a set or a counter, and resolves to its value. Concurrent updates merge by themselves.
 * @type {(key: string, change: object) => Promise<any>}
 */
async function update(key, change) {
  const response = await call('POST', `shop/${encodeURIComponent(key)}`, JSON.stringify(change));
  return (await response?.json())?.value;
}

/**
 * Acquires a lease for 30 seconds, or renews it. Resolves to its new ETag, or to null if another client has it.
 * @type {(name: string, holder: string, etag?: string) => Promise<string | null>}
 */
async function holdLease(name, holder, etag) {
  const headers = { [etag ? 'if-match' : 'if-none-match']: etag ?? '*', 'x-quorate-ttl': '30' };
  return (await call('PUT', `leases/${encodeURIComponent(name)}`, holder, headers))?.headers.get('etag') ?? null;
}

/** @type {(name: string, etag: string) => Promise<unknown>} */
const releaseLease = (name, etag) => call('DELETE', `leases/${encodeURIComponent(name)}`, undefined, { 'if-match': etag });

await call('PUT', 'shop?kv=siblings');
await call('PUT', 'leases?kv=strong');

await update('carts/javascript', { add: ['milk', 'tea', 'bread'] });
console.log('cart:', ...await update('carts/javascript', { remove: ['tea'] }));

console.log(`visits: ${await update('visits/javascript', { increment: 1 })}`);

const me = crypto.randomUUID();
const acquired = await holdLease('javascript', me);
if (acquired) {
  console.log('lease: acquired');
  console.log('rival:', await holdLease('javascript', 'rival') ? 'acquired' : 'rejected');
  const renewed = await holdLease('javascript', me, acquired);
  if (renewed) {
    console.log('lease: renewed');
    await releaseLease('javascript', renewed);
  }
}
