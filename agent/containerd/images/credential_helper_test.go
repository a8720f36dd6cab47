package images_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// beeHelper is a credential helper that logs how it is called and runs a script, which is "answer" in
// its directory.
type beeHelper struct {
	*testing.T
	dir string
}

func newBeeHelper(t *testing.T) beeHelper {
	t.Helper()
	h := beeHelper{t, t.TempDir()}
	script := fmt.Sprintf("#!/bin/sh\nread address\necho \"$* $address\" >>%[1]s/calls\n. %[1]s/answer\n", h.dir)
	if err := os.WriteFile(h.path(), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	return h
}

func (h beeHelper) path() string { return filepath.Join(h.dir, "docker-credential-bee") }

func (h beeHelper) answer(script string) {
	h.Helper()
	if err := os.WriteFile(filepath.Join(h.dir, "answer"), []byte(script), 0o600); err != nil {
		h.Fatal(err)
	}
}

func (h beeHelper) calls() string {
	h.Helper()
	data, err := os.ReadFile(filepath.Join(h.dir, "calls"))
	if err != nil {
		h.Fatal(err)
	}
	return string(data)
}

const beeAnswer = `echo '{"ServerURL":"x","Username":"bee","Secret":"honey"}'`

func TestACredentialHelperKnowsTheLogin(t *testing.T) {
	t.Parallel()
	server, helper := privateRegistry(t), newBeeHelper(t)
	host := strings.TrimPrefix(server.URL, "http://")
	img, err := random.Image(64, 1)
	if err != nil {
		t.Fatal(err)
	}
	digest := containerdtest.Push(t, server, "app:1", img, remote.WithAuth(&authn.Basic{Username: "bee", Password: "honey"}))
	dir, printed := t.TempDir(), &bytes.Buffer{}
	r, err := containerd.New(containerd.Config{
		Address: filepath.Join(dir, "no-containerd.sock"), Cluster: id.New(), Node: id.New(), StateDir: dir, HostsDir: dir,
		Log:               slog.New(slog.NewTextHandler(printed, &slog.HandlerOptions{Level: slog.LevelDebug})),
		CredentialHelpers: map[string]string{host: helper.path()}, CredentialHelperEnv: []string{"PATH=/usr/bin:/bin", "AWS_SECRET_ACCESS_KEY=wax", "https_proxy=http://bee:pollen@proxy.test"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })

	expired := &modelv1.RegistryAuth{Registry: host, Username: "wasp", Password: []byte("wax")}
	for _, tt := range []struct {
		name, answer string
		auth         *modelv1.RegistryAuth
		want         string // a part of the error; empty: the digest
	}{
		{"a login", beeAnswer, nil, ""},
		{"with a byte order mark", `printf '\357\273\277'; ` + beeAnswer, nil, ""},
		{"an expired login", `echo '{"Username":"bee","Secret":"wax"}'`, nil, "refuses user bee: the password is wrong or has expired, or the user may not pull from the repository; this login is from the credential helper docker-credential-bee of the node"},
		{"the service has a login", "exit 1", &modelv1.RegistryAuth{Registry: host, Username: "bee", Password: []byte("honey")}, ""},
		{"the service has an expired login", beeAnswer, expired, ""},
		{"the service has an expired login, the helper none", "echo credentials not found in native keychain; exit 1", expired, "refuses user wasp"},
		{"both have an expired login", `echo '{"Username":"bee","Secret":"wax"}'`, expired, `--with-registry-auth SERVICE"; the login from the credential helper docker-credential-bee of the node is refused too`},
		{"the service has a login for another registry", beeAnswer, &modelv1.RegistryAuth{Registry: "other.test", Username: "wasp", Password: []byte("wax")}, ""},
		{"no login", "echo credentials not found in native keychain; exit 1", nil, "refuses access without credentials: no such repository, or it is private; the credential helper docker-credential-bee of the node has no login for it"},
		{"an error", "echo starting; echo no instance role; exit 1", nil, "credential helper docker-credential-bee for registry " + host + `: exit status 1: error output "no instance role"`},
		{"an error with a secret", `echo "bad key $AWS_SECRET_ACCESS_KEY"; exit 1`, nil, "docker-credential-bee for registry " + host + ": exit status 1"},
		{"an error with the password of the proxy", `echo "no answer from $https_proxy" >&2; exit 1`, nil, "docker-credential-bee for registry " + host + ": exit status 1"},
		{"an answer in the error output", `echo '{"username":"bee","secret":"pollen"}' >&2; exit 1`, nil, ": exit status 1"},
		{"an error after the answer", `echo '{"Username":"bee","Secret":"wax"}'; exit 1`, nil, ": exit status 1"},
		{"no JSON", "echo wax", nil, "its answer is not the JSON object"},
		{"endless output", "yes wax", nil, "it prints more than 65536 bytes"},
	} {
		helper.answer(tt.answer)
		got, err := r.ResolveImage(t.Context(), host+"/app:1", tt.auth)
		switch {
		case tt.want == "" && (err != nil || got != host+"/app:1@"+digest):
			t.Errorf("%s: %q, %v; want the digest", tt.name, got, err)
		case tt.want != "" && (!errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), tt.want)):
			t.Errorf("%s: %v, want a rejection with %q", tt.name, err, tt.want)
		}
		if err != nil && (strings.Contains(err.Error(), "wax") || strings.Contains(err.Error(), "pollen")) {
			t.Errorf("%s: the error contains a secret: %v", tt.name, err)
		}
	}
	if calls := helper.calls(); calls != strings.Repeat("get "+host+"\n", 15) {
		t.Errorf("the helper was called with %q, want 15 times get, and the registry as its input", calls)
	}
	if text := printed.String(); strings.Contains(text, "wax") || strings.Contains(text, "honey") {
		t.Errorf("the log contains a secret: %s", text)
	}
}

