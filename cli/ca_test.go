package cli_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var rotationID = clitest.ID("rotation")

// rotating returns a view of a root rotation with four nodes, some of which have renewed.
func rotating(phase modelv1.RootPhase, renewed uint64, left ...*modelv1.RootStraggler) *controlv1.RootView {
	return &controlv1.RootView{
		Certificates: [][]byte{[]byte("root"), []byte("next")}, Now: clitest.Epoch.UnixNano(),
		Rotation: &controlv1.RotationView{
			Id: rotationID, Phase: phase, Target: []byte("next"), StartedAt: clitest.Epoch.UnixNano(), Deadline: clitest.Epoch.Add(24 * time.Hour).UnixNano(),
			OnStraggler: modelv1.StragglerPolicy_STRAGGLER_POLICY_WAIT, By: "uid:0", Nodes: 4, Trusting: 4, Renewed: renewed,
			Behind: uint64(len(left)), Stragglers: left,
		},
	}
}

// finishedRotation returns a view of a finished rotation.
func finishedRotation(outcome modelv1.RootOutcome, left ...*modelv1.RootStraggler) *controlv1.RootView {
	return &controlv1.RootView{
		Certificates: [][]byte{[]byte("next")}, Now: clitest.Epoch.UnixNano(),
		Last: &modelv1.RootRotationEnd{Id: rotationID, Outcome: outcome, StartedAt: 1, EndedAt: 2, Stragglers: left, LeftBehind: uint64(len(left))},
	}
}

var downNode = &modelv1.RootStraggler{Node: clitest.ID("dev10"), Name: "dev10", Reason: "down since 2026-03-01T11:00:00Z"}

func withRootViews(views ...*controlv1.RootView) *clitest.Swarm {
	s := clitest.ThreeManagers()
	s.Root.Views = views
	return s
}

const (
	inRenew     = modelv1.RootPhase_ROOT_PHASE_RENEW
	done        = modelv1.RootOutcome_ROOT_OUTCOME_DONE
	quarantined = modelv1.RootOutcome_ROOT_OUTCOME_QUARANTINED
	aborted     = modelv1.RootOutcome_ROOT_OUTCOME_ABORTED
)

func TestCAPrintsRootAndRotation(t *testing.T) {
	t.Parallel()
	check(t, clitest.Run(t, clitest.ThreeManagers(), "swarm", "ca"), 0, clitest.PEM([]byte("root")))
	check(t, clitest.Run(t, withRootViews(rotating(inRenew, 3, downNode)), "swarm", "ca"), 0, clitest.PEM([]byte("root"))+clitest.PEM([]byte("next")),
		"ctl: a root rotation is in progress (renew, 3 of 4 nodes have renewed)")
	check(t, clitest.Run(t, withRootViews(finishedRotation(quarantined, downNode)), "swarm", "ca"), 0, clitest.PEM([]byte("next")),
		"ctl: warning: the last root rotation ended without node dev10: down since")
}

func TestRotateFollowsProgress(t *testing.T) {
	t.Parallel()
	views := []*controlv1.RootView{rotating(modelv1.RootPhase_ROOT_PHASE_TRUST, 0), rotating(inRenew, 1, downNode), finishedRotation(done)}
	check(t, clitest.Run(t, withRootViews(views...), "swarm", "ca", "--rotate"), 0, clitest.PEM([]byte("next")),
		"root rotation: distributing the next root to all nodes\n", "  renewed certificates: 1/4\n", "  node dev10: down since 2026-03-01T11:00:00Z\n",
		`save a new one with "ctl swarm backup"`)
	if r := clitest.Run(t, withRootViews(views...), "swarm", "ca", "--rotate", "--quiet"); r.Code != 0 || r.Out+r.Err != "" {
		t.Errorf("with --quiet: got %+v, want exit code 0 and no output", r)
	}
	broken := withRootViews(views...)
	broken.Fail["WatchRoot"] = []error{nil, rpc.Errorf(errdefs.ErrUnavailable, "election in progress")}
	check(t, clitest.Run(t, broken, "swarm", "ca", "--rotate"), 0, clitest.PEM([]byte("next")))
	joined := withRootViews(views...)
	joined.Root.Joined = true
	check(t, clitest.Run(t, joined, "swarm", "ca", "--rotate"), 0, clitest.PEM([]byte("next")), "a root rotation, requested by uid:0, is already in progress; following it")
	check(t, clitest.Run(t, withRootViews(rotating(inRenew, 1, downNode)), "swarm", "ca", "--rotate", "--detach"), 0, "continues in the background")
}

