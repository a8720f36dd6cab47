package registry_test

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/registry"
)

// configure creates a Docker configuration for this process. helpers maps the names of
// credential helpers to shell scripts.
func configure(t *testing.T, config string, helpers map[string]string) {
	t.Helper()
	dir := t.TempDir()
	for name, script := range helpers {
		if err := os.WriteFile(filepath.Join(dir, "docker-credential-"+name), []byte("#!/bin/sh\n"+script), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "config.json"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("DOCKER_CONFIG", dir)
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

func TestStoredCredentialsAreFound(t *testing.T) {
	both := func(user, secret string) string {
		return base64.StdEncoding.EncodeToString([]byte(user + ":" + secret))
	}
	configure(t, fmt.Sprintf(`{
		"auths": {
			"https://index.docker.io/v1/": {"auth": %q},
			"r.test:5000": {"auth": %q},
			"token.test": {"auth": %q, "identitytoken": "long"},
			"bearer.test": {"registrytoken": "bearer"}
		},
		"credHelpers": {"helped.test": "good", "idtoken.test": "token", "logged-out.test": "empty"}
	}`, both("hub", "p1"), both("bee", "p:2"), both("bee", "")), map[string]string{
		"good":  `read host; echo "{\"Username\":\"helped\",\"Secret\":\"for $host\"}"`,
		"token": `echo '{"Username":"<token>","Secret":"refresh"}'`,
		"empty": `echo "credentials not found in native keychain"; exit 1`,
	})
	for host, want := range map[string]string{
		"docker.io": "hub/p1//", "r.test:5000": "bee/p:2//", "token.test": "bee//long/", "bearer.test": "///bearer",
		"helped.test": "helped/for helped.test//", "idtoken.test": "//refresh/",
		"logged-out.test": "none", "r.test": "none", "elsewhere.test": "none",
	} {
		auth, err := registry.Find(t.Context(), host)
		got := "none"
		if auth != nil {
			got = fmt.Sprintf("%s/%s/%s/%s", auth.GetUsername(), auth.GetPassword(), auth.GetIdentityToken(), auth.GetRegistryToken())
		}
		if err != nil || got != want || auth != nil && auth.GetRegistry() != host {
			t.Errorf("%s: %s (for %q), %v; want %s", host, got, auth.GetRegistry(), err, want)
		}
	}
}

func TestAFaultyConfigurationIsNamedWithItsCause(t *testing.T) {
	const config = "{\n\"auths\": {\"r.test\": {\"auth\": \"YmVlOmhvbmV5\"}}\n}"
	const encoding, syntax = "save this file as UTF-8 without a byte order mark", "correct line %d of this file"
	for name, tt := range map[string]struct{ text, want string }{
		"byte order mark": {"\ufeff" + config, encoding},
		"UTF-16":          {"\xff\xfe{\x00}\x00", encoding},
		"comment":         {"// mine\n" + config, fmt.Sprintf(syntax, 1)},
		"Markdown":        {"```\n" + config + "\n```", fmt.Sprintf(syntax, 1)},
		"no-break space":  {strings.Replace(config, ": {", ":\u00a0{", 1), "correct line 2 of this file; a no-break space, as in text copied from a web page; JSON needs normal spaces"},
		"first character": {"\u00a0" + config, "correct line 1 of this file; a no-break space"},
		"trailing comma":  {strings.Replace(config, "}}\n", "}},\n", 1), fmt.Sprintf(syntax, 3)},
	} {
		t.Run(name, func(t *testing.T) {
			configure(t, tt.text, nil)
			_, err := registry.Find(t.Context(), "r.test")
			var said strings.Builder
			iostreams.Report(&said, err, nil)
			if err == nil || !strings.Contains(said.String(), "config.json") || !strings.Contains(said.String(), tt.want) {
				t.Errorf("%q; want the file and %q", said.String(), tt.want)
			}
		})
	}
}

func TestErrorsContainNoCredentials(t *testing.T) {
	for want, config := range map[string]string{
		"config.json":               `{"auths": {"r.test": {"auth": "hunter2`,
		"base64":                    `{"auths": {"r.test": {"auth": "hunter2!"}}}`,
		"docker-credential-nowhere": `{"credHelpers": {"r.test": "nowhere"}}`,
		"the keychain is locked":    `{"credsStore": "locked"}`,
	} {
		t.Run(want, func(t *testing.T) {
			configure(t, config, map[string]string{"locked": `echo "the keychain is locked"; exit 1`})
			auth, err := registry.Find(t.Context(), "r.test")
			if err == nil || auth != nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%v, %v; want an error with %q and without credentials", auth, err, want)
			}
		})
	}
}

func TestFindReturnsWhileAHelperHangs(t *testing.T) {
	gate := filepath.Join(t.TempDir(), "gate")
	if err := unix.Mkfifo(gate, 0o600); err != nil {
		t.Fatal(err)
	}
	configure(t, `{"credsStore": "slow"}`, map[string]string{"slow": "exec cat <" + gate})
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if _, err := registry.Find(ctx, "r.test"); !errors.Is(err, context.Canceled) {
		t.Errorf("error %v, want context.Canceled", err)
	}
	open, err := os.OpenFile(gate, os.O_WRONLY, 0) // blocks until the helper opens the other end
	if err != nil {
		t.Fatal(err)
	}
	if err := open.Close(); err != nil {
		t.Fatal(err)
	}
}
