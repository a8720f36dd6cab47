package hostsfile

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/remotes/docker/config"

	"github.com/skep-project/skep/internal/textfile/textfiletest"
)

// mirrorOf returns the first host that the resolver contacts for an image of
// registry.test with data as its hosts.toml, and the path of that file.
func mirrorOf(t *testing.T, data string) (host, path string, err error) {
	t.Helper()
	root := t.TempDir()
	path = filepath.Join(root, "registry.test", "hosts.toml")
	if err := errors.Join(os.Mkdir(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(data), 0o600)); err != nil {
		t.Fatal(err)
	}
	hosts, err := Hosts(t.Context(), config.HostOptions{HostDir: config.HostDirFromRoot(root)})("registry.test")
	if err != nil {
		return "", path, err
	}
	return hosts[0].Host, path, nil
}

func TestHostsFileIsUsedOrRejected(t *testing.T) {
	t.Parallel()
	const noBreakSpace = "a no-break space, as in text copied from a web page; TOML needs normal spaces"
	const good = "server = \"https://registry.test\"\n\n[host.\"https://mirror.test\"]\n  capabilities = [\"pull\", \"resolve\"]\n"
	for _, v := range textfiletest.Variants(good) {
		host, path, err := mirrorOf(t, string(v.Data))
		isPlain := v.Cause == "" && strings.Contains(string(v.Data), "\n") && strings.HasPrefix(strings.TrimSpace(string(v.Data)), "server")
		switch {
		case isPlain && (err != nil || host != "mirror.test"):
			t.Errorf("%s: %s, %v; want mirror.test", v.Name, host, err)
		case !isPlain && (err == nil || !strings.HasPrefix(err.Error(), path+": "+v.Cause) || !strings.Contains(err.Error(), "save it as UTF-8")):
			t.Errorf("%s: %v, want the path, %q and the advice to save it as UTF-8", v.Name, err, v.Cause)
		}
	}
	for name, tt := range map[string]struct{ data, want string }{
		"a quote is missing":               {"server = \"https://registry.test\"\n[host.\"https://mirror.test]\n", "line 2: "},
		"a no-break space after a key":     {"server\u00a0= \"https://registry.test\"\n", "line 1: " + noBreakSpace},
		"a no-break space before a value":  {good + "  skip_verify =\u00a0true\n", "line 5: " + noBreakSpace},
		"a no-break space before a key":    {good + "\u00a0 skip_verify = true\n", "line 5: " + noBreakSpace},
		"a no-break space in a host":       {strings.Replace(good, "mirror.test", "mirror.test\u00a0", 1), "line 3: " + noBreakSpace},
		"a no-break space in a capability": {strings.Replace(good, "pull", "pull\u00a0", 1), "line 4: " + noBreakSpace},
		"marks of Markdown":                {"```toml\n" + good + "```\n", "line 1: a mark of Markdown around the file; remove it"},
		"a no-break space in a comment":    {good + "  skip_verify = yes # for\u00a0now\n", "line 5: toml: "},
		"a capability is wrong":            {strings.Replace(good, "pull", "pul", 1), "unknown capability pul"},
		"a time is wrong":                  {good + "  dial_timeout = \"soon\"\n", "soon"},
		"a type is wrong":                  {good + "  skip_verify = \"yes\"\n", "line 5: "},
		"the file is empty":                {"", "the file is empty"},
		"an error with Windows line ends":  {strings.ReplaceAll(good, "\n", "\r\n") + "x", "line 5: "},
	} {
		if host, path, err := mirrorOf(t, tt.data); err == nil || !strings.HasPrefix(err.Error(), path+": ") || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %s, %v; want an error with the path and %q", name, host, err, tt.want)
		}
	}
	if host, _, err := mirrorOf(t, "# no mirrors\n"); err != nil || host != "registry.test" {
		t.Errorf("a file without hosts: %s, %v; want the registry itself", host, err)
	}
}