func TestAPullAsksTheCredentialHelper(t *testing.T) {
	th := newTestHost(t)
	server, helper := privateRegistry(t), newBeeHelper(t)
	host := strings.TrimPrefix(server.URL, "http://")
	containerdtest.Push(t, server, "app:1", containerdtest.Busybox(t, nil), remote.WithAuth(&authn.Basic{Username: "bee", Password: "honey"}))
	r, err := containerd.New(containerd.Config{
		Address: th.Supervisor.Address(), Cluster: th.cluster, Node: th.node, StateDir: filepath.Join(th.Dir, "agent"), HostsDir: th.HostsDir,
		CgroupParent: th.CgroupParent, Log: slog.New(slog.DiscardHandler), CredentialHelpers: map[string]string{host: helper.path()},
	})
	th.must(err)
	t.Cleanup(func() { r.Close() })
	c := r.Task(th.spec(imageTemplate(host + "/app:1")))
	helper.answer("echo expired; exit 1")
	if err := c.Prepare(th.ctx); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), `"expired"`) {
		t.Errorf("Prepare: %v, want a rejection with the message of the helper", err)
	}
	helper.answer(beeAnswer)
	withExpired := th.spec(imageTemplate(host + "/app:1"))
	withExpired.RegistryAuth = &modelv1.RegistryAuth{Registry: host, Username: "bee", Password: []byte("wax")}
	th.must(r.Task(withExpired).Prepare(th.ctx))
	th.must(c.Prepare(th.ctx))
	th.must(r.Task(th.spec(imageTemplate(host + "/app:1"))).Prepare(th.ctx)) // the image is local, and all services of the node may run it
	if calls := helper.calls(); strings.Count(calls, "\n") != 2 {
		t.Errorf("calls %q, want one for each pull", calls)
	}
}

func TestAPublicImageNeedsNoValidLogin(t *testing.T) {
	t.Parallel()
	r, _ := runtimeWithoutContainerd(t)
	for _, tt := range []struct {
		withLogin, without int // the status of the registry
		want               string
	}{
		{http.StatusUnauthorized, http.StatusOK, "@sha256:"},
		{http.StatusForbidden, http.StatusOK, "@sha256:"},
		{http.StatusBadRequest, http.StatusOK, "@sha256:"},
		{http.StatusUnauthorized, http.StatusNotFound, "refuses the token"},
		{http.StatusNotFound, http.StatusOK, "no such image"},
	} {
		image := faultyRegistry(t, randomImage(t, 1, ""), "/", func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
			switch {
			case r.Header.Get("Authorization") != "":
				w.WriteHeader(tt.withLogin)
			case tt.without != http.StatusOK:
				w.WriteHeader(tt.without)
			default:
				registry.ServeHTTP(w, r)
			}
		})
		host, _, _ := strings.Cut(image, "/")
		got, err := r.ResolveImage(t.Context(), image, &modelv1.RegistryAuth{Registry: host, RegistryToken: []byte("wax")})
		if !strings.Contains(fmt.Sprint(got, err), tt.want) {
			t.Errorf("status %d with a login and %d without: %q, %v; want %q", tt.withLogin, tt.without, got, err, tt.want)
		}
	}
}

func TestAFailingHelperHidesNeitherAPublicImageNorARefusedLogin(t *testing.T) {
	t.Parallel()
	public := faultyRegistry(t, randomImage(t, 1, ""), "/", func(w http.ResponseWriter, r *http.Request, registry http.Handler) { registry.ServeHTTP(w, r) })
	publicHost, _, _ := strings.Cut(public, "/")
	privateHost := strings.TrimPrefix(privateRegistry(t).URL, "http://")
	dir, helper := t.TempDir(), newBeeHelper(t)
	helper.answer("echo no instance role; exit 1")
	r, err := containerd.New(containerd.Config{
		Address: filepath.Join(dir, "no-containerd.sock"), Cluster: id.New(), Node: id.New(), StateDir: dir, HostsDir: dir, Log: slog.New(slog.DiscardHandler),
		CredentialHelpers: map[string]string{publicHost: helper.path(), privateHost: helper.path()},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	if _, err := r.ResolveImage(t.Context(), public, nil); err != nil {
		t.Errorf("a public image: %v, want its digest", err)
	}
	_, err = r.ResolveImage(t.Context(), privateHost+"/app:1", &modelv1.RegistryAuth{Registry: privateHost, Username: "wasp", Password: []byte("wax")})
	for _, want := range []string{"refuses user wasp", `"no instance role"`} {
		if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), want) {
			t.Errorf("a private image: %v, want a rejection with %q", err, want)
		}
	}
}
