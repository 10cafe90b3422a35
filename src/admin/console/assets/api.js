// The session, and requests that bear it. The tab keeps its token; the admin token and secrets are kept nowhere.

const KEPT = 'quorate.session';

/** The time for which a tab that was opened from a link waits for the session of another tab, in milliseconds. */
const HANDOVER_MS = 1000;
/** The additional time for which it waits for more recently used tabs after the first reply, in milliseconds. */
const OTHER_TABS_MS = 100;
/** A response to HEAD has no body, and a proxy in front of the node sends its own, so often only the status is known. */
const STATUS_MESSAGES = {
  403: 'You do not have permission to do this.',
  404: 'The requested item does not exist.',
  500: 'The storage service failed to process the request. Contact your administrator.',
  502: 'The storage service cannot be reached. Try again in a few minutes.',
  503: 'The storage service is temporarily unavailable. Try again in a few minutes, and contact your administrator if the problem persists.',
  504: 'The storage service did not respond in time. Try again in a few minutes.',
  507: 'The storage service has no free space. Contact your administrator.',
};

/**
 * What the node says of the session: `is_operator`, `could_administer`, `name`, `region`, `s3_ports`.
 * @type {any}
 */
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
/** Turns a 404 into null. */
export const absent = (error) => (error.status === 404 ? null : Promise.reject(error));
export const authorization = () => `Bearer ${sessionStorage.getItem(KEPT)}`;

/** The failure that the console or the admin API told in `text`. */
export function refusal(status, text) {
  if (status === 401 && sessionStorage.getItem(KEPT)) {
    sessionStorage.removeItem(KEPT);
    sessionEvents.dispatchEvent(new Event('ended'));
  }
  try {
    const { code, message, next } = JSON.parse(text);
    // Only operators can run the commands that the node suggests.
    return new Failure(status, code, message, session.is_operator || !next?.startsWith('quorate ') ? next : '');
  } catch {
    return new Failure(status, String(status), STATUS_MESSAGES[status] ?? `The request failed with HTTP status ${status}.`);
  }
}

/**
 * The answer, whatever its status.
 * @type {(path: string, options: any) => Promise<Response>}
 */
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

/**
 * Asks the admin API; `path` is what follows `/v1/`.
 * @type {(method: string, path: string, body?: any, signal?: any) => Promise<any>}
 */
export const admin = (method, path, body, signal) => json(method, `admin/v1/${path}`, body, signal);
/** Asks the console itself. */
export const own = (method, path, body) => json(method, `api/${path}`, body);

export async function signIn(claim, path = 'session') {
  const { session: token, ...told } = await own('POST', path, claim);
  sessionStorage.setItem(KEPT, token);
  Object.assign(session, told);
}

// A tab that is opened from a link starts with an empty session storage. It obtains the session from the other tabs over
// this channel, which only pages of the same origin and port can join.
const tabs = new BroadcastChannel(KEPT);
let lastUsed = 0;
for (const kind of ['pointerdown', 'keydown']) addEventListener(kind, () => { lastUsed = Date.now(); }, true);
tabs.addEventListener('message', ({ data }) => {
  if (data === 'wanted' && sessionStorage.getItem(KEPT)) tabs.postMessage({ token: sessionStorage.getItem(KEPT), lastUsed });
});

/** Adopts the session of the most recently used tab, which is the tab in which the link was opened. */
async function adoptSession() {
  const [replies, done] = [[], new AbortController()];
  await new Promise((resolve) => {
    tabs.addEventListener('message', ({ data }) => data.token && replies.push(data) && setTimeout(resolve, OTHER_TABS_MS), { signal: done.signal });
    tabs.postMessage('wanted');
    setTimeout(resolve, HANDOVER_MS);
  });
  done.abort();
  if (replies.length) sessionStorage.setItem(KEPT, replies.sort((a, b) => b.lastUsed - a.lastUsed)[0].token);
}

/** Whether this tab is still signed in. The console's address without a page always allows a separate sign-in. */
export async function resume() {
  if (!sessionStorage.getItem(KEPT) && location.hash) await adoptSession();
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
