package backupspec

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/skep-project/skep/internal/sealed"
)

// MaxLogin limits the login of a store in bytes. A longer one is refused.
const MaxLogin = 64 << 10

// LoginVariables are all that a login may set. Others would let restic run commands, read files or ask further servers.
var LoginVariables = strings.Fields(`
	RESTIC_REST_USERNAME RESTIC_REST_PASSWORD
	AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN AWS_DEFAULT_REGION
	AZURE_ACCOUNT_NAME AZURE_ACCOUNT_KEY AZURE_ACCOUNT_SAS AZURE_ENDPOINT_SUFFIX
	B2_ACCOUNT_ID B2_ACCOUNT_KEY
	OS_AUTH_URL OS_REGION_NAME OS_USERNAME OS_USER_ID OS_PASSWORD OS_USER_DOMAIN_NAME OS_USER_DOMAIN_ID OS_TENANT_ID OS_TENANT_NAME
	OS_PROJECT_NAME OS_PROJECT_DOMAIN_NAME OS_PROJECT_DOMAIN_ID OS_TRUST_ID OS_STORAGE_URL OS_AUTH_TOKEN ST_AUTH ST_USER ST_KEY
	OS_APPLICATION_CREDENTIAL_ID OS_APPLICATION_CREDENTIAL_NAME OS_APPLICATION_CREDENTIAL_SECRET
	HTTP_PROXY HTTPS_PROXY`)

// requiredVariables has lists for each kind of store. A login needs one variable of each list. Without them, restic would ask the
// metadata address of a cloud for the credentials of the host.
var requiredVariables = map[string][][]string{
	"s3":    {{"AWS_ACCESS_KEY_ID"}, {"AWS_SECRET_ACCESS_KEY"}},
	"azure": {{"AZURE_ACCOUNT_NAME"}, {"AZURE_ACCOUNT_KEY", "AZURE_ACCOUNT_SAS"}},
	"b2":    {{"B2_ACCOUNT_ID"}, {"B2_ACCOUNT_KEY"}},
}

// ParseLogin returns the variables in the login of a task for the repository. Its errors do not quote the text.
func ParseLogin(text, repository string) (map[string]sealed.Secret, error) {
	values, err := parseVariables(text, LoginVariables, "a variable of a store, such as AWS_ACCESS_KEY_ID, AWS_DEFAULT_REGION or RESTIC_REST_PASSWORD")
	if err != nil {
		return nil, err
	}
	kind, _, _ := strings.Cut(repository, ":")
	for _, names := range requiredVariables[kind] {
		if !slices.ContainsFunc(names, func(name string) bool { return !values[name].IsZero() }) {
			return nil, fmt.Errorf("%s needs %s", kind, strings.Join(names, " or "))
		}
	}
	return values, nil
}

// parseVariables parses lines NAME=VALUE. It also accepts comments, "export" and quotes around a value, as the guides of stores have
// them. The error for a name that is not allowed asks for wanted.
func parseVariables(text string, allowed []string, wanted string) (map[string]sealed.Secret, error) {
	values := map[string]sealed.Secret{}
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		name, value, found := strings.Cut(strings.TrimPrefix(line, "export "), "=")
		name, value = strings.TrimSpace(name), loginValue(value)
		switch {
		case line == "" || line[0] == '#':
		case !found || strings.ContainsFunc(value, unicode.IsControl):
			return nil, fmt.Errorf("line %d: want NAME=VALUE", i+1)
		case !slices.Contains(allowed, name):
			return nil, fmt.Errorf("line %d: want %s", i+1, wanted)
		default:
			values[name] = sealed.NewSecret([]byte(value))
		}
	}
	return values, nil
}

// loginValue returns the value in the text after "=", without its quotes, its comment, and the white space around it. A comment
// begins only after white space, as in a shell, so a password can contain #.
func loginValue(text string) string {
	const space = " \t\n\f\r"
	if quoted := strings.TrimLeft(text, space); strings.HasPrefix(quoted, `"`) || strings.HasPrefix(quoted, "'") {
		for end := 1; end < len(quoted); end++ {
			rest := quoted[end+1:]
			comment := strings.TrimLeft(rest, space)
			if endsLine := rest == "" || comment != rest && strings.HasPrefix(comment, "#"); quoted[end] == quoted[0] && endsLine {
				return quoted[1:end]
			}
		}
	}
	for i := 1; i < len(text); i++ {
		if text[i] == '#' && strings.IndexByte(space, text[i-1]) >= 0 {
			return strings.TrimSpace(text[:i])
		}
	}
	return strings.TrimSpace(text)
}
