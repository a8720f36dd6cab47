package registry

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/skep-project/skep/internal/hostsfile"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Checker asks registries whether they accept credentials. It sends them without TLS only to a registry on a loopback
// address, or one whose hosts.toml names it with HTTP.
type Checker struct {
	// HostsDir is the directory of containerd's hosts.toml files. Empty means /etc/containerd/certs.d, and on Windows
	// skep\certs.d in APPDATA.
	HostsDir string
}

// CheckLogin returns nil if the registry accepts the credentials.
func (c Checker) CheckLogin(ctx context.Context, auth *modelv1.RegistryAuth) error {
	target, err := name.NewRegistry(auth.GetRegistry())
	if err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "login: registry %q: %v", rpc.OneLine(auth.GetRegistry(), 100), err)
	}
	err = c.logIn(ctx, target, authn.AuthConfig{
		Username: auth.GetUsername(), Password: string(auth.GetPassword()),
		IdentityToken: string(auth.GetIdentityToken()), RegistryToken: string(auth.GetRegistryToken()),
	})
	if refusal, ok := errors.AsType[*transport.Error](err); ok && (refusal.StatusCode == http.StatusUnauthorized || refusal.StatusCode == http.StatusForbidden) {
		return rpc.Errorf(errdefs.ErrUnauthenticated, "login: registry %s refuses user %s", auth.GetRegistry(), rpc.OneLine(auth.GetUsername(), 100))
	}
	if errors.Is(err, http.ErrSchemeMismatch) || errors.Is(err, errNoTLS) {
		return rpc.Errorf(errdefs.ErrUnavailable, `login: registry %[1]s: %[2]s; if the registry has no TLS, write server = "http://%[1]s" into %[3]s`,
			auth.GetRegistry(), rpc.OneLine(err.Error(), 500), c.fileOf(auth.GetRegistry()))
	}
	if err != nil {
		return rpc.Errorf(errdefs.ErrUnavailable, "login: registry %s: %s", auth.GetRegistry(), rpc.OneLine(err.Error(), 500))
	}
	return nil
}

func (c Checker) dir() string {
	if runtime.GOOS == "windows" { // each user can create \etc there
		return cmp.Or(c.HostsDir, filepath.Join(os.Getenv("APPDATA"), "skep", "certs.d"))
	}
	return cmp.Or(c.HostsDir, hostsfile.DefaultDir)
}

// fileOf returns the path of a registry's hosts.toml.
func (c Checker) fileOf(registry string) string {
	if runtime.GOOS == "windows" { // a name cannot have a colon there, so containerd drops it
		registry = strings.ReplaceAll(registry, ":", "")
	}
	return filepath.Join(c.dir(), registry, hostsfile.Name)
}

// logIn requests the root of the registry's API, which needs a login but no permission for an image.
func (c Checker) logIn(ctx context.Context, target name.Registry, creds authn.AuthConfig) error {
	direct, plain, err := hostsfile.Direct(ctx, c.dir(), target.RegistryStr())
	if errors.Is(err, fs.ErrPermission) { // the settings of a node can be only for root
		direct, plain, err = http.DefaultTransport, false, nil
	}
	if err != nil {
		return err
	}
	if !plain {
		direct = onlyTLS{direct}
	} else if target, err = name.NewRegistry(target.RegistryStr(), name.Insecure); err != nil {
		return err
	}
	challenge, err := transport.Ping(ctx, target, direct)
	if err != nil {
		return err
	}
	if strings.EqualFold(challenge.Scheme, "bearer") && creds.RegistryToken == "" {
		if creds.RegistryToken, err = fetchToken(ctx, target, *challenge, creds, direct); err != nil {
			return err
		}
	}
	// Without a challenge, the transport sends the token or the password as it is, and only to the registry.
	authenticated, err := transport.FromToken(target, authn.FromConfig(creds), direct, &transport.Challenge{}, nil)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, schemeOf(*challenge)+"://"+target.RegistryStr()+"/v2/", http.NoBody)
	if err != nil {
		return err
	}
	resp, err := (&http.Client{Transport: authenticated}).Do(req)
	if err != nil {
		return err
	}
	return errors.Join(transport.CheckError(resp, http.StatusOK), resp.Body.Close())
}

// schemeOf returns the scheme with which a registry has answered.
func schemeOf(challenge transport.Challenge) string {
	if challenge.Insecure {
		return "http"
	}
	return "https"
}

// fetchToken gets a token from the server that the challenge of a registry names. The library refuses a private address
// other than that of the registry, but the token server of a company often has one, and the pulls of nodes accept it. So the
// library gets that server as the registry. direct decides whether the request needs TLS.
func fetchToken(ctx context.Context, target name.Registry, challenge transport.Challenge, creds authn.AuthConfig, direct http.RoundTripper) (string, error) {
	realm, err := url.Parse(challenge.Parameters["realm"])
	if err != nil {
		return "", err
	}
	server, err := name.NewRegistry(realm.Host)
	if err != nil {
		return "", err
	}
	if realm.Host == target.RegistryStr() { // behind a proxy that terminates TLS, a registry can name itself with HTTP
		realm.Scheme = schemeOf(challenge)
		challenge.Parameters["realm"] = realm.String()
	}
	challenge.Insecure = true
	token, err := transport.Exchange(ctx, server, authn.FromConfig(creds), direct, nil, &challenge)
	if err != nil {
		return "", err
	}
	return cmp.Or(token.AccessToken, token.Token), nil
}

// errNoTLS is the error of onlyTLS.
var errNoTLS = errors.New("a login is not sent without TLS")

// onlyTLS refuses requests without TLS. The library would send them to private addresses and to names in .localhost, and
// wherever a registry sends it for a token.
type onlyTLS struct{ http.RoundTripper }

func (t onlyTLS) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Scheme == "https" {
		return t.RoundTripper.RoundTrip(req)
	}
	if req.Body != nil {
		_ = req.Body.Close() // it is in memory
	}
	return nil, errNoTLS
}
