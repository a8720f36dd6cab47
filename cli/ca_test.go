package cli_test

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
)

func asPEM(certificates ...[]byte) (text string) {
	for _, der := range certificates {
		text += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	return text
}

// storedRoots returns the trusted roots of the swarm in PEM format.
func storedRoots(s *clitest.Swarm) string {
	return asPEM(s.Snapshot().Cluster().GetRoot().GetCertificates()...)
}

// wantNewRoot checks that a rotation has succeeded, and has printed the only root, which is not the former one.
func wantNewRoot(s *clitest.Swarm, former string, r clitest.Result, stderr ...string) {
	s.Helper()
	root := storedRoots(s)
	if check(s.T, r, 0, root, stderr...); strings.Contains(root, former) {
		s.Errorf("the swarm still trusts its former root: %v", r)
	}
}

// powerOffFor lets node n be Down for a time.
func powerOffFor(s *clitest.Swarm, n byte, d time.Duration) {
	s.PowerOff(n)
	time.AfterFunc(d, func() { s.PowerOn(n) })
}

func TestCAPrintsRootAndRotation(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		first := storedRoots(s)
		shows(s, "swarm ca", first)
		s.PowerOff(4)
		shows(s, "swarm ca --rotate --detach --deadline 1m --on-straggler quarantine", "continues in the background")
		time.Sleep(5 * time.Second)
		if both := storedRoots(s); strings.Count(both, "BEGIN") != 2 {
			s.Fatalf("got the roots %s, want two", both)
		}
		shows(s, "swarm ca", storedRoots(s), "ctl: a root rotation is in progress (renew, 3 of 4 nodes have renewed)")
		time.Sleep(time.Minute)
		wantNewRoot(s, first, s.RunLine("swarm ca"), "ctl: warning: the last root rotation ended without node dev04: down since")
	})
}

func TestRotateFollowsProgress(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		root := storedRoots(s)
		powerOffFor(s, 4, 5*time.Second)
		wantNewRoot(s, root, s.RunLine("swarm ca --rotate"), "root rotation: distributing the next root to all nodes\n", "  renewed certificates: 3/4\n",
			"  node dev04: down since 2026-03-01T12:00:00Z\n", `save a new one with "ctl swarm backup"`)
		if r := s.Want("swarm ca --rotate --quiet", 0); r.Out+r.Err != "" {
			s.Errorf("with --quiet: got %v, want no output", r)
		}

		root = storedRoots(s)
		s.Ctl("swarm ca --rotate --detach")
		wantNewRoot(s, root, s.RunLine("swarm ca --rotate"), "a root rotation, requested by user:uid:"+strconv.Itoa(os.Getuid())+", is already in progress; following it")

		root, messages := storedRoots(s), 0
		clitest.OnAnswer(s, func(*controlv1.WatchRootResponse) error {
			if messages++; messages == 2 {
				return rpc.Errorf(errdefs.ErrUnavailable, "election in progress")
			}
			return nil
		})
		wantNewRoot(s, root, s.RunLine("swarm ca --rotate"))
	})
}

func TestAnInterruptedCommandSaysThatTheManagersContinue(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"swarm ca --rotate", "node rm --compromised --force dev02"} {
		clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
			s.PowerOff(4)
			ctx, interrupt := context.WithCancel(s.Ctx())
			time.AfterFunc(time.Minute, interrupt)
			check(s.T, s.RunIn(ctx, iostreams.Streams{}, strings.Fields(line)...), 1, "", "ctl: interrupted", "hint: the managers continue")
		})
	}
}

func TestARoutineRotationRenewsOnlyAContextThatWasNotJustImported(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		c := s.Client("alice", modelv1.UserRole_USER_ROLE_ADMIN)
		file := filepath.Join(t.TempDir(), "alice.ctx")
		check(s.T, c.Run("context export far "+file), 0, "")
		check(s.T, c.Run("context create runner --from "+file), 0, "runner")
		for _, want := range []uint64{1, 2} {
			check(s.T, c.Run("--context runner swarm rotate"), 0, `"exit_code":0`)
			for u := range s.Snapshot().Users() {
				if got := u.GetCurrent().GetGeneration(); got != want {
					t.Errorf("the certificate has generation %d, want %d", got, want)
				}
			}
			time.Sleep(ca.UserLifetime / 3)
		}
	})
}

