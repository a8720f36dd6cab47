package backuptask

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/textfile"
)

const (
	// maxLogin limits the login in bytes. A longer one fails the task.
	maxLogin = 64 << 10
	// maxQuote is the number of characters after which an error of restic is cut.
	maxQuote = 400
)

// loginVariables are all that a login may set. Others would let restic run commands, read files or ask further servers.
var loginVariables = strings.Fields(`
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

// A login has the variables for a store by their names.
type login map[string]sealed.Secret

func readLogin(file, repository string) (login, error) {
	text, err := textfile.Read(file, maxLogin)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return parseLogin(string(text), repository)
}

// parseLogin also accepts comments, "export" and quotes around a value, as the guides of stores have them.
func parseLogin(text, repository string) (login, error) {
	const export = "export "
	l := login{}
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		name, value, found := strings.Cut(strings.TrimPrefix(line, export), "=")
		name, value = strings.TrimSpace(name), parseValue(value)
		switch {
		case line == "" || line[0] == '#':
		case !found || strings.ContainsFunc(value, unicode.IsControl):
			return nil, fmt.Errorf("line %d: want NAME=VALUE", i+1)
		case !slices.Contains(loginVariables, name):
			return nil, fmt.Errorf("line %d: want a variable of a store, such as AWS_ACCESS_KEY_ID, AWS_DEFAULT_REGION or RESTIC_REST_PASSWORD", i+1)
		default:
			l[name] = sealed.NewSecret([]byte(value))
		}
	}
	kind, _, _ := strings.Cut(repository, ":")
	for _, names := range requiredVariables[kind] {
		if !slices.ContainsFunc(names, l.has) {
			return nil, fmt.Errorf("%s needs %s", kind, strings.Join(names, " or "))
		}
	}
	return l, nil
}

var (
	// quotedValue matches a value in quotes, and the comment after it.
	quotedValue = lazy.Regexp(`^\s*(?:"(.*?)"|'(.*?)')(?:\s+#.*)?$`)
	// comment begins only after white space, as in a shell, so a password can contain #.
	comment = lazy.Regexp(`\s#.*`)
)

// parseValue returns the value in the text after "=", without its quotes, its comment, and the white space around it.
func parseValue(text string) string {
	if quoted := quotedValue().FindStringSubmatch(text); quoted != nil {
		return quoted[1] + quoted[2]
	}
	return strings.TrimSpace(comment().ReplaceAllString(text, ""))
}

func (l login) value(name string) string { return string(l[name].Reveal()) }

func (l login) has(name string) bool { return l.value(name) != "" }

var (
	secretVariable = lazy.Regexp(`_(KEY|PASSWORD|SECRET|TOKEN|SAS|PROXY)$`)
	// urlQuery matches the part of a URL that can have a signature.
	urlQuery = lazy.Regexp(`\?[^\s"]+`)
)

// quote returns an error of restic as a short line without secrets.
func (l login) quote(text string) string {
	longestFirst := func(a, b string) int { return len(l.value(b)) - len(l.value(a)) }
	for _, name := range slices.SortedFunc(maps.Keys(l), longestFirst) {
		if l.has(name) && secretVariable().MatchString(name) {
			text = strings.ReplaceAll(text, l.value(name), "***")
		}
	}
	words := strings.FieldsFunc(urlQuery().ReplaceAllString(text, ""), func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	return fmt.Sprintf("%.*s", maxQuote, strings.Join(words, " "))
}
