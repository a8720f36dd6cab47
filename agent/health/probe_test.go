package health

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func httpProbe(h *modelv1.HealthCheck) *modelv1.HealthCheck {
	h.Probe = &modelv1.HealthProbe{Port: 80, HttpPath: "/up?a=b"}
	return h
}

func (f *fixture) setDial(dial func(uint16) (net.Conn, error)) {
	f.host.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{Dial: dial} })
}

// answers returns a server that answers only the request of httpProbe, and leaves the connection open.
func answers(text string) func(uint16) (net.Conn, error) {
	return func(port uint16) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			r, err := http.ReadRequest(bufio.NewReader(server))
			if err == nil && fmt.Sprintln(r.Method, r.Host, port, r.RequestURI) == "GET localhost 80 /up?a=b\n" {
				io.WriteString(server, text)
			}
			io.Copy(io.Discard, server) // synctest reports a connection that stays open
		}()
		return client, nil
	}
}

func TestAProbeJudgesOnlyTheFinalStatusAndQuotesNothing(t *testing.T) {
	t.Parallel()
	const ok, hints = "HTTP/1.1 200 OK\r\n", "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"
	const late = "the check took longer than 30s: HTTP 80/up?a=b"
	for _, tt := range []struct{ answer, want string }{
		{ok, ""},
		{"HTTP/1.0 399\n", ""},
		{"HTTP/1.1 302 Found\r\nLocation: /other\r\n\r\n", ""},
		{ok + strings.Repeat("x", 1<<20), ""},
		{"HTTP/1.1 100 Continue\r\n\r\n" + hints + ok, ""},
		{hints + "HTTP/1.1 400 Bad\r\n", "status 400 from HTTP 80/up?a=b"},
		{"HTTP/1.1 404 secret\r\n\r\nsecret", "status 404 from HTTP 80/up?a=b"},
		{"HTTP/1.1 101 Switching\r\n\r\n" + ok, "status 101 from HTTP 80/up?a=b"},
		{"", late},
		{hints, late},
		{"HTTP/1.1 200 OK", late},
		{"HTTP/1.1 200 " + strings.Repeat("x", maxAnswer), errNoStatus.Error()},
		{strings.Repeat(hints, 200) + ok, errNoStatus.Error()},
		{"HTTP/1.1 2000\r\n", errNotHTTP.Error()},
		{"secret\n", errNotHTTP.Error()},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, httpProbe(&modelv1.HealthCheck{}), "")
			f.setDial(answers(tt.answer))
			got := ""
			if err := AwaitHealthy(t.Context(), f.agent(), discard); err != nil {
				got = strings.TrimPrefix(err.Error(), "unhealthy: ")
			}
			if got != tt.want {
				t.Errorf("%.60q: got %q, want %q", tt.answer, got, tt.want)
			}
		})
	}
}

func TestOnlyTheContainerCanFailAProbe(t *testing.T) {
	t.Parallel()
	for cause, want := range map[error]error{
		exec.ErrNoConnection:     UnhealthyError("unhealthy: no connection"),
		syscall.EMFILE:           nil,
		exec.ErrUnavailable:      nil,
		context.DeadlineExceeded: nil,
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{Port: 5432}}, "")
			f.setDial(func(uint16) (net.Conn, error) { return nil, cause })
			time.AfterFunc(time.Hour, func() { f.setDial(answers("")) })
			if got := AwaitHealthy(t.Context(), f.agent(), discard); fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("an hour of %q: got %v, want %v", cause, got, want)
			}
		})
	}
}

func TestAPausedContainerFailsNoProbe(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, httpProbe(&modelv1.HealthCheck{Interval: int64(time.Second), Timeout: int64(7 * time.Second), Retries: 1}), "")
		c := paused{f.agent()}
		c.SaveHealth(t.Context(), exec.HealthState{Healthy: true})
		f.setDial(answers("")) // the kernel accepts the connection
		time.AfterFunc(30*time.Second, func() { f.setDial(answers("HTTP/1.1 200\n")) })
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		if err := AwaitUnhealthy(ctx, c, discard); ctx.Err() == nil {
			t.Errorf("got %v, want a healthy container", err)
		}
	})
}

// statesOf returns the stored state after each of a random series of results and restarts of the agent.
func statesOf(t *testing.T, seed uint64, kind func(*modelv1.HealthCheck) *modelv1.HealthCheck) (states []string) {
	r := rand.New(rand.NewPCG(seed, 0))
	f := newFixture(t, kind(&modelv1.HealthCheck{Retries: 1 + r.Uint32N(6), StartPeriod: r.Int64N(3) * int64(time.Minute), Timeout: int64(time.Second)}), "")
	outcomes := []struct {
		script string
		dial   func(uint16) (net.Conn, error)
	}{{"exit 0", answers("HTTP/1.1 200\n")}, {"exit 1", answers("HTTP/1.1 500\n")}, {"exit 7", nil}, {"sleep 1h", answers("")}}
	var m *monitor
	stored, _ := f.agent().Health(t.Context())
	for tick := time.Tick(13 * time.Second); stored.State.Unhealthy == ""; <-tick {
		if m == nil || r.IntN(4) == 0 {
			m = newMonitor(stored)
		}
		next := outcomes[r.IntN(len(outcomes))]
		f.host.SetScript(func(exec.Spec) exectest.Script {
			return exectest.Script{Dial: next.dial, Process: func(exec.ProcessSpec) string { return next.script }}
		})
		if err := m.checkOnce(t.Context(), f.agent()); err != nil {
			t.Fatal(err)
		}
		stored, _ = f.agent().Health(t.Context())
		states = append(states, fmt.Sprint(stored.State.Healthy, stored.State.Failures))
	}
	return states
}

func TestAProbeGivesTheSameStatesAsACommand(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		synctest.Test(t, func(t *testing.T) {
			if got, want := statesOf(t, seed, httpProbe), statesOf(t, seed, command); !slices.Equal(got, want) {
				t.Errorf("seed %d: got %q, want %q", seed, got, want)
			}
		})
	}
}

func FuzzStatus(f *testing.F) {
	f.Add("HTTP/1.1 103\r\nLink: a\r\n\r\nHTTP/1.1 200 OK\r\n")
	f.Fuzz(func(t *testing.T, answer string) {
		if status, err := readStatus(bufio.NewReader(strings.NewReader(answer))); err == nil && !strings.Contains(answer, " "+strconv.Itoa(status)) {
			t.Errorf("got status %d, which is not in the answer", status)
		}
	})
}