func TestAJobWaitsForANodeThatIsOffAndChangesNothingIfAPartIsImpossible(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		token := s.Ctl("swarm join-token -q worker")
		s.Want("swarm rotate --unlock-key-file "+filepath.Join(t.TempDir(), "key")+" tokens unlock-key", 1, "autolock")
		if s.Ctl("swarm join-token -q worker") != token {
			t.Error("a refused job has rotated the tokens")
		}
		powerOffFor(s, 4, 5*time.Minute)
		s.Want("swarm rotate --deadline 1m", 5, "still waits", "dev04")
		time.Sleep(10 * time.Minute)
		shows(s, "swarm ca --format json", `"state":"done"`)
	})
}

func TestAJobExitsWithFourIfItsNewCertificateIsMuchShorter(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		c := s.Client("timer", modelv1.UserRole_USER_ROLE_ROTATOR, func(q *controlv1.CreateUserRequest) { q.Ttl = int64(100 * time.Hour) })
		for u := range s.Snapshot().Users() { // an external CA shortens a certificate in the same way
			u = proto.CloneOf(u)
			u.Meta, u.Ttl = nil, int64(8*time.Hour)
			s.Do(&logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: u}})
		}
		check(s.T, c.Run("--context far swarm rotate"), 4, `"rotated":["tokens","root"],"exit_code":4`, "is shorter than the previous one", "ctl user renew --if-due")
		check(s.T, c.Run("--context far swarm rotate"), 0, `"exit_code":0`)
	})
}

func TestAUserWhomARotationHasLockedOutIsNotShownAsValid(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		s.Client("ann", modelv1.UserRole_USER_ROLE_VIEWER)
		r := s.Want("swarm ca --rotate --on-straggler quarantine --deadline 1m", 4, "user ann", "hint: issue new certificates to users")
		wantNone(s, r, "join these nodes")
		s.Client("bob", modelv1.UserRole_USER_ROLE_VIEWER)
		s.Ctl("swarm ca --rotate")
		shows(s, "user ls --format {{.Name}}:{{.Expires}}", "ann:locked out\nbob:in ")
		shows(s, "user inspect --format {{.Certificate.LockedOut}} ann bob", "true\nfalse\n")
		shows(s, "user inspect --pretty ann", "locked out by a root rotation")
	})
}

// The managers refuse the former certificate of the last user as soon as they have renewed it.
func TestRotateEndsWithTheRenewedCertificate(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		root, c := storedRoots(s), s.Client("alice", modelv1.UserRole_USER_ROLE_ADMIN)
		wantNewRoot(s, root, c.Run("--context far swarm ca --rotate --on-straggler quarantine"), "  user alice: ")
		check(s.T, c.Run("--context far node ls"), 0, "dev04")
	})
}

func TestRotateExitCodes(t *testing.T) {
	t.Parallel()
	// Node dev04 is down, so a rotation waits. Alice acts after five seconds.
	for name, tt := range map[string]struct {
		before, flags, alice string
		returns              bool
		code                 int
		want, state          string
	}{
		"done": {flags: "--rotate", returns: true, state: "done"},
		"not all renewed": {flags: "--rotate --deadline 1m --on-straggler quarantine", code: 4, state: "quarantined",
			want: "the rotation ended, but these nodes or users have not renewed (1): node dev04: down since"},
		"deadline passed":         {flags: "--rotate --deadline 1m", code: 5, want: "the deadline has passed, and the rotation still waits for these nodes or users (1): node dev04"},
		"aborted by another user": {flags: "--rotate", alice: "--abort", code: 1, want: "the rotation was aborted"},
		"aborted by this command": {before: "swarm ca --rotate --detach", flags: "--abort"},
		"nothing to abort":        {flags: "--abort", code: 1, want: "no rotation of the root is in progress"},
		"replaced":                {flags: "--rotate", alice: "--rotate --replace --detach", code: 1, want: "the rotation was replaced by another one, requested by user:alice"},
	} {
		t.Run(name, func(t *testing.T) {
			clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
				s.PowerOff(4)
				var others sync.WaitGroup
				defer others.Wait()
				if tt.before != "" {
					s.Ctl(tt.before)
				}
				if tt.returns {
					others.Go(func() { time.Sleep(5 * time.Second); s.PowerOn(4) })
				}
				if tt.alice != "" {
					c := s.Client("alice", modelv1.UserRole_USER_ROLE_ADMIN)
					others.Go(func() { time.Sleep(5 * time.Second); check(s.T, c.Run("--context far swarm ca "+tt.alice), 0, "") })
				}
				r := s.Want("swarm ca --format json "+tt.flags, tt.code, tt.want)
				var last struct{ State, Root string }
				for line := range strings.Lines(r.Out) {
					if err := json.Unmarshal([]byte(line), &last); err != nil || last.State == "" || last.Root == "" {
						s.Errorf("line %q: %v", line, err)
					}
				}
				if tt.state != "" && (last.State != tt.state || !strings.Contains(r.Out, `"stragglers":[{"kind":"node","id":"`)) {
					s.Errorf("got %s, want the final state %s and the stragglers", r.Out, tt.state)
				}
			})
		})
	}
}

