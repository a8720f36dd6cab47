package security

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/durable/durabletest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/testenv"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A secretSet maps descriptions to secrets of a swarm.
type secretSet map[string][]byte

// forms returns the encodings in which a secret may appear.
func forms(secret []byte) [][]byte {
	out := [][]byte{secret, []byte(hex.EncodeToString(secret)), []byte(strings.ToUpper(hex.EncodeToString(secret))), []byte(fmt.Sprintf("%d", secret))}
	for _, e := range []*base64.Encoding{base64.RawStdEncoding, base64.RawURLEncoding} {
		// Base64 depends on the position of the secret in the encoded data.
		for skip := range min(3, len(secret)-12) {
			out = append(out, []byte(e.EncodeToString(secret[skip:len(secret)-(len(secret)-skip)%3])))
		}
	}
	return out
}

// A search finds all encodings of a set of secrets in one pass.
type search struct {
	begins  [1 << 16]bool // indexed by the first two bytes of an encoding
	further map[[4]byte][]form
}

type form struct {
	what  string
	bytes []byte
}

func (ss secretSet) search() *search {
	s := &search{further: map[[4]byte][]form{}}
	for what, secret := range ss {
		for _, f := range forms(secret) {
			s.begins[binary.LittleEndian.Uint16(f)] = true
			s.further[[4]byte(f)] = append(s.further[[4]byte(f)], form{what, f})
		}
	}
	return s
}

