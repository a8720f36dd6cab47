package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/subprocess"
	"github.com/skep-project/skep/internal/textfile"
)

const (
	// helperTimeout limits one run of a credential helper. Some ask a cloud's API.
	helperTimeout = 20 * time.Second
	// maxHelperAnswer limits its answer in bytes. Tokens of clouds have a few thousand.
	maxHelperAnswer = 64 << 10
	// maxHelpers limits how many run at the same time. Further pulls wait.
	maxHelpers = 4
)

// What credential helpers and Docker agree on, see github.com/docker/docker-credential-helpers.
const (
	dockerHubAddress = "https://index.docker.io/v1/"
	tokenUser        = "<token>" // the secret is an identity token
	noCredentials    = "credentials not found in native keychain"
)

// secretName matches the variables whose values are secrets, for example AWS_SECRET_ACCESS_KEY.
var secretName = lazy.Regexp(`(?i)SECRET|TOKEN|PASSWORD|KEY|PROXY`)

// nodeLogin returns the login that the credential helper of this node has for the registry of ref, and no login if there is no
// helper. It asks the helper each time, because credentials can expire.
func (s *Store) nodeLogin(ctx context.Context, ref string) (credentials, error) {
	registry := registryOf(ref)
	program := s.cfg.CredentialHelpers[strings.ToLower(registry)]
	if program == "" {
		return credentials{}, nil
	}
	select {
	case s.helpers <- struct{}{}:
		defer func() { <-s.helpers }()
	case <-ctx.Done():
		return credentials{}, ctx.Err()
	}
	found, err := askHelper(ctx, program, registry, s.cfg.CredentialHelperEnv)
	switch {
	case err != nil && ctx.Err() != nil:
		return credentials{}, fmt.Errorf("pull image %s: %w", ref, ctx.Err())
	case err != nil:
		return credentials{}, registryAway(fmt.Errorf("image %s: %s: %w", shortReference(ref), phrase.CredentialHelper(filepath.Base(program), registry), err))
	}
	return found, nil
}

// askHelper runs a credential helper. The result has no login if the helper has none for the registry.
func askHelper(ctx context.Context, program, registry string, env []string) (credentials, error) {
	address := registry
	if registry == dockerIO {
		address = dockerHubAddress
	}
	out, err := subprocess.Run(ctx, subprocess.Program{
		Args: []string{program, "get"}, Env: env, Stdin: address, Timeout: helperTimeout, MaxOutput: maxHelperAnswer,
	})
	defer clear(out.Stdout)
	c := credentials{helper: filepath.Base(program)}
	if err != nil {
		if strings.TrimSpace(string(out.Stdout)) == noCredentials {
			return c, nil
		}
		return c, fmt.Errorf("%w%s", err, helperMessage(out, env))
	}
	if c.user, c.secret, err = parseHelperAnswer(out.Stdout); err == nil && !c.secret.IsZero() {
		c.host = dockerHost(registry)
	}
	return c, err
}

// errHelperAnswer quotes nothing, because the answer can contain a secret.
var errHelperAnswer = errors.New(`its answer is not the JSON object with "Username" and "Secret" that Docker expects`)

// parseHelperAnswer returns the login in the answer of a credential helper. The secret is empty if there is
// none, and the user is empty if the secret is an identity token.
func parseHelperAnswer(data []byte) (user string, secret sealed.Secret, err error) {
	text, err := textfile.Decode(data)
	defer clear(text)
	var answer struct{ Username, Secret string }
	switch {
	case err != nil || json.Unmarshal(text, &answer) != nil:
		return "", sealed.Secret{}, errHelperAnswer
	case answer.Secret == "":
		return "", sealed.Secret{}, nil
	case answer.Username == tokenUser:
		answer.Username = ""
	}
	return answer.Username, sealed.NewSecret([]byte(answer.Secret)), nil
}

// helperMessage formats the last line that a failed helper has printed as a suffix for an error. Helpers
// print errors to the standard output. It returns "" if the helper has printed a secret.
func helperMessage(out subprocess.Output, env []string) string {
	line := subprocess.LastLine(out.Stderr)
	if line.IsEmpty() {
		line = subprocess.LastLine(out.Stdout)
	}
	printed := string(out.Stdout) + "\n" + string(out.Stderr) // line can have a part of a secret
	secret := strings.Contains(strings.ToLower(printed), `"secret"`) || slices.ContainsFunc(env, func(variable string) bool {
		name, value, _ := strings.Cut(variable, "=")
		return secretName().MatchString(name) && value != "" && strings.Contains(printed, value)
	})
	if secret {
		return ""
	}
	return line.Suffix()
}
