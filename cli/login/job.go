package login

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/claims"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/oidc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/textfile"
)

const (
	tokenVariable = "SKEP_ID_TOKEN" //nolint:gosec // the name of the variable
	// The runner of GitHub Actions sets these for a job with the permission id-token.
	runnerURLVariable, runnerSecretVariable = "ACTIONS_ID_TOKEN_REQUEST_URL", "ACTIONS_ID_TOKEN_REQUEST_TOKEN" //nolint:gosec // as above
)

// jobToken returns the token of a job, or a zero Secret if the command does not run in one.
func (r *request) jobToken(ctx context.Context, cluster id.ID, key ca.Digest) (sealed.Secret, error) {
	text, isSet := r.s.LookupEnv(tokenVariable)
	switch {
	case !r.taskToken.IsZero():
		return r.taskToken, nil
	case r.tokenFile != "":
		data, err := r.s.ReadText(r.tokenFile, 2*claims.MaxToken)
		if err != nil && looksLikeToken(r.tokenFile) {
			return sealed.Secret{}, iostreams.UsageError("--token-file: want the name of a file, not the token")
		}
		if err != nil {
			return sealed.Secret{}, iostreams.UsageError("--token-file: %v", err)
		}
		return givenToken("--token-file", string(data))
	case isSet:
		return givenToken(tokenVariable, text)
	case r.s.Getenv(runnerURLVariable) != "":
		token, err := r.askRunner(ctx, ca.BoundJobAudience(cluster, key))
		if err != nil {
			return token, fmt.Errorf("login: request a token from GitHub Actions: %w", err)
		}
		return token, nil
	case r.s.Getenv("CI") == "true": // nobody would open the link
		return sealed.Secret{}, iostreams.WithHint(errors.New("login: this job has no ID token"), jobHint(cluster))
	}
	return sealed.Secret{}, nil
}

// maxAddressFile limits the file with the address of a task's swarm, in bytes.
const maxAddressFile = 64 << 10

// useTaskFiles returns the address of the swarm that runs this task, and selects the token of the task. The node keeps both files in
// dir current. The token is never used for an address from the command line, because another swarm could log in with it.
func (r *request) useTaskFiles(dir string) (address string, err error) {
	data, err := r.s.ReadText(filepath.Join(dir, identityspec.LoginAddress), maxAddressFile)
	if err != nil {
		return "", fmt.Errorf("login: read the address of this task's swarm: %w", err)
	}
	if _, hasToken := r.s.LookupEnv(tokenVariable); hasToken || r.tokenFile != "" || r.isPerson() {
		return string(data), nil
	}
	token, err := r.s.ReadText(filepath.Join(dir, identityspec.LoginToken), 2*claims.MaxToken)
	if err != nil {
		return "", iostreams.WithHint(fmt.Errorf("login: read the token of this task: %w", err), "give the token to this user with: ctl service update --identity-opt uid=ID SERVICE")
	}
	r.taskToken, err = givenToken(dir, string(token))
	return string(data), err
}

// withRuleHint replaces the hint of a refusal of the task's own token, whose usual cause is a missing rule.
func (r *request) withRuleHint(err error) error {
	if r.taskToken.IsZero() || !errdefs.IsPermissionDenied(err) {
		return err
	}
	set, _ := claims.OfToken(string(r.taskToken.Reveal())) // givenToken has checked it
	return &iostreams.Error{Code: iostreams.Code(err), Err: err, Hint: "if the service has no rule, an admin adds one with: ctl issuer allow --service " + set.One("service") + " --role ROLE"}
}

func jobHint(cluster id.ID) string {
	return fmt.Sprintf(`on GitHub, give the job the permission "id-token: write"; elsewhere, put a token with the audience %s into %s or --token-file`, ca.JobAudience(cluster), tokenVariable)
}

func looksLikeToken(text string) bool {
	_, err := claims.OfToken(text)
	return err == nil
}

// givenToken checks the form of a token, so that no other secret of the job is sent by mistake.
func givenToken(source, text string) (sealed.Secret, error) {
	text = textfile.TrimToken(text)
	if _, err := claims.OfToken(text); err != nil {
		return sealed.Secret{}, fmt.Errorf("login: the token in %s: %w", source, err)
	}
	return sealed.NewSecret([]byte(text)), nil
}

// askRunner requests a token for an audience from the runner of GitHub Actions.
func (r *request) askRunner(ctx context.Context, audience string) (sealed.Secret, error) {
	ctx, stop := context.WithTimeout(ctx, r.timeout)
	defer stop()
	address, err := url.Parse(r.s.Getenv(runnerURLVariable))
	if err != nil {
		return sealed.Secret{}, errors.New(runnerURLVariable + " is no URL")
	}
	query := address.Query()
	query.Set("audience", audience)
	address.RawQuery = query.Encode()
	web, err := oidc.NewClient(nil, nil)
	if err != nil {
		return sealed.Secret{}, err
	}
	body, err := oidc.Get(ctx, web, address.String(), http.Header{"Authorization": {"Bearer " + r.s.Getenv(runnerSecretVariable)}})
	if err != nil {
		return sealed.Secret{}, err
	}
	var answer struct {
		Value string `json:"value"`
	}
	if json.Unmarshal(body, &answer) != nil || !looksLikeToken(answer.Value) {
		return sealed.Secret{}, errors.New("the answer has no token")
	}
	return sealed.NewSecret([]byte(answer.Value)), nil
}
