// Sign-in through an OpenID Connect issuer. The tab keeps the state and the PKCE verifier while the user is at the
// issuer, and the node exchanges the authorization code.

import { Failure, own, signIn } from './api.js';
import { fill, h } from './dom.js';
import { button, problem } from './widgets.js';

const PENDING = 'quorate.sign-on';

const redirectUri = () => location.origin + location.pathname;

async function begin() {
  const { url, state, verifier } = await own('POST', 'sso/start', { redirect_uri: redirectUri() });
  sessionStorage.setItem(PENDING, JSON.stringify({ state, verifier, page: location.hash }));
  location.assign(url);
}

/** Returns an element that shows the sign-in button if the node has single sign-on configured. */
export function signOnOffer() {
  const [offer, outcome] = [h('div'), h('div')];
  const start = () => begin().catch((error) => fill(outcome, problem(error)));
  /** @param {{ is_enabled: boolean }} signOn */
  const show = (signOn) => signOn.is_enabled && fill(offer, h('div.card', null, isSecureContext
    ? [h('form', null, button('Use single sign-on', start, { class: 'primary' })), outcome]
    : h('p.notice.warn', null, 'This connection is not encrypted, so single sign-on is disabled.')));
  // If the node does not respond, the other sign-in methods report the failure.
  own('GET', 'sso').then(show, () => {});
  return offer;
}

/** Completes the sign-in if the issuer has redirected to this page, and resolves to whether it did. */
export async function finishSignOn() {
  const response = new URLSearchParams(location.search);
  if (!response.has('state')) return false;
  const pending = JSON.parse(sessionStorage.getItem(PENDING) ?? 'null');
  sessionStorage.removeItem(PENDING);
  // The authorization code must not stay in the browser's history.
  history.replaceState(null, '', location.pathname + (pending?.page ?? ''));
  if (pending?.state !== response.get('state')) {
    throw new Failure(0, 'STATE', 'This sign-in was not started in this tab. Sign in again.');
  }
  if (!response.has('code')) {
    const reason = response.get('error_description') ?? response.get('error');
    throw new Failure(0, 'DENIED', `The identity provider did not sign you in: ${reason}`);
  }
  await signIn({ code: response.get('code'), verifier: pending.verifier, redirect_uri: redirectUri() }, 'sso/session');
  return true;
}
