package images

import (
	"crypto/sha256"
	"fmt"
	"net/http"

	"github.com/containerd/containerd/v2/core/remotes/docker"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// credentials are the login for one registry. They are never sent to another one. The
// zero value is no login.
type credentials struct {
	host string // the host that serves the registry
	user string
	// secret is a password. If user is empty, it is a token for the registry's token
	// server.
	secret sealed.Secret
	// bearer is a token that is sent to the registry unchanged.
	bearer sealed.Secret
	// helper is the name of the credential helper that was asked; empty if the login is the service's.
	helper string
}

// credentialsFor returns the login for the registry of the image ref; the zero value if
// auth belongs to another registry.
func credentialsFor(ref string, auth *modelv1.RegistryAuth) credentials {
	if auth.GetRegistry() == "" || auth.GetRegistry() != registryOf(ref) {
		return credentials{}
	}
	c := credentials{host: dockerHost(auth.GetRegistry()), user: auth.GetUsername(), secret: sealed.NewSecret(auth.GetPassword())}
	switch {
	case len(auth.GetRegistryToken()) > 0:
		c.user, c.secret, c.bearer = "", sealed.Secret{}, sealed.NewSecret(auth.GetRegistryToken())
	case len(auth.GetIdentityToken()) > 0:
		c.user, c.secret = "", sealed.NewSecret(auth.GetIdentityToken())
	}
	return c
}

// ofService reports whether this is the login of a service, and not one that every service on the node can
// use.
func (c credentials) ofService() bool { return c.host != "" && c.helper == "" }

// digest returns a hash that distinguishes credentials without revealing them.
func (c credentials) digest() string {
	h := sha256.New()
	for _, part := range [][]byte{[]byte(c.host), []byte(c.user), c.secret.Reveal(), c.bearer.Reveal()} {
		fmt.Fprintf(h, "%d ", len(part)) // writes to a hash never fail
		h.Write(part)
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

// forHost returns the login for host. It is empty unless host is the image's own
// registry, so a mirror never gets the credentials.
func (c credentials) forHost(host string) (user, secret string, err error) {
	if !c.isFor(host) {
		return "", "", nil
	}
	return c.user, string(c.secret.Reveal()), nil
}

// isFor reports whether host serves the registry of the credentials. For Docker Hub,
// containerd's documentation uses "docker.io" in hosts.toml, but containerd's default is
// another host.
func (c credentials) isFor(host string) bool {
	return c.host != "" && (host == c.host || host == dockerIO && c.host == dockerHost(dockerIO))
}

// withBearer adds the bearer token, if there is one, to the requests to the registry.
func (c credentials) withBearer(hosts docker.RegistryHosts) docker.RegistryHosts {
	if c.bearer.IsZero() {
		return hosts
	}
	return func(registry string) ([]docker.RegistryHost, error) {
		all, err := hosts(registry)
		for i := range all {
			if c.isFor(all[i].Host) {
				if all[i].Header = all[i].Header.Clone(); all[i].Header == nil {
					all[i].Header = http.Header{}
				}
				all[i].Header.Set("Authorization", "Bearer "+string(c.bearer.Reveal()))
			}
		}
		return all, err
	}
}

// refusalText explains why a registry may have refused these credentials with an answer, and what to do.
func (c credentials) refusalText(registry string, answer statusError) string {
	client, why := "access without credentials", "no such repository, or it is private"
	switch {
	case c.user != "":
		client, why = "user "+c.user, "the password is wrong or has expired, or the user may not pull from the repository"
	case c.host != "":
		client, why = "the token", "it is wrong or has expired, or it does not allow pulls from the repository"
	}
	hint := phrase.RegistryLoginHint(registry)
	switch {
	case answer.code == http.StatusForbidden && answer.message != "": // can be a policy or a firewall
		why, hint = answer.Error(), "if that is about the login, "+hint
	case answer.message != "" || answer.host != registry && answer.host != dockerHost(registry):
		why += " (" + answer.Error() + ")"
	}
	switch {
	case c.helper != "" && c.host != "":
		hint = fmt.Sprintf("this login is from the credential helper %s of the node", c.helper)
	case c.helper != "":
		hint = fmt.Sprintf("the credential helper %s of the node has no login for it", c.helper)
	}
	return fmt.Sprintf("%s: %s; %s", client, why, hint)
}

// dockerIO is the default registry of image names.
const dockerIO = "docker.io"

// dockerHost returns the host that serves a registry of the given name.
func dockerHost(registry string) string {
	if registry == dockerIO {
		return "registry-1.docker.io"
	}
	return registry
}
