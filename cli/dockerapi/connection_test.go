package dockerapi_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// dial connects to the server over a unix socket. The server serves until the end of the test.
func (c client) dial() *net.UnixConn {
	c.Helper()
	dir, err := os.MkdirTemp("", "skep") // short, because a socket's path is limited to 107 bytes
	if err != nil {
		c.Fatal(err)
	}
	c.Cleanup(func() { _ = os.RemoveAll(dir) })
	address := &net.UnixAddr{Name: filepath.Join(dir, "docker.sock"), Net: "unix"}
	l, err := net.ListenUnix("unix", address)
	if err != nil {
		c.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- c.server.Serve(c.Context(), l) }()
	c.Cleanup(func() {
		if err := <-served; err != nil { // the context has ended
			c.Errorf("serving ended with %v", err)
		}
	})
	conn, err := net.DialUnix("unix", nil, address)
	if err != nil {
		c.Fatal(err)
	}
	c.Cleanup(func() { _ = conn.Close() })
	return conn
}

// TestAProgramEndsWithItsClient closes first the input, after which the program continues, and then the connection.
func TestAProgramEndsWithItsClient(t *testing.T) {
	t.Parallel()
	s := clitest.InRealTime(t, clitest.Config{})
	s.AddPing("")
	asked, ended := make(chan struct{}), make(chan struct{})
	s.Containers.Programs = map[string]clitest.Program{"sleep": func(ctx context.Context, p *clitest.Process) int32 {
		defer close(ended)
		for range asked {
			fmt.Fprint(p.Stdout, "here")
		}
		<-ctx.Done()
		return 137
	}}
	c := newClient(s)
	conn := c.dial()
	output := c.start(c.createExec(`{"AttachStdout":true,"AttachStderr":true,"Cmd":["sleep","1d"]}`), conn)
	if err := conn.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		asked <- struct{}{}
		frame := make([]byte, len("........here"))
		if _, err := io.ReadFull(output, frame); err != nil || string(frame[8:]) != "here" {
			t.Fatalf("after the end of the input: %q, %v", frame, err)
		}
	}
	close(asked)
	if err := conn.Close(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-ended:
	case <-time.After(10 * time.Second):
		t.Error("the program still runs 10 seconds after its client has disconnected")
	}
}

// TestManagersRefuseChangesOfAReader checks that the server leaves the refusal to the managers, which record it, and
// does nothing for the client before.
func TestManagersRefuseChangesOfAReader(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.AddPing("")
		for path, method := range map[string]string{"/services/create": "CreateService", "/services/ping/update?version=1": "UpdateService", "/containers/ping.1/exec": "Exec"} {
			s.ForgetCalls()
			s.Fail(method, rpc.Errorf(errdefs.ErrPermissionDenied, "the role operator is required"))
			c := newClient(s, func(c *dockerapi.Config) { c.Role = modelv1.UserRole_USER_ROLE_VIEWER })
			c.refused(c.send("POST", path, "no JSON", nil), 403, "the role operator is required")
			if !slices.Equal(s.Calls(), []string{method}) {
				s.Errorf("%s: calls %v, want only %s", path, s.Calls(), method)
			}
		}
	})
}
