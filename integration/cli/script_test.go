// Package cli runs ctl in testscript tests and checks its output.
//
// It owns the scripts under testdata and their commands. Those under words use a
// simulated swarm (cli/clitest). Those under mission and daemon start real daemons without a
// container runtime, so that they run anywhere.
package cli

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/skep-project/skep/cli"
	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/integration/internal/freeport"
	"github.com/skep-project/skep/integration/internal/rundir"
	"github.com/skep-project/skep/internal/testenv"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	readyTimeout   = 30 * time.Second // until a daemon responds
	scriptsTimeout = 8 * time.Minute  // until all scripts have ended
)

func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) != "ctl" { // the tests, not a command of a script
		if code, ran := runInNamespace(); ran {
			os.Exit(code)
		}
		if os.Getenv(inNamespace) != "" {
			if err := enableLoopback(); err != nil {
				fmt.Fprintln(os.Stderr, "turn on the loopback interface:", err)
				os.Exit(1)
			}
		}
	}
	testscript.Main(m, map[string]func(){"ctl": func() {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		code := cli.Main(ctx, os.Args, cli.ProcessStreams())
		stop()
		os.Exit(code)
	}})
}

// TestSimulatedSwarm runs each script with a new simulated swarm of three managers and a worker.
func TestSimulatedSwarm(t *testing.T) {
	t.Parallel()
	testscript.Run(t, testscript.Params{
		Dir:                 "testdata/words",
		RequireExplicitExec: true,
		Setup: func(env *testscript.Env) error {
			env.Setenv("CTL_HOST", "unix://"+simulatedSwarm(t))
			return nil
		},
	})
}

// simulatedSwarm starts a swarm with the managers dev01 to dev03, the worker dev10 and the service ping. It returns its socket.
func simulatedSwarm(t *testing.T) string {
	t.Helper()
	s := clitest.InRealTime(t, clitest.Config{Managers: 3, Nodes: 4})
	s.Describe(4, func(d *modelv1.NodeDescription) { d.Hostname = "dev10" })
	s.AddPing("")
	return s.Listen()
}

// TestMission shows what Skep exists for, with daemons of any user on the loopback interface.
func TestMission(t *testing.T) {
	t.Parallel()
	runWithDaemons(t, "testdata/mission")
}

func TestDaemon(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	runWithDaemons(t, "testdata/daemon")
}

// runWithDaemons runs each script in dir with its own daemons. The scripts find free addresses in
// $ADDR, $ADDR2 and $ADDR3, and free ports of these in $PORT, $PORT2 and $PORT3. They
// must stop every daemon that they start; testscript kills the rest.
func runWithDaemons(t *testing.T, dir string) {
	images := newRegistry(t)
	testscript.Run(t, testscript.Params{
		Dir:                 dir,
		RequireExplicitExec: true,
		Deadline:            time.Now().Add(scriptsTimeout),
		Setup: func(env *testscript.Env) error {
			run, err := os.MkdirTemp("", "skep") // short, because a socket's path is limited to 108 bytes
			if err != nil {
				return err
			}
			env.Defer(func() {
				if err := rundir.Remove(t.Context(), run); err != nil {
					t.Errorf("after the daemons of a script: %v", err)
				}
			})
			env.Values[testKey{}] = env.T()
			env.Setenv("RUN", run)
			env.Setenv("GODEBUG", os.Getenv("GODEBUG")) // with fips140=on, all daemons run in FIPS 140-3 mode
			env.Setenv("SKEP_TUNNEL_ONLY", "1")         // the output is the same, whether or not the kernel has WireGuard
			env.Setenv("SKEP_HOSTS_DIR", images.hostsDir)
			env.Setenv("NORUNTIME", filepath.Join(run, "no-containerd.sock"))
			for _, nth := range []string{"", "2", "3"} {
				address, err := freeport.Address("127.0.0.1")
				if err != nil {
					return err
				}
				env.Setenv("ADDR"+nth, address)
				if address, err = freeport.Address("127.0.0.1"); err != nil {
					return err
				}
				_, port, _ := net.SplitHostPort(address)
				env.Setenv("PORT"+nth, port)
			}
			return nil
		},
		Condition: condition,
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"ready": ready, "small": mountSmall, "word": word, "until": until, "page": page, "documented": documented,
			"cut": truncate, "absent": absent, "showcerts": showcerts, "presents": presents,
			"guide": writeGuide, "need": need, "listening": listening, "push": images.push, "issuer": issuer,
			"cosignkey": publicKey(t), "mend": mend, "supply": supply, "admit": admit,
		},
	})
}

