// Signing in, as an operator or as the owner of a credential.

import { signIn } from './api.js';
import { fill, h } from './dom.js';
import { signOnOffer } from './single-sign-on.js';
import { button, field, note, problem, valuesOf } from './widgets.js';

const secret = { type: 'password', required: true, autocomplete: 'current-password' };

function operatorFields() {
  return [
    field({ label: 'Admin token', name: 'token', ...secret, help: 'Run “quorate env” on a node to print the token. A local cluster stores it in .local/admin-token.' }),
    !isSecureContext && h('p.notice.warn', null, 'This connection is not encrypted. Anyone who can intercept it can read the token.'),
    h('button.primary', null, 'Sign in'),
  ];
}

function ownerFields() {
  // S3 never sends a secret, so nobody would expect that it crosses the network in clear here.
  if (!isSecureContext) {
    return h('p.notice.warn', null, 'This connection is not encrypted, so sign-in with an access key is disabled. ',
      'Open the console over HTTPS (console.tls_listen) or on localhost.');
  }
  return [
    field({ label: 'Access key ID', name: 'access_key_id', required: true, autocomplete: 'username' }),
    field({ label: 'Secret access key', name: 'secret_access_key', ...secret }),
    h('button.primary', null, 'Sign in'),
  ];
}

/** Shows the form, with `why` above it, and resolves once somebody has signed in. */
export function askToSignIn(why) {
  const [form, outcome, ways] = [h('form'), h('div'), h('div.switch', { role: 'group', 'aria-label': 'Sign in as' })];
  const choose = (chosen, fields) => {
    for (const way of ways.children) way.setAttribute('aria-pressed', way === chosen);
    fill(form, fields());
    fill(outcome);
    form.elements[0]?.focus();
  };
  ways.append(button('Operator', (event) => choose(event.target, operatorFields)),
    button('Access key', (event) => choose(event.target, ownerFields)));
  document.title = 'Sign in · Quorate';
  fill(document.body, h('main.door', null, h('h1.brand', null, h('img', { src: 'icon.svg', alt: '' }), 'Quorate'),
    h('div.card', null, why && h('p.notice.warn', { role: 'status' }, why), ways, form, outcome), signOnOffer(),
    note('Operators can manage the entire cluster. An access key can use only the buckets that it has permissions on.')));
  choose(ways.firstChild, operatorFields);
  return new Promise((resolve) => {
    form.onsubmit = (event) => {
      event.preventDefault();
      const claim = valuesOf(form);
      if (claim.token) claim.token = claim.token.trim();
      signIn(claim).then(resolve, (error) => fill(outcome, problem(error)));
    };
  });
}
