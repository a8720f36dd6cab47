// Package registry reads the credentials of an image's registry from the user's Docker
// configuration: from the file itself or from a credential helper. It can also ask the
// registry whether it accepts credentials.
//
// It stores and writes nothing. The caller sends the credentials to the swarm once.
//
// Invariant: only the image's own registry is looked up, and no error quotes a
// credential.
package registry

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"unicode/utf8"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/textfile"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Find returns the credentials for a registry from the Docker configuration of the
// current user (DOCKER_CONFIG, or ~/.docker). It returns nil if there are none. ctx
// limits the wait for a credential helper, which may prompt the user.
func Find(ctx context.Context, registry string) (*modelv1.RegistryAuth, error) {
	target, err := name.NewRegistry(registry)
	if err != nil {
		return nil, fmt.Errorf("credentials for registry %s: %w", registry, err)
	}
	type answer struct {
		found *authn.AuthConfig
		err   error
	}
	// A credential helper cannot be cancelled. One that hangs is left running until this
	// command exits.
	answers := make(chan answer, 1)
	go func() {
		found, err := lookUp(ctx, target)
		answers <- answer{found, err}
	}()
	select {
	case a := <-answers:
		if a.err != nil {
			return nil, iostreams.WithHint(fmt.Errorf("credentials for registry %s: %w", registry, a.err), hint(registry, a.err))
		}
		return auth(registry, a.found), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// hint returns what to do about an error of lookUp.
func hint(registry string, err error) string {
	syntax, ok := errors.AsType[*json.SyntaxError](err)
	if !ok {
		return fmt.Sprintf("log in again with \"docker login %s\", or omit --with-registry-auth", registry)
	}
	text, _ := os.ReadFile(configFile())
	// Editors on Windows begin a file with a byte order mark or save it as UTF-16. Docker does not read
	// such a configuration either.
	if len(text) > 0 && text[0] >= utf8.RuneSelf && !bytes.HasPrefix(text, []byte(textfile.NoBreakSpace)) {
		return "save this file as UTF-8 without a byte order mark"
	}
	read := min(int(syntax.Offset), len(text))
	line, fault := 1+bytes.Count(text[:read], []byte("\n")), "it must be JSON, without comments"
	if read > 0 && bytes.HasPrefix(text[read-1:], []byte(textfile.NoBreakSpace)) {
		fault = textfile.NoBreakSpaceFault("JSON")
	}
	return fmt.Sprintf("correct line %d of this file; %s", line, fault)
}

// configFile returns the path of the Docker configuration.
func configFile() string {
	dir := os.Getenv("DOCKER_CONFIG")
	if dir == "" {
		dir = filepath.Join(homeDir(), ".docker")
	}
	return filepath.Join(dir, "config.json")
}

// homeDir returns the home of the user, also without HOME, as in a unit of systemd. It is empty if there is none.
func homeDir() string {
	if home, err := os.UserHomeDir(); err == nil {
		return home
	}
	if u, err := user.Current(); err == nil {
		return u.HomeDir
	}
	return ""
}

func lookUp(ctx context.Context, target name.Registry) (*authn.AuthConfig, error) {
	if _, err := os.UserHomeDir(); err != nil && homeDir() != "" { // the library looks only at variables
		if err := os.Setenv("DOCKER_CONFIG", filepath.Dir(configFile())); err != nil {
			return nil, err
		}
	}
	found, err := authn.Resolve(ctx, authn.DefaultKeychain, target)
	if err != nil {
		return nil, err
	}
	return authn.Authorization(ctx, found)
}

// auth converts the credentials into the form that the managers accept.
func auth(registry string, c *authn.AuthConfig) *modelv1.RegistryAuth {
	if *c == (authn.AuthConfig{}) {
		return nil
	}
	return &modelv1.RegistryAuth{
		Registry: registry, Username: c.Username, Password: []byte(c.Password),
		IdentityToken: []byte(c.IdentityToken), RegistryToken: []byte(c.RegistryToken),
	}
}