// The managers refuse the former certificate of the last user as soon as they have renewed it.
func TestRotateEndsWithTheRenewedCertificate(t *testing.T) {
	t.Parallel()
	s := withRootViews(finishedRotation(done))
	c := s.RemoteClient(t, modelv1.UserRole_USER_ROLE_ADMIN)
	waiting := rotating(inRenew, 3, &modelv1.RootStraggler{User: clitest.ID("alice"), Name: "alice", Reason: "has not renewed"})
	waiting.Rotation.Target = c.NextRoot
	s.Edit(func(s *clitest.Swarm) { s.Root.Views = []*controlv1.RootView{waiting, finishedRotation(done)} })
	check(t, c.Run("--context", "far", "swarm", "ca", "--rotate"), 0, clitest.PEM([]byte("next")), "  user alice: has not renewed\n")
}

func TestRotateExitCodes(t *testing.T) {
	t.Parallel()
	late := rotating(inRenew, 3, downNode)
	late.Now = late.GetRotation().GetDeadline() - int64(10*time.Millisecond)
	other := rotating(inRenew, 0)
	other.Rotation.Id, other.Rotation.By = clitest.ID("other"), "user:alice"
	first := rotating(inRenew, 3, downNode)
	for name, tt := range map[string]struct {
		views []*controlv1.RootView
		args  []string
		code  int
		want  string
	}{
		"done":                    {views: []*controlv1.RootView{first, finishedRotation(done)}},
		"not all renewed":         {views: []*controlv1.RootView{first, finishedRotation(quarantined, downNode)}, code: 4, want: "the rotation ended, but these nodes or users have not renewed (1): node dev10: down since"},
		"deadline passed":         {views: []*controlv1.RootView{first, late}, code: 5, want: "the deadline has passed, and the rotation still waits for these nodes or users (1): node dev10"},
		"aborted by another user": {views: []*controlv1.RootView{first, finishedRotation(aborted)}, code: 1, want: "the rotation was aborted"},
		"aborted by this command": {views: []*controlv1.RootView{first, finishedRotation(aborted)}, args: []string{"--abort"}},
		"nothing to abort":        {views: []*controlv1.RootView{finishedRotation(done)}, args: []string{"--abort"}, code: 1, want: "no rotation of the root is in progress"},
		"replaced":                {views: []*controlv1.RootView{first, other}, code: 1, want: "the rotation was replaced by another one, requested by user:alice"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if tt.args == nil {
				tt.args = []string{"--rotate"}
			}
			r := clitest.Run(t, withRootViews(tt.views...), append([]string{"swarm", "ca", "--format", "json"}, tt.args...)...)
			check(t, r, tt.code, "", tt.want)
			for line := range strings.Lines(r.Out) {
				var got map[string]any
				if err := json.Unmarshal([]byte(line), &got); err != nil || got["state"] == "" || got["root"] == "" {
					t.Errorf("line %q: %v", line, err)
				}
			}
		})
	}
	r := clitest.Run(t, withRootViews(first, finishedRotation(quarantined, downNode)), "swarm", "ca", "--format", "json", "--rotate")
	want := `"state":"quarantined"`
	if lines := strings.Split(strings.TrimSpace(r.Out), "\n"); !strings.Contains(lines[len(lines)-1], want) || !strings.Contains(r.Out, `"stragglers":[{"kind":"node","id":"`) {
		t.Errorf("got %s, want the final state and the stragglers", r.Out)
	}
}

