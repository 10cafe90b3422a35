// The session, and requests that bear it. The tab keeps its token; the admin token and secrets are kept nowhere.

const KEPT = 'quorate.session';

/** What the node says of the session: `is_operator`, `name`, `region`, `s3_ports`. */
export const session = {};
/** Tells `ended` when the node no longer knows the session. */
export const sessionEvents = new EventTarget();

/** A request that failed: `status` is 0 if no answer came, and `next` says what to do. */
export class Failure extends Error {
  constructor(status, code, message, next = '') {
    super(message);
    Object.assign(this, { status, code, next });
  }
}

export const silence = () => new Failure(0, 'SILENT', 'Cannot connect to the node that serves this console.');
export const authorization = () => `Bearer ${sessionStorage.getItem(KEPT)}`;

/** The failure that the console or the admin API told in `text`. */
export function refusal(status, text) {
  if (status === 401 && sessionStorage.getItem(KEPT)) {
    sessionStorage.removeItem(KEPT);
    sessionEvents.dispatchEvent(new Event('ended'));
  }
  try {
    const { code, message, next } = JSON.parse(text);
    return new Failure(status, code, message, next);
  } catch {
    return new Failure(status, String(status), `The request failed with HTTP status ${status}.`);
  }
}

/** The answer, whatever its status. */
export async function send(path, { headers, ...options }) {
  try {
    return await fetch(path, { ...options, cache: 'no-store', headers: { ...headers, authorization: authorization() } });
  } catch (error) {
    throw error.name === 'AbortError' ? error : silence();
  }
}

async function json(method, path, body, signal) {
  const headers = body ? { 'content-type': 'application/json' } : {};
  const answer = await send(path, { method, headers, signal, body: body && JSON.stringify(body) });
  const text = await answer.text();
  if (!answer.ok) throw refusal(answer.status, text);
  return text ? JSON.parse(text) : null;
}

/** Asks the admin API; `path` is what follows `/v1/`. */
export const admin = (method, path, body, signal) => json(method, `admin/v1/${path}`, body, signal);
/** Asks the console itself. */
export const own = (method, path, body) => json(method, `api/${path}`, body);

export async function signIn(claim, path = 'session') {
  const { session: token, ...told } = await own('POST', path, claim);
  sessionStorage.setItem(KEPT, token);
  Object.assign(session, told);
}

/** Whether this tab is still signed in. */
export async function resume() {
  if (!sessionStorage.getItem(KEPT)) return false;
  Object.assign(session, await own('GET', 'session'));
  return true;
}

export async function signOut() {
  // If the node does not hear of it, the session ends there once it is idle.
  await own('DELETE', 'session').catch(() => {});
  sessionStorage.removeItem(KEPT);
  sessionEvents.dispatchEvent(new Event('ended'));
}
