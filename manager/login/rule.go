package login

import (
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/skep-project/skep/internal/claims"
	"github.com/skep-project/skep/internal/faults"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A rule with more claims, or with a longer value in bytes, is refused.
const maxRuleClaims, maxValue = 10, 255

// refusedClaims has the claims that no rule may name, each with the reason.
var refusedClaims = map[string]string{
	"iss": everyToken, "aud": everyToken, "azp": everyToken, "email_verified": "strangers have it too, and a rule on email checks it",
	"name": chosen, "given_name": chosen, "family_name": chosen, "nickname": chosen, "preferred_username": chosen, "nonce": chosen,
}

const (
	everyToken = "every token of the issuer has it"
	chosen     = "people can choose it themselves"
)

// Strangers get tokens from these issuers.
var publicPlatforms = []string{"https://token.actions.githubusercontent.com", "https://gitlab.com"}

var (
	// projectIDs identify a repository of GitHub or GitLab, or its owner, for ever.
	projectIDs = []string{"repository_id", "repository_owner_id", "project_id", "namespace_id"}
	// projectNames contain names that a stranger can take after a rename.
	projectNames = []string{"repository", "repository_owner", "workflow_ref", "job_workflow_ref", "project_path", "namespace_path"}
)

// CheckRule adds the faults of the claims of a rule for an issuer.
func CheckRule(f *faults.List, spec *modelv1.IssuerSpec, rule map[string]string) {
	if len(rule) > maxRuleClaims {
		f.Check(false, "%d claims: at most %d", len(rule), maxRuleClaims)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(rule)) {
		value := rule[name]
		f.Check(isText(name, claims.MaxName) && isText(value, maxValue), "claim %.60q: want a name of 1 to %d and a value of 1 to %d printable characters", name, claims.MaxName, maxValue)
		f.Check(refusedClaims[name] == "", "claim %s: %s", name, refusedClaims[name])
		f.Check(!strings.Contains(strings.TrimSuffix(value, "*"), "*"), "claim %.60s: * may stand only at the end", name)
	}
	f.Check(namesExactly(rule, slices.Collect(maps.Keys(rule))...), "a rule needs one claim without *")
	byName := slices.ContainsFunc(projectNames, func(name string) bool { return rule[name] != "" }) ||
		strings.HasPrefix(rule["sub"], "repo:") || strings.HasPrefix(rule["sub"], "project_path:")
	f.Check(!byName && (!IsForJobs(spec) || !slices.Contains(publicPlatforms, spec.GetUrl())) || namesExactly(rule, projectIDs...), needsID)
}

const needsID = "a rule needs repository_id or repository_owner_id (GitHub), or project_id or namespace_id (GitLab), because a name can pass to a stranger"

func isText(text string, most int) bool {
	return text != "" && len(text) <= most && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
}

// namesExactly reports whether a rule has one of the claims, without a wildcard.
func namesExactly(rule map[string]string, names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return rule[name] != "" && !strings.HasSuffix(rule[name], "*") })
}

// matchingValue returns the first of a claim's values that has the pattern.
func matchingValue(values []string, pattern string) (value string, ok bool) {
	prefix, isPrefix := strings.CutSuffix(pattern, "*")
	for _, v := range values {
		if v == pattern || isPrefix && strings.HasPrefix(v, prefix) {
			return v, true
		}
	}
	return "", false
}

func hasClaims(token claims.Set, rule map[string]string) bool {
	for name, pattern := range rule {
		if _, ok := matchingValue(token[name], pattern); !ok {
			return false
		}
	}
	return true
}

// ownEvents are the events of GitHub that only people with write access start. The runs for others, such as a pull request
// or a comment, can have the ref of the main branch and handle what a stranger wrote.
var ownEvents = []string{"push", "release", "schedule", "workflow_dispatch"}

// ownSources are the same for the pipelines of GitLab. A child pipeline does not show what has started its parent.
var ownSources = []string{"push", "schedule", "web", "api"}

// objection returns why a rule does not allow a token that has its claims, or "".
func objection(token claims.Set, rule map[string]string) string {
	ofGitHub, ofGitLab := token.Has("repository_id"), token.Has("project_id")
	switch {
	case (ofGitHub || ofGitLab) && !namesExactly(rule, projectIDs...):
		return needsID
	case rule["email"] != "" && token.One("email_verified") != "true":
		return "a rule on email needs email_verified=true in the token"
	case ofGitHub && rule["event_name"] == "" && !slices.Contains(ownEvents, token.One("event_name")):
		return "strangers may be able to start a run for this event, so it needs a rule with event_name=" + faults.Truncate(token.One("event_name"))
	case ofGitLab && rule["pipeline_source"] == "" && !slices.Contains(ownSources, token.One("pipeline_source")):
		return "strangers may be able to start a pipeline with this source, so it needs a rule with pipeline_source=" + faults.Truncate(token.One("pipeline_source"))
	case ofGitLab && rule["ref"] != "" && rule["ref_type"] == "" && token.One("ref_type") != "branch":
		return "a tag can have the name of a branch, so its pipeline needs a rule with ref_type=tag"
	}
	return ""
}