// TestExternalCAFlag checks that the URL and type of an external CA are given on the
// command line, and its key only in a file.
func TestExternalCAFlag(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	cert, web := write("cert", clitest.PEM([]byte("given"))), write("web", clitest.PEM([]byte("a"))+clitest.PEM([]byte("b")))
	key, bad := write("key", "00112233445566778899aabbccddeeff\n"), write("bad", "5ecre7")
	s := withRootViews(finishedRotation(done))
	s.Root.Views[0].Last.Id = nil
	first := "protocol=cfssl,url=https://one:8888/,cacert=" + web + ",authkey=" + key + ",label=skep"
	r := clitest.Run(t, s, "swarm", "ca", "--rotate", "--detach", "--ca-cert", cert, "--cross-cert", cert, "--external-ca", first, "--external-ca", "protocol=cfssl,url=https://two")
	q := s.Root.Rotate
	if r.Code != 0 || len(q.GetExternal()) != 2 || string(q.GetCross()) != "given" || string(q.GetCertificate()) != "given" || len(q.GetKey()) > 0 {
		t.Fatalf("exit %d: %s; got request %v", r.Code, r.Err, q)
	}
	if at := q.GetExternal()[0]; at.GetUrl() != "https://one:8888" || len(at.GetTrust()) != 2 || string(at.GetTrust()[1]) != "b" || len(at.GetAuthKey()) != 16 || at.GetLabel() != "skep" {
		t.Errorf("got first external CA %v", at)
	}
	for args, want := range map[string]string{
		"swarm ca --rotate --external-ca " + first:                                                     "--external-ca requires --ca-cert",
		"swarm ca --external-ca " + first:                                                              "--external-ca requires --rotate",
		"swarm ca --rotate --ca-cert " + cert + " --ca-key " + key + " --external-ca " + first:         "cannot be used together",
		"swarm ca --rotate --cross-cert " + cert:                                                       "--cross-cert requires --ca-cert",
		"swarm update --external-ca url=https://one":                                                   "protocol=cfssl and url=https://HOST[:PORT] are required",
		"swarm update --external-ca protocol=cfssl":                                                    "protocol=cfssl and url=https://HOST[:PORT] are required",
		"swarm update --external-ca protocol=acme,url=https://one":                                     `protocol "acme": want cfssl`,
		"swarm update --external-ca protocol=cfssl,url=http://one":                                     "without TLS anyone on the network path could sign",
		"swarm update --external-ca protocol=cfssl,url=https://one,url=https://two":                    "url is set twice",
		"swarm update --external-ca protocol=cfssl,url=https://one,key=abc":                            `unknown option "key"`,
		"swarm update --external-ca protocol=cfssl,url=https://one,authkey=" + bad:                     "16 to 64 bytes in hex",
		"swarm update --external-ca protocol=cfssl,url=https://one,authkey=" + filepath.Join(dir, "x"): "no such file",
		"swarm update --external-ca protocol=cfssl,url=https://one,cacert=" + key:                      "no certificate in PEM format",
		"swarm init --external-ca " + first:                                                            "--ca-cert and --external-ca must be used together",
	} {
		r := clitest.Run(t, clitest.ThreeManagers(), strings.Fields(args)...)
		check(t, r, 2, "", want)
		if strings.Contains(r.Err, "5ecre7") || strings.Contains(r.Err, "00112233") {
			t.Errorf("%s: the error contains a key: %s", args, r.Err)
		}
	}
}

func TestRotateFlags(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	cert, key := write("cert", clitest.PEM([]byte("given"))), write("key", "-----BEGIN EC PRIVATE KEY-----\nc2VjcmV0\n-----END EC PRIVATE KEY-----\n")
	s := withRootViews(finishedRotation(done))
	s.Root.Views[0].Last.Id = nil
	if r := clitest.Run(t, s, "swarm", "ca", "--rotate", "--detach", "--deadline", "3h", "--on-straggler", "quarantine", "--cert-expiry", "24h", "--replace"); r.Code != 0 {
		t.Fatalf("exit %d: %s", r.Code, r.Err)
	}
	q := s.Root.Rotate
	if q.GetDeadline() != int64(3*time.Hour) || q.GetOnStraggler() != modelv1.StragglerPolicy_STRAGGLER_POLICY_QUARANTINE || q.GetCertExpiry() != int64(24*time.Hour) || !q.GetReplace() {
		t.Errorf("got request %v", q)
	}
	for args, want := range map[string]string{
		"--rotate --abort":              "cannot be used together",
		"--deadline 1h":                 "--deadline requires --rotate or --abort",
		"--ca-cert x":                   "--ca-cert requires --rotate",
		"--replace":                     "--replace requires --rotate",
		"--rotate --on-straggler shoot": `--on-straggler "shoot": want wait or quarantine`,
		"--rotate --deadline -1h":       "must be greater than 0",
		"--rotate --ca-cert " + cert:    "--ca-cert requires --ca-key or --external-ca, and --ca-key requires --ca-cert",
		"--rotate --ca-cert " + cert + " --ca-key " + key: "cannot parse the ECDSA key",
		"--rotate --ca-cert " + key + " --ca-key " + key:  `want a certificate, got a PEM block of type "EC PRIVATE KEY"`,
		"--rotate --format yaml":                          "--format yaml: want json",
		"surplus":                                         "takes no argument",
	} {
		r := clitest.Run(t, clitest.ThreeManagers(), append([]string{"swarm", "ca"}, strings.Fields(args)...)...)
		check(t, r, 2, "", want)
		if strings.Contains(r.Err, "c2VjcmV0") || strings.Contains(r.Err, "secret") {
			t.Errorf("%s: the error contains a key: %s", args, r.Err)
		}
	}
}
