// @ts-check
// An OpenID provider on loopback, with the pages that oidc-provider has for development: any password is right.
import {generateKeyPairSync, randomUUID} from 'node:crypto';
import {once} from 'node:events';
import {createServer} from 'node:https';
import Provider from 'oidc-provider';

export const issuer = 'https://127.0.0.1:8443';

/** @type {Record<string, string[]>} */
const groups = {dev: ['shop-devs'], guest: []};

/**
 * startProvider serves the provider with a new signing key, and returns a function that stops it.
 * @param {{key: Buffer, cert: Buffer}} tls
 */
export async function startProvider(tls) {
  const key = generateKeyPairSync('rsa', {modulusLength: 2048}).privateKey.export({format: 'jwk'});
  const provider = new Provider(issuer, {
    clients: [{
      client_id: 'skep', application_type: 'native', token_endpoint_auth_method: 'none', redirect_uris: ['http://127.0.0.1/callback'],
      grant_types: ['authorization_code', 'urn:ietf:params:oauth:grant-type:device_code'],
    }],
    jwks: {keys: [{...key, kid: randomUUID()}]},
    cookies: {keys: ['only for tests']},
    claims: {email: ['email', 'email_verified'], groups: ['groups']},
    conformIdTokenClaims: false, // the claims go into the ID token
    features: {deviceFlow: {enabled: true}},
    findAccount: (/** @type {unknown} */ _, /** @type {string} */ sub) => ({
      accountId: sub, claims: () => ({sub, email: `${sub}@example.com`, email_verified: true, groups: groups[sub]}),
    }),
  });
  const server = createServer(tls, provider.callback()).listen(8443, '127.0.0.1');
  await once(server, 'listening');
  return async () => {
    server.close();
    server.closeAllConnections();
    await once(server, 'close');
  };
}
