// The beginning: whoever has no session signs in, and then the frame of the pages is shown.

import { resume, sessionEvents } from './api.js';
import { askToSignIn } from './sign-in.js';
import { finishSignOn } from './single-sign-on.js';

let why = '';
let isSignedIn = await finishSignOn().then((isFinished) => isFinished || resume()).catch((error) => {
  why = error.status === 401 ? 'Your session has ended. Sign in again.' : error.message;
  return false;
});
for (;;) {
  if (!isSignedIn) await askToSignIn(why);
  const ended = new AbortController();
  const end = new Promise((resolve) => sessionEvents.addEventListener('ended', resolve, { once: true }));
  (await import('./frame.js')).show(ended.signal);
  await end;
  ended.abort();
  [isSignedIn, why] = [false, 'Your session has ended. Sign in again.'];
}