// in returns the descriptions of the secrets found in data.
func (s *search) in(data []byte) (found []string) {
	for i := range max(0, len(data)-3) {
		if !s.begins[binary.LittleEndian.Uint16(data[i:])] {
			continue
		}
		for _, f := range s.further[[4]byte(data[i:])] {
			if bytes.HasPrefix(data[i:], f.bytes) {
				found = append(found, f.what)
			}
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// addKey adds a private key as PKCS#8, as PEM and as the bare number.
func (ss secretSet) addKey(t *testing.T, what string, pkcs8 []byte) {
	t.Helper()
	parsed, err := x509.ParsePKCS8PrivateKey(pkcs8)
	if err != nil {
		t.Fatal(err)
	}
	key, ok := parsed.(*ecdsa.PrivateKey)
	if !ok {
		t.Fatalf("%s is a %T", what, parsed)
	}
	number, err := key.Bytes()
	if err != nil {
		t.Fatal(err)
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8})
	ss[what+" in PKCS#8"], ss[what+", the number"], ss[what+" in PEM"] = pkcs8, number, bytes.Split(text, []byte("\n"))[1]
}

func (ss secretSet) addToken(t *testing.T, what, text string) {
	t.Helper()
	token, err := ca.ParseToken(text)
	if err != nil {
		t.Fatal(err)
	}
	ss[what] = token.Secret.Reveal()
	ss[what+" as text"] = []byte(id.ID(token.Secret.Reveal()).String())
}

// managerSecrets returns the secrets that only managers may know.
func (s *swarm) managerSecrets(t *testing.T) secretSet {
	t.Helper()
	ss := secretSet{}
	ss.addKey(t, "the root's key", s.root.key.Reveal())
	ss.addKey(t, "the previous root's key", s.former.key.Reveal())
	unlock, err := sealed.ParseUnlockKey(s.unlock)
	if err != nil {
		t.Fatal(err)
	}
	ss["the unlock key"], ss["the unlock key as text"] = unlock.Reveal(), s.unlock.Reveal()
	resp, err := s.managers[0].control().GetJoinToken(within(t, soon), &controlv1.GetJoinTokenRequest{Role: asManager})
	if err != nil {
		t.Fatal(err)
	}
	ss.addToken(t, "the managers' join token", resp.GetToken())
	keys, _ := s.managers[0].copyKeys(t)
	ring, err := keys.LoadRing()
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range ring.GetKeys() {
		ss[fmt.Sprintf("data key %d", k.GetId())] = k.GetKey()
	}
	return ss
}

// allSecrets returns every kind of secret that a test can create in a swarm.
func (s *swarm) allSecrets(t *testing.T) secretSet {
	t.Helper()
	ss := s.managerSecrets(t)
	worker, err := s.managers[0].control().GetJoinToken(within(t, soon), &controlv1.GetJoinTokenRequest{Role: asWorker})
	if err != nil {
		t.Fatal(err)
	}
	ss.addToken(t, "the workers' join token", worker.GetToken())
	made, _ := s.token(t, &controlv1.CreateTokenRequest{})
	ss.addToken(t, "a created join token", made)
	if _, err := enroll(t, anonymous("127.0.0.21").conn(t, s.managers[1]), made, csrOf(t, newKey(t))); err != nil {
		t.Fatal(err)
	}
	for _, h := range append(slices.Clone(s.managers), s.worker) {
		_, me := h.copyKeys(t)
		pkcs8, err := x509.MarshalPKCS8PrivateKey(me.Key)
		if err != nil {
			t.Fatal(err)
		}
		ss.addKey(t, "the key of "+h.name, pkcs8)
	}
	ss["a service's environment"], ss["a registry's password"] = []byte("a-word-in-the-environment"), []byte("a-word-for-the-registry")
	req := &controlv1.CreateServiceRequest{
		RequestId: requestID(), Spec: &modelv1.ServiceSpec{Name: "keeper", Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}},
		Template:     &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "registry.example.com/app", Env: []string{"WORD=a-word-in-the-environment"}}},
		RegistryAuth: &modelv1.RegistryAuth{Registry: "registry.example.com", Username: "robot", Password: []byte("a-word-for-the-registry")},
	}
	if _, err := s.managers[0].control().CreateService(within(t, soon), req); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_, _ = s.managers[0].control().RemoveService(within(t, soon), &controlv1.RemoveServiceRequest{RequestId: requestID(), Ref: "keeper"}) // the next test does not need the service
	})
	for _, h := range append(slices.Clone(s.managers), s.worker) {
		if err := until(h.name+" to get a task", func() error {
			resp, err := s.managers[0].control().ListTasks(within(t, soon), &controlv1.ListTasksRequest{})
			if err == nil && !slices.ContainsFunc(resp.GetTasks(), func(v *controlv1.TaskView) bool { return v.GetNodeName() == h.name }) {
				err = fmt.Errorf("there are %d tasks", len(resp.GetTasks()))
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	return ss
}

// writtenFiles returns every file that the daemons wrote, with its contents.
func (s *swarm) writtenFiles(t *testing.T) map[string][]byte {
	t.Helper()
	all := make(map[string][]byte)
	for _, dir := range []string{s.dir, s.run} {
		files, err := durabletest.Files(dir)
		if err != nil {
			t.Error(err)
		}
		for path, data := range files {
			all[path] = bytes.TrimRight(data, "\x00") // log files are preallocated with zeros
		}
	}
	return all
}

// TestSecretsInFilesAndProcesses searches for every secret of the swarm in the daemons' files,
// their debug logs, the arguments and environment of their processes, the audit trail and
// the output of info.
func TestSecretsInFilesAndProcesses(t *testing.T) {
	testenv.Need(t, testenv.Root) // a daemon is not dumpable, so its files in /proc belong to root
	s := sharedSwarm(t)
	l := s.allSecrets(t).search()
	files := 0
	look := func(path string, data []byte) {
		files++
		for _, what := range l.in(data) {
			t.Errorf("%s is in %s", what, path)
		}
	}
	for path, data := range s.writtenFiles(t) {
		look(path, data)
		if info, err := os.Stat(path); err == nil && info.Mode().Perm()&0o077 != 0 && strings.Contains(path, "/keys/") {
			t.Errorf("%s is readable by other users: %v", path, info.Mode())
		}
	}
	if files < 4*8 {
		t.Errorf("searched only %d files, want at least 32", files)
	}
	for _, process := range s.processes(t) {
		for _, name := range []string{"cmdline", "environ"} {
			if data, err := os.ReadFile(filepath.Join(process, name)); err == nil { // otherwise the process has ended
				look(filepath.Join(process, name), data)
			}
		}
	}
	for _, args := range [][]string{{"info", "--format", "json"}, {"node", "ls", "--format", "json"}, {"service", "inspect", "keeper"}, {"swarm", "token", "ls", "--format", "json"}, {"audit", "ls"}, {"events", "--since", "1h", "--until", "0s"}} {
		out, err := s.managers[0].ctl(args...)
		if err != nil {
			t.Error(err)
		}
		found := l.in([]byte(out))
		if args[0] == "service" {
			// Every user who can read services can see this, as the threat model states.
			const env = "a service's environment"
			if !slices.Contains(found, env) {
				t.Error("the search does not find a secret that is in the output")
			}
			found = slices.DeleteFunc(found, func(what string) bool { return what == env })
		}
		for _, what := range found {
			t.Errorf("ctl %s shows %s", strings.Join(args, " "), what)
		}
	}
}

// processes returns the directories in /proc of the processes that run the program of the daemons. The environment of other processes
// of the machine is not read.
func (s *swarm) processes(t *testing.T) (found []string) {
	t.Helper()
	program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", s.managers[0].pid()))
	if err != nil {
		t.Fatal(err)
	}
	all, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		t.Fatal(err)
	}
	for _, process := range all {
		if runs, err := os.Readlink(filepath.Join(process, "exe")); err == nil && runs == program { // an error: it has ended, or belongs to another user
			found = append(found, process)
		}
	}
	if want := len(s.managers) + 1; len(found) < want { // and the worker; other tests have ended the hosts that they added
		t.Fatalf("found %d processes of %d daemons", len(found), want)
	}
	return found
}

// TestWorkerMemoryHasNoManagerSecrets checks that an attacker who reads a worker's memory finds
// none of the managers' secrets.
func TestWorkerMemoryHasNoManagerSecrets(t *testing.T) {
	s := sharedSwarm(t)
	l := s.managerSecrets(t).search()
	found, err := l.inMemory(s.managers[0].pid())
	if os.IsPermission(err) {
		testenv.Lacks(t, "the right to read the memory of processes")
	}
	if err != nil || len(found) == 0 {
		t.Fatalf("found %d secrets in a manager's memory, %v; want some, to prove that the search works", len(found), err)
	}
	found, err = l.inMemory(s.worker.pid())
	if err != nil {
		t.Fatal(err)
	}
	for _, what := range found {
		t.Errorf("a worker's memory contains %s", what)
	}
}

// inMemory returns the secrets found in the memory of a process.
func (s *search) inMemory(pid int) ([]string, error) {
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		return nil, err
	}
	mem, err := os.Open(fmt.Sprintf("/proc/%d/mem", pid))
	if err != nil {
		return nil, err
	}
	defer mem.Close()
	var found []string
	for line := range strings.Lines(string(maps)) {
		var from, to int64
		var how string
		if _, err := fmt.Sscanf(line, "%x-%x %s", &from, &to, &how); err != nil || !strings.HasPrefix(how, "rw") || to-from > 1<<30 {
			continue
		}
		data := make([]byte, to-from)
		n, err := mem.ReadAt(data, from)
		if err != nil && n == 0 {
			continue // a kernel process, or one that has ended
		}
		found = append(found, s.in(data[:n])...)
	}
	slices.Sort(found)
	return slices.Compact(found), nil
}

// TestCrashLeavesNoCoreDump crashes a daemon with GOTRACEBACK=crash, which normally writes a
// core dump. There must be none.
func TestCrashLeavesNoCoreDump(t *testing.T) {
	testenv.Slow(t)
	dir, err := os.MkdirTemp("", "skep") // short, because a socket's path is limited to 108 bytes
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	const cores = "ulimit -c unlimited 2>/dev/null; "
	start := func(script string) *exec.Cmd {
		cmd := exec.Command("sh", "-c", cores+script)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOTRACEBACK=crash")
		if err := startProcess(cmd); err != nil {
			t.Fatal(err)
		}
		return cmd
	}
	dumped := func(cmd *exec.Cmd) bool {
		_ = cmd.Wait() // the test examines how the process died
		status, ok := cmd.ProcessState.Sys().(syscall.WaitStatus)
		if !ok || !status.Signaled() {
			t.Fatalf("%v ended with %v, want killed by a signal", cmd.Args, cmd.ProcessState)
		}
		return status.CoreDump()
	}
	if !dumped(start("kill -ABRT $$")) {
		testenv.Lacks(t, "a kernel that writes core dumps")
	}
	daemon := start(fmt.Sprintf("exec ctl daemon --state-dir %[1]s/s --run-dir %[1]s/r --hostname crash --containerd %[1]s/none.sock", dir))
	err = until("the daemon", func() error { _, err := os.Stat(filepath.Join(dir, "r", "ctl.sock")); return err })
	if err == nil {
		err = daemon.Process.Signal(syscall.SIGQUIT)
	}
	if err != nil {
		_ = daemon.Process.Kill()
		t.Fatal(err)
	}
	if dumped(daemon) {
		t.Error("the daemon left a core dump")
	}
}