func condition(name string) (bool, error) {
	if name == "nowireguard" { // only root makes the kernel load the module
		_, err := os.Stat("/sys/module/wireguard")
		return err != nil && exec.Command("modprobe", "--dry-run", "wireguard").Run() != nil, nil
	}
	return false, fmt.Errorf("unknown condition %q", name)
}

// testKey is the key of a script's test in its values.
type testKey struct{}

// need REQUIREMENT...: is [testenv.Need]. It must come before the first daemon.
func need(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) == 0 {
		ts.Fatalf("usage: need REQUIREMENT...")
	}
	for _, requirement := range args {
		testenv.Need(ts.Value(testKey{}).(testing.TB), testenv.Requirement(requirement))
	}
}

// ready DIR: waits until a daemon responds at DIR/ctl.sock.
func ready(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: ready DIR")
	}
	socket := ts.MkAbs(filepath.Join(args[0], "ctl.sock"))
	retry(ts, "a daemon at "+socket, func() error {
		c, err := net.Dial("unix", socket)
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// listening ADDRESS: waits until a process listens there.
func listening(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: listening ADDRESS")
	}
	retry(ts, "a server at "+args[0], func() error {
		c, err := net.Dial("tcp", args[0])
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// mountSmall DIR SIZE: mounts a file system of SIZE at DIR, to test a full disk.
func mountSmall(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: small DIR SIZE")
	}
	dir := ts.MkAbs(args[0])
	ts.Check(os.MkdirAll(dir, 0o700))
	ts.Check(syscall.Mount("none", dir, "tmpfs", 0, "size="+args[1]))
	ts.Defer(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) }) // otherwise the mount lasts until the next reboot
}

// cut FILE COPY: copies FILE without its last bytes.
func truncate(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: cut FILE COPY")
	}
	text := ts.ReadFile(args[0])
	ts.Check(os.WriteFile(ts.MkAbs(args[1]), []byte(text[:len(text)-20]), 0o600))
}

// word NAME FILE N: sets NAME to the Nth word (from 1) of FILE.
func word(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: word NAME FILE N")
	}
	var n int
	if _, err := fmt.Sscan(args[2], &n); err != nil || n < 1 {
		ts.Fatalf("word: %q is not a position from 1", args[2])
	}
	words := strings.Fields(ts.ReadFile(args[1]))
	if len(words) < n {
		ts.Fatalf("word: %s has only %d words", args[1], len(words))
	}
	ts.Setenv(args[0], words[n-1])
}

// until TEXT COMMAND...: repeats a command until its output contains TEXT. Later stdout
// and stderr commands check the last run.
func until(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until TEXT COMMAND...")
	}
	retry(ts, args[0]+" of "+strings.Join(args[1:], " "), func() error {
		err := ts.Exec(args[1], args[2:]...)
		if out := ts.ReadFile("stdout") + ts.ReadFile("stderr"); !strings.Contains(out, args[0]) {
			return errors.Join(err, errors.New(out))
		}
		return nil
	})
}

func retry(ts *testscript.TestScript, what string, try func() error) {
	var err error
	for end := time.Now().Add(readyTimeout); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if err = try(); err == nil {
			return
		}
	}
	ts.Fatalf("waited %v for %s: %v", readyTimeout, what, err)
}

// showcerts ADDRESS FILE: writes the certificates from a manager's TLS handshake to FILE,
// as PEM.
func showcerts(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: showcerts ADDRESS FILE")
	}
	var b bytes.Buffer
	for _, c := range peerCertificates(ts, args[0]) {
		ts.Check(pem.Encode(&b, &pem.Block{Type: "CERTIFICATE", Bytes: c.Raw}))
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[1]), b.Bytes(), 0o600))
}

// [!] presents ADDRESS FILE: checks that the root in FILE has signed the certificate of a manager.
func presents(ts *testscript.TestScript, neg bool, args []string) {
	roots := x509.NewCertPool()
	if len(args) != 2 || !roots.AppendCertsFromPEM([]byte(ts.ReadFile(args[1]))) {
		ts.Fatalf("usage: presents ADDRESS FILE")
	}
	if _, err := peerCertificates(ts, args[0])[0].Verify(x509.VerifyOptions{Roots: roots}); (err != nil) != neg {
		ts.Fatalf("verify the certificate of %s with %s: error %v, want one: %t", args[0], args[1], err, neg)
	}
}

// peerCertificates returns the chain that a manager sends. The caller verifies it.
func peerCertificates(ts *testscript.TestScript, address string) []*x509.Certificate {
	conn, err := tls.Dial("tcp", address, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
	ts.Check(err)
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates
}
