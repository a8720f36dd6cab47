package health

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	atAddress  = modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS
	onLoopback = modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK
)

type server = func(uint16) (net.Conn, error)

func (f *fixture) serve(address, loopback server) {
	f.host.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{DialAddress: address, Dial: loopback} })
}

func status(code int) server { return answers(fmt.Sprintf("HTTP/1.1 %d\r\n\r\n", code)) }

// slow returns a server that sends status 200 after a delay.
func slow(delay time.Duration) server {
	return func(uint16) (net.Conn, error) {
		client, conn := net.Pipe()
		go func() {
			http.ReadRequest(bufio.NewReader(conn))
			conn.SetReadDeadline(time.Now().Add(delay))
			io.Copy(io.Discard, conn)
			io.WriteString(conn, "HTTP/1.1 200\r\n\r\n")
			conn.Close()
		}()
		return client, nil
	}
}

func fails(err error) server { return func(uint16) (net.Conn, error) { return nil, err } }

func TestLoopbackDecidesAProbeUnlessItRefusesTheConnection(t *testing.T) {
	t.Parallel()
	const tooSlow = "unhealthy: the check took longer than 30s: HTTP 80/up?a=b"
	for name, tt := range map[string]struct {
		address, loopback server
		known, want       modelv1.ProbeAnswer
		reason            string
	}{
		"all addresses":                   {address: status(200), loopback: status(200), want: atAddress},
		"only the host name":              {address: status(200), want: atAddress},
		"only loopback":                   {loopback: status(200), want: onLoopback},
		"a path for local callers":        {address: status(403), loopback: status(200), want: atAddress},
		"errors for all but local ones":   {address: status(502), loopback: status(200), want: atAddress},
		"an address that never answers":   {address: answers(""), loopback: status(200), want: atAddress},
		"an address that is known":        {address: fails(io.ErrClosedPipe), loopback: status(200), known: atAddress, want: atAddress},
		"the host's network":              {address: fails(exec.ErrNoAddress), loopback: status(200)},
		"no server in the host's network": {address: fails(exec.ErrNoAddress), reason: "unhealthy: no connection to port 80: connection refused"},
		"a redirect that hides an error":  {address: status(301), loopback: status(503), reason: "unhealthy: status 503 from HTTP 80/up?a=b"},
		"a loopback that never answers":   {address: status(200), loopback: answers(""), reason: tooSlow},
		"a loopback that never accepts":   {address: status(200), loopback: fails(exec.ErrNoConnection), reason: "unhealthy: " + exec.ErrNoConnection.Error()},
		"a slow server":                   {address: slow(29 * time.Second), loopback: slow(29 * time.Second), want: atAddress},
		"a slow server on loopback":       {loopback: slow(29 * time.Second), want: onLoopback},
		"an error only at the host name":  {address: status(500), reason: "unhealthy: status 500 from HTTP 80/up?a=b"},
		"an error only on loopback":       {loopback: status(500), reason: "unhealthy: status 500 from HTTP 80/up?a=b"},
		"a server that never answers":     {address: answers(""), loopback: answers(""), reason: tooSlow},
		"no server":                       {reason: "unhealthy: no connection to port 80: connection refused"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, nil, "")
			f.serve(tt.address, tt.loopback)
			began := time.Now()
			got, err := runProbe(t.Context(), f.agent(), httpProbe(&modelv1.HealthCheck{Timeout: int64(30 * time.Second)}), tt.known)
			if err != nil || got.answer != tt.want || got.reason != tt.reason || got.success != (tt.reason == "") {
				t.Errorf("%s: got %+v, %v; want %v and the reason %q", name, got, err, tt.want, tt.reason)
			}
			if took := time.Since(began); !got.success && took > 30*time.Second {
				t.Errorf("%s: failed after %v, want at most the timeout", name, took)
			}
		})
	}
}

func TestAContainerThatMustBeReachableDoesNotBecomeHealthyOnLoopback(t *testing.T) {
	t.Parallel()
	strict := Config{MustBeReachable: true, Log: discard.Log}
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{Port: 80}}, "")
		f.serve(nil, answers(""))
		got := fmt.Sprint(AwaitHealthy(t.Context(), f.agent(), strict))
		if !strings.HasPrefix(got, "unhealthy: port 80 answers only on loopback") || !strings.HasSuffix(got, "--health-allow-loopback") {
			t.Errorf("got %q, want an error with the cause and the flag", got)
		}
	})
	synctest.Test(t, func(t *testing.T) { // a database that initializes itself on loopback first
		f := newFixture(t, &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{Port: 80}}, "")
		f.serve(nil, answers(""))
		time.AfterFunc(42*time.Second, func() { f.serve(answers(""), answers("")) })
		if err := AwaitHealthy(t.Context(), f.agent(), strict); err != nil {
			t.Errorf("a container that becomes reachable in time: %v", err)
		}
		f.serve(nil, answers(""))
		ctx, stop := context.WithTimeout(t.Context(), time.Hour)
		defer stop()
		if err := AwaitUnhealthy(ctx, f.agent(), strict); ctx.Err() == nil {
			t.Errorf("a container that has been healthy: %v", err)
		}
	})
}

func TestAProbeReadsALargePageToItsEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, conn := net.Pipe()
		written := make(chan error)
		go func() {
			http.ReadRequest(bufio.NewReader(conn))
			_, err := io.WriteString(conn, "HTTP/1.1 200 OK\r\n\r\n"+strings.Repeat("x", 1<<20))
			written <- err
		}()
		get(client, "/")
		client.Close()
		if err := <-written; err != nil {
			t.Errorf("the server got %v, want no error", err)
		}
	})
}
