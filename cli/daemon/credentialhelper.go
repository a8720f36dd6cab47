package daemon

import (
	"log/slog"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/imageref"
)

// helperPrefix begins the names of all programs that speak the protocol of Docker's credential helpers.
const helperPrefix = "docker-credential-"

// credentialHelpers parses the values of --registry-helper, REGISTRY=HELPER, into the programs by registry.
func credentialHelpers(values []string) (map[string]string, error) {
	helpers := map[string]string{}
	for _, value := range values {
		registry, helper, found := strings.Cut(value, "=")
		registry, helper = strings.ToLower(strings.TrimSpace(registry)), strings.TrimSpace(helper)
		switch {
		case !found || registry == "" || helper == "":
			return nil, iostreams.UsageError("registry-helper %q: want REGISTRY=HELPER, for example registry.example.com=ecr-login", value)
		case strings.Contains(helper, "/") && !filepath.IsAbs(helper):
			return nil, iostreams.UsageError("registry-helper %q: want the helper as a name in PATH or as an absolute path", value)
		}
		images := imageref.Registry(registry + "/image")
		if images == "" || images != registry && registry != "index.docker.io" {
			return nil, iostreams.UsageError("registry-helper %q: want the registry as in the names of its images, for example registry.example.com:5000 or docker.io", value)
		}
		if helpers[images] != "" {
			return nil, iostreams.UsageError("registry-helper: registry %s has two helpers", images)
		}
		if !filepath.IsAbs(helper) {
			helper = helperPrefix + strings.TrimPrefix(helper, helperPrefix)
		}
		helpers[images] = helper
	}
	return helpers, nil
}

// warnMissingHelpers logs the helpers that are not installed. They can be installed later.
func warnMissingHelpers(log *slog.Logger, helpers map[string]string) {
	for registry, helper := range helpers {
		if _, err := exec.LookPath(helper); err != nil {
			log.Warn("a credential helper is missing, so this node cannot pull images from its registry until it is installed",
				slog.String("registry", registry), slog.Any("err", err))
		}
	}
}

// helperEnv returns the variables of the daemon that credential helpers need: where to find programs and
// files, proxies, and what the tools of the clouds read. systemd sets no HOME for the daemon.
func helperEnv(environ []string) []string {
	names := []string{"PATH", "HOME", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR"}
	prefixes := []string{"AWS_", "AZURE_", "GOOGLE_", "CLOUDSDK_", "GCE_"}
	env := []string{"HOME=/root"}
	for _, variable := range environ {
		name, _, _ := strings.Cut(variable, "=")
		name = strings.ToUpper(name) // the names of proxies are often in lower case
		if slices.Contains(names, name) || slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(name, p) }) {
			env = append(env, variable) // the last value of a name counts
		}
	}
	return env
}
