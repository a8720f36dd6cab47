package security

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/testenv"
)

// TestOpenSSL checks the compatibility with another TLS implementation. OpenSSL must
// accept the managers' certificates, and managers must accept issued certificates. Each
// side must refuse all others.
func TestOpenSSL(t *testing.T) {
	testenv.Need(t, "openssl")
	s := sharedSwarm(t)
	dir, m := t.TempDir(), s.managers[1]
	keep := func(name, kind string, ders ...[]byte) string {
		var text []byte
		for _, der := range ders {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})...)
		}
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	shown, err := m.ctl("swarm", "ca")
	if err != nil {
		t.Fatal(err)
	}
	printed := filepath.Join(dir, "printed.pem")
	if err := os.WriteFile(printed, []byte(shown), 0o600); err != nil {
		t.Fatal(err)
	}
	forged, _ := forgeRoot(t, parse(t, s.root.der))
	another := keep("another.pem", "CERTIFICATE", forged.Raw)
	former := keep("former.pem", "CERTIFICATE", s.former.der)

	// client runs s_client until the manager sends data or closes the connection.
	client := func(args ...string) (text string, spoke bool) {
		t.Helper()
		cmd := exec.Command("openssl", append([]string{"s_client", "-connect", m.addr, "-alpn", "h2", "-ign_eof", "-verify_return_error"}, args...)...)
		out := &clientOutput{accepted: make(chan struct{})}
		cmd.Stdout, cmd.Stderr = out, out
		stdin, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		defer stdin.Close()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() { ended <- cmd.Wait() }()
		select {
		case <-out.accepted:
			_ = cmd.Process.Kill() // it would run until the manager's timeout
			<-ended
			return out.text(), true
		case <-ended:
		case <-time.After(soon):
			_ = cmd.Process.Kill()
			<-ended
			t.Errorf("s_client %s still runs after the timeout: %s", strings.Join(args, " "), out.text())
		}
		return out.text(), false
	}
	worker, _ := s.newWorker(t)
	pkcs8, err := x509.MarshalPKCS8PrivateKey(worker.key)
	if err != nil {
		t.Fatal(err)
	}
	key, cert := keep("worker.key", "PRIVATE KEY", pkcs8), keep("worker.pem", "CERTIFICATE", worker.chain[0])
	alien := s.root.forge(t, ca.Profile{Cluster: id.New(), Node: id.New(), Role: asWorker, Generation: 1})
	alienKey, err := x509.MarshalPKCS8PrivateKey(alien.key)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		what string
		args []string
		let  bool
		says string
	}{
		{"the client trusts the root that ctl prints", []string{"-CAfile", printed}, true, "Verification: OK"},
		{"the client trusts the previous root", []string{"-CAfile", former}, true, "Verification: OK"},
		{"the client trusts another root with the same name", []string{"-CAfile", another}, false, "verify error"},
		{"the client has a worker's certificate", []string{"-CAfile", printed, "-cert", cert, "-key", key}, true, "Verification: OK"},
		{"the client has a certificate of another cluster", []string{"-CAfile", printed, "-cert", keep("alien.pem", "CERTIFICATE", alien.chain[0]), "-key", keep("alien.key", "PRIVATE KEY", alienKey)}, false, "alert bad certificate"},
		{"the client uses TLS 1.2", []string{"-CAfile", printed, "-tls1_2"}, false, "alert protocol version"},
	} {
		text, let := client(tt.args...)
		if let != tt.let || !strings.Contains(text, tt.says) {
			t.Errorf("%s: accepted %v, want %v and %q in the output: %s", tt.what, let, tt.let, tt.says, text)
		}
	}
	// Verify the certificates themselves, with their intermediate certificates.
	for root, ok := range map[string]bool{printed: true, former: true, another: false} {
		out, err := exec.Command("openssl", "verify", "-CAfile", root, "-untrusted", keep("chain.pem", "CERTIFICATE", worker.chain...), cert).CombinedOutput()
		if (err == nil) != ok {
			t.Errorf("openssl verify with %s: %v, %s, want ok %v", filepath.Base(root), err, out, ok)
		}
	}
}

// clientOutput collects the output of s_client. The first HTTP/2 frame shows that the manager
// accepted the client.
type clientOutput struct {
	buf      bytes.Buffer // os/exec writes both outputs from one goroutine, because they are equal
	accepted chan struct{}
	once     bool
}

func (o *clientOutput) Write(p []byte) (int, error) {
	o.buf.Write(p)
	// SETTINGS: type 4, no flags, stream 0.
	if !o.once && bytes.Contains(o.buf.Bytes(), []byte{4, 0, 0, 0, 0, 0}) {
		o.once = true
		close(o.accepted)
	}
	return len(p), nil
}

func (o *clientOutput) text() string { return o.buf.String() }