// TestExternalCAFlag checks that the URL and type of an external CA are given on the
// command line, and its key only in a file.
func TestExternalCAFlag(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		dir := s.TempDir()
		write := func(name, text string) string {
			path := filepath.Join(dir, name)
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				s.Fatal(err)
			}
			return path
		}
		cert, web := write("cert", asPEM([]byte("given"))), write("web", asPEM([]byte("a"))+asPEM([]byte("b")))
		key, bad := write("key", "00112233445566778899aabbccddeeff\n"), write("bad", "5ecre7")
		first := "protocol=cfssl,url=https://one:8888/,cacert=" + web + ",authkey=" + key + ",label=skep"
		r := s.RunArgs("swarm", "ca", "--rotate", "--detach", "--ca-cert", cert, "--cross-cert", cert, "--external-ca", first, "--external-ca", "protocol=cfssl,url=https://two")
		q := clitest.Requests[*controlv1.RotateRootRequest](s)[0]
		// The files contain no real certificates, so the manager refuses them.
		if r.Code != 1 || !strings.Contains(r.Err, "malformed certificate") || len(q.GetExternal()) != 2 || string(q.GetCross()) != "given" || string(q.GetCertificate()) != "given" || len(q.GetKey()) > 0 {
			s.Fatalf("exit %d: %s; got request %v", r.Code, r.Err, q)
		}
		if at := q.GetExternal()[0]; at.GetUrl() != "https://one:8888" || len(at.GetTrust()) != 2 || string(at.GetTrust()[1]) != "b" || len(at.GetAuthKey()) != 16 || at.GetLabel() != "skep" {
			s.Errorf("got first external CA %v", at)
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
			r := s.RunLine(args)
			check(s.T, r, 2, "", want)
			if strings.Contains(r.Err, "5ecre7") || strings.Contains(r.Err, "00112233") {
				s.Errorf("%s: the error contains a key: %s", args, r.Err)
			}
		}
	})
}

func TestRotateFlags(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		dir := s.TempDir()
		write := func(name, text string) string {
			path := filepath.Join(dir, name)
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				s.Fatal(err)
			}
			return path
		}
		cert, key := write("cert", asPEM([]byte("given"))), write("key", "-----BEGIN EC PRIVATE KEY-----\nc2VjcmV0\n-----END EC PRIVATE KEY-----\n")
		if r := s.RunLine("swarm ca --rotate --detach --deadline 3h --on-straggler quarantine --cert-expiry 24h --replace"); r.Code != 0 {
			s.Fatalf("exit %d: %s", r.Code, r.Err)
		}
		q := clitest.Requests[*controlv1.RotateRootRequest](s)[0]
		if q.GetDeadline() != int64(3*time.Hour) || q.GetOnStraggler() != modelv1.StragglerPolicy_STRAGGLER_POLICY_QUARANTINE || q.GetCertExpiry() != int64(24*time.Hour) || !q.GetReplace() {
			s.Errorf("got request %v", q)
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
			r := s.RunLine("swarm ca " + args)
			check(s.T, r, 2, "", want)
			if strings.Contains(r.Err, "c2VjcmV0") || strings.Contains(r.Err, "secret") {
				s.Errorf("%s: the error contains a key: %s", args, r.Err)
			}
		}
	})
}
