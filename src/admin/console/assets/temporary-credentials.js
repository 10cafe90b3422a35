// The dialog that shows the temporary credentials of a single sign-on session.

import { own } from './api.js';
import { tell } from './dialog.js';
import { moment } from './format.js';
import { note, pasteable, problem } from './widgets.js';

const TITLE = 'Temporary credentials';

/** Shows the session's credentials as environment variables for S3 clients. */
export async function showTemporaryCredentials() {
  try {
    const credentials = await own('GET', 'sso/credentials');
    const variables = [
      `export AWS_ACCESS_KEY_ID=${credentials.access_key_id}`,
      `export AWS_SECRET_ACCESS_KEY=${credentials.secret_access_key}`,
      `export AWS_SESSION_TOKEN=${credentials.session_token}`,
    ];
    tell(TITLE, note(`These credentials have your permissions. They expire at ${moment(credentials.expires)}, `,
      'even if you sign out earlier.'), pasteable(variables.join('\n')));
  } catch (error) {
    tell(TITLE, problem(error));
  }
}
