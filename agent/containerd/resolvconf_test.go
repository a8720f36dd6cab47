package containerd

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/skep-project/skep/agent/exec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestContainersOnTheHostsNetworkFollowItsResolvConf(t *testing.T) {
	t.Parallel()
	r, host := &Runtime{cfg: Config{StateDir: t.TempDir()}}, filepath.Join(t.TempDir(), "resolv.conf")
	const text = "# new\nnameserver 192.0.2.9\nsearch host.example\n"
	cases := []struct {
		task string
		own  *modelv1.DNSConfig
		ns   *exec.NetworkNamespace
		want string // empty: unchanged
	}{
		{"plain", nil, nil, text},
		{"search", &modelv1.DNSConfig{Search: []string{"own.example"}}, nil, "nameserver 192.0.2.9\nsearch own.example\n"},
		{"no-search", &modelv1.DNSConfig{Search: []string{"."}}, nil, "nameserver 192.0.2.9\n"},
		{"networks", nil, &exec.NetworkNamespace{}, ""},
	}
	for i, tt := range cases {
		dir := r.taskDir(tt.task)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		file, err := resolvFile(dir, tt.own, tt.ns)
		if err := errors.Join(err, os.Link(file, filepath.Join(dir, "mounted"))); err != nil {
			t.Fatal(err)
		}
		if before, _ := os.ReadFile(file); tt.want == "" {
			cases[i].want = string(before)
		}
	}
	last := ""
	for _, content := range []string{text + "options rotate timeout:1\n", text, ""} {
		err := os.WriteFile(host, []byte(content), 0o644)
		if err == nil {
			last, err = r.followResolv(host, last)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range cases {
		if got, err := os.ReadFile(filepath.Join(r.taskDir(tt.task), "mounted")); err != nil || string(got) != tt.want {
			t.Errorf("%s: got %q, %v; want %q", tt.task, got, err, tt.want)
		}
	}
}
