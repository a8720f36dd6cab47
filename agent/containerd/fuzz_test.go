package containerd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
)

// FuzzHostFiles parses the files of hosts, kernels and shims: a shim's address, a bundle's
// cgroup, counters, name servers.
func FuzzHostFiles(f *testing.F) {
	for _, text := range []string{
		`{"version":3,"address":"unix:///run/containerd/s/abc","protocol":"ttrpc"}`, `{"address":"tcp://1.2.3.4:5","protocol":"ttrpc"}`,
		`{"version":3,"address":"unix:///a","protocol":"grpc"}`, "unix:///run/s\n", `{"linux":{"cgroupsPath":"/skep/a"}}`, `{"linux":null}`, "[",
		"oom_kill 3\n", "low 0\noom_kill x\n",
		"nameserver 192.0.2.53\nsearch a b\noptions ndots:2 rotate\n",
	} {
		f.Add([]byte(text))
	}
	dir, memory := f.TempDir(), filepath.Join(f.TempDir(), "memory.events")
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, at := range []string{filepath.Join(dir, "bootstrap.json"), filepath.Join(dir, "config.json"), memory} {
			if err := os.WriteFile(at, data, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		_, _, _ = shimAddress(dir)
		_ = bundleCgroup(dir)
		if n, ok := counter(memory, "oom_kill"); ok && !strings.Contains(string(data), "oom_kill") {
			t.Errorf("counter of %q = %d, want no value", data, n)
		}
		resolv := resolvConf(string(data), nil, inNetworks)
		if rest, found := strings.CutPrefix(resolv, "nameserver 127.0.0.11\n"); !found || strings.Contains("\n"+rest, "\nnameserver") || !strings.Contains(rest, "ndots:") {
			t.Errorf("resolv.conf from %q = %q, want only its own name server, and ndots", data, resolv)
		}
	})
}

// FuzzExit checks that an exit written to labels is read back unchanged.
func FuzzExit(f *testing.F) {
	f.Add("137", "2026-03-01T12:00:00.5Z", "true")
	f.Add("-1", "", "")
	f.Add("99999999999", "x", "TRUE")
	f.Fuzz(func(t *testing.T, code, at, oom string) {
		e := exitOf(map[string]string{labelCode: code, labelAt: at, labelOOM: oom})
		if e == nil {
			return
		}
		again := exitOf(exitLabels(*e))
		if again == nil || again.Code != e.Code || again.OOM != e.OOM || !again.At.Equal(e.At) && e.At.After(time.Time{}) {
			t.Errorf("labels %q, %q, %q: exit %v is read back as %v", code, at, oom, e, again)
		}
	})
}

// FuzzImageHealth parses the health check of an image. Times and retries are never negative.
func FuzzImageHealth(f *testing.F) {
	for _, text := range []string{
		`{"config":{"Healthcheck":{"Test":["CMD-SHELL","exit 0"],"Interval":5000000000,"Retries":2},"Shell":["/bin/ash","-c"]}}`,
		`{"config":{"Healthcheck":{"Interval":-1,"Timeout":1e9,"Retries":-1}}}`, `{"config":null}`, `[]`,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		h, shell, err := parseImageHealth(data)
		if err != nil {
			return
		}
		check := exec.CompleteHealthCheck(nil, h, shell)
		if check != nil && (len(check.GetTest()) < 2 || check.GetInterval() <= 0 || check.GetTimeout() <= 0 || check.GetStartPeriod() < 0 || check.GetStartInterval() <= 0 || check.GetRetries() == 0) {
			t.Errorf("image %q has the health check %v, want a command and positive values", data, check)
		}
	})
}
