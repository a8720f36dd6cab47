package dockerapi_test

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func TestAnAmbiguousTaskIsAnsweredWithItsMatches(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		req := swarmtest.Web()
		req.Spec.Name = "ping"
		service := s.PutService(req)
		s.Task(1, service, 1, 1, taskstate.Running)
		s.Task(2, service, 2, 1, taskstate.Running)
		c := newClient(s)
		c.refused(c.send("GET", "/tasks/00000", "", nil), 400, "use the id of one of them: "+strings.Repeat("0", 24)+"1 (ping.")
	})
}

func TestContainersAreListedWithFilters(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.AddPing("")
		s.AddPingHistory()
		c := newClient(s)
		for query, want := range map[string]int{
			"":              3, // with that of a lost node
			"?all=1":        4, // the rejected task never had a container
			"?limit=1":      1,
			"?limit=-1":     3,
			"?size=1&all=0": 3,
			"?filters=" + escape(`{"status":["exited"]}`):                            1,
			"?filters=" + escape(`{"exited":["255"]}`):                               1,
			"?filters=" + escape(`{"exited":["0"]}`):                                 0,
			"?filters=" + escape(`{"name":["^/ping\\.1\\."]}`):                       1,
			"?filters=" + escape(`{"name":["ing.2"]}`):                               2,
			"?filters=" + escape(`{"label":["com.docker.swarm.service.name=ping"]}`): 3,
			"?filters=" + escape(`{"label":["com.docker.swarm.service.name=pong"]}`): 0,
			"?filters=" + escape(`{"ancestor":["alpine"],"network":["host"]}`):       3,
			"?filters=" + escape(`{"ancestor":["alp"]}`):                             0,
			"?filters=" + escape(`{"volume":["/data"]}`):                             3,
		} {
			var got []container.Summary
			c.send("GET", "/v1.50/containers/json"+query, "", &got)
			if len(got) != want {
				s.Errorf("%s: %d containers, want %d", query, len(got), want)
			}
			for _, one := range got {
				if !strings.HasPrefix(one.Names[0], "/ping.") || !strings.HasSuffix(one.Names[0], "."+one.ID) || one.Status == "" || one.Ports == nil {
					s.Errorf("%s: %+v", query, one)
				}
			}
		}
		c.refused(c.send("GET", "/containers/json?filters="+escape(`{"colour":["red"]}`), "", nil), 400, "invalid filter 'colour'")
		c.refused(c.send("GET", "/containers/json?limit=few", "", nil), 400, `limit "few": want a number`)
		c.refused(c.send("GET", "/containers/json?filters="+escape(`{"name":["web["]}`), "", nil), 400, "invalid filter 'name': error parsing regexp")
	})
}

func TestTheSocketOfAManagerListsItsOwnContainersOrAll(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.Ctl("service create --quiet --update-monitor 1ms --name web --mode global --constraint node.role==manager nginx")
		for all, want := range map[bool]int{false: 1, true: 3} {
			var got []container.Summary
			if atManager(s, func(cfg *dockerapi.Config) { cfg.AllContainers = all }).send("GET", "/containers/json", "", &got); len(got) != want {
				s.Errorf("with all containers %v: %d containers, want %d", all, len(got), want)
			}
		}
	})
}

func TestAContainerIsFoundByItsNames(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.AddPing("")
		c := newClient(s)
		var first container.InspectResponse
		c.send("GET", "/containers/ping.1/json", "", &first)
		if first.State.Status != container.StateRunning || first.Config.Labels["com.docker.swarm.service.name"] != "ping" || len(first.Config.Env) != 2 ||
			first.Path != "ping" || first.HostConfig.NetworkMode != "host" || len(first.Mounts) != 1 {
			s.Errorf("got %+v of %+v", first, first.Config)
		}
		for _, ref := range []string{first.ID, first.ID[:12], strings.TrimPrefix(first.Name, "/")} {
			var again container.InspectResponse
			if c.send("GET", "/containers/"+ref+"/json", "", &again); again.ID != first.ID {
				s.Errorf("%s: container %s, want %s", ref, again.ID, first.ID)
			}
		}
		for _, ref := range []string{"ping", "ping.9", "pong.1", "ping.1." + strings.Repeat("0", 25)} {
			c.refused(c.send("GET", "/containers/"+ref+"/json", "", nil), 404, "No such container: "+ref)
		}
		c.refused(c.send("DELETE", "/containers/pong.1", "", nil), 404, "No such container")
		c.refused(c.send("POST", "/containers/ping.1/stop", "", nil), 501, "a swarm's containers belong to services")
	})
}

// TestAContainerHasTheFieldsOfItsTask: scripts read {{.Status.ContainerStatus.ContainerID}} and {{.NodeID}} with "docker inspect TASK".
func TestAContainerHasTheFieldsOfItsTask(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.AddPing("")
		c := newClient(s)
		var got, task map[string]json.RawMessage
		c.send("GET", "/containers/ping.1/json", "", &got)
		c.send("GET", "/tasks/"+strings.Trim(string(got["Id"]), `"`), "", &task)
		for _, key := range []string{"Labels", "Volumes"} { // clients would take them for those of the container
			if delete(task, key); got[key] != nil {
				s.Errorf("the container has the %s of its task", key)
			}
		}
		for key, want := range task {
			if string(got[key]) != string(want) {
				s.Errorf("%s is %s, want %s", key, got[key], want)
			}
		}
	})
}

func TestAServiceCannotReplaceTheLabelsOfTheSwarm(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		const key = "com.docker.swarm.service.name"
		s.AddPing("--container-label " + key + "=db --container-label team=shop")
		c := newClient(s)
		var listed []container.Summary
		if c.send("GET", "/containers/json?filters="+escape(`{"label":["`+key+`=db"]}`), "", &listed); len(listed) != 0 {
			s.Errorf("%d containers of ping count as those of db", len(listed))
		}
		var got container.InspectResponse
		if c.send("GET", "/containers/ping.1/json", "", &got); got.Config.Labels[key] != "ping" || got.Config.Labels["team"] != "shop" {
			s.Errorf("got the labels %v", got.Config.Labels)
		}
	})
}

// TestAContainerHasAnEmptyAddressInTheDefaultBridge: a template of "docker inspect" fails at a missing key.
func TestAContainerHasAnEmptyAddressInTheDefaultBridge(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.AddPing("")
		var got struct{ NetworkSettings map[string]any }
		newClient(s).send("GET", "/containers/ping.1/json", "", &got)
		if got.NetworkSettings["IPAddress"] != "" || got.NetworkSettings["Networks"] == nil {
			s.Errorf("got %v", got.NetworkSettings)
		}
	})
}

func TestLogsOfAContainer(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.AddPing("")
		s.Print(s.RunningTask("ping.1").ID, &localv1.LogLine{Text: []byte("hello")})
		w := newClient(s).send("GET", "/containers/ping.1/logs?stdout=1&stderr=1&tail=all", "", nil)
		if w.Code != 200 || w.Body.String() != "\x01\x00\x00\x00\x00\x00\x00\x06hello\n" {
			s.Errorf("%d %q", w.Code, w.Body)
		}
	})
}

// TestATerminalIsThatOfTheTask reads the output of a task from before an update that gave the service a terminal. The
// output of a terminal has no frames.
func TestATerminalIsThatOfTheTask(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.AddPing("")
		task := s.RunningTask("ping.1").ID
		s.Print(task, &localv1.LogLine{Text: []byte("hello")})
		s.Ctl("service update --quiet --tty ping")
		c := newClient(s)
		for path, want := range map[string]string{"/tasks/" + task.String(): "\x01\x00\x00\x00\x00\x00\x00\x06hello\n", "/services/ping": "hello\n"} {
			if w := c.send("GET", path+"/logs?stdout=1", "", nil); w.Body.String() != want {
				s.Errorf("%s: %q, want %q", path, w.Body, want)
			}
		}
	})
}

func TestStatsHaveTwoSamples(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.AddPing("")
		s.Containers.Usage = func(id.ID) exec.Usage {
			return exec.Usage{CPU: time.Since(clitest.Epoch) / 2, Memory: 1 << 20, MemoryLimit: 1 << 30, Read: 7}
		}
		c := newClient(s)
		var got container.StatsResponse
		c.send("GET", "/containers/ping.1/stats?stream=false", "", &got)
		if cpu := got.CPUStats.CPUUsage.TotalUsage - got.PreCPUStats.CPUUsage.TotalUsage; cpu != 5e8 || got.CPUStats.SystemUsage-got.PreCPUStats.SystemUsage != 1e9 ||
			got.MemoryStats.Limit != 1<<30 || got.BlkioStats.IoServiceBytesRecursive[0].Value != 7 {
			s.Errorf("got %+v, want half of a CPU", got)
		}
		began := time.Now()
		if c.send("GET", "/containers/ping.1/stats?stream=false&one-shot=true", "", &got); got.CPUStats.SystemUsage == 0 || time.Since(began) > 0 {
			s.Errorf("got %+v after %v, want the first sample", got.CPUStats, time.Since(began))
		}
		node := s.RunningTask("ping.1").Node[15]
		s.Silence(node)
		c.refused(c.send("GET", "/containers/ping.1/stats", "", nil), 503, fmt.Sprintf("node dev%02d does not answer: ", node))
	})
}

// createExec creates a program and returns its id.
func (c client) createExec(body string) string {
	c.Helper()
	var created container.ExecCreateResponse
	c.send("POST", "/containers/ping.1/exec", body, &created)
	return created.ID
}

// start starts a program over a connection and returns the stream of its output.
func (c client) start(id string, conn net.Conn) *bufio.Reader {
	c.Helper()
	req, err := http.NewRequestWithContext(c.Context(), "POST", "http://docker/v1.50/exec/"+id+"/start", strings.NewReader(`{"Detach":false,"Tty":false}`))
	if err != nil {
		c.Fatal(err)
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", "tcp")
	if err := req.Write(conn); err != nil {
		c.Fatal(err)
	}
	answer := bufio.NewReader(conn)
	resp, err := http.ReadResponse(answer, req)
	if err != nil || resp.StatusCode != http.StatusSwitchingProtocols || resp.Header.Get("Api-Version") == "" {
		c.Fatalf("answer %+v, %v", resp, err)
	}
	return answer
}

// attach starts a program over a connection of its own, as Docker's clients do, and returns its output.
func (c client) attach(id, input string) (stdout, stderr string) {
	c.Helper()
	server := httptest.NewServer(c.handler)
	defer server.Close()
	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		c.Fatal(err)
	}
	defer conn.Close()
	answer := c.start(id, conn)
	sent := make(chan error, 1)
	go func() { // while the output arrives
		_, err := io.WriteString(conn, input)
		tcp, _ := conn.(*net.TCPConn)
		sent <- errors.Join(err, tcp.CloseWrite())
	}()
	outputs := map[byte]string{}
	for header := make([]byte, 8); ; {
		_, err := io.ReadFull(answer, header)
		if errors.Is(err, io.EOF) {
			<-sent // fails if the program ended before its input
			return outputs[1], outputs[2]
		}
		if err != nil {
			c.Fatal(err)
		}
		data := make([]byte, binary.BigEndian.Uint32(header[4:]))
		if _, err := io.ReadFull(answer, data); err != nil {
			c.Fatal(err)
		}
		outputs[header[0]] += string(data)
	}
}

func (c client) exitCode(id string) int {
	c.Helper()
	var state container.ExecInspectResponse
	if c.send("GET", "/exec/"+id+"/json", "", &state); state.Running || state.ExitCode == nil {
		c.Fatalf("state %+v, want the end", state)
	}
	return *state.ExitCode
}

func TestAProgramRunsInAContainer(t *testing.T) {
	t.Parallel()
	s := clitest.InRealTime(t, clitest.Config{})
	s.AddPing("")
	s.Containers.Programs = map[string]clitest.Program{"cat": func(_ context.Context, p *clitest.Process) int32 {
		fmt.Fprintf(p.Stderr, "%q as %s in %s with %q, terminal %t", p.Args, p.User, p.Dir, p.Env, p.Terminal)
		_, _ = io.Copy(p.Stdout, p.Stdin) // an error shortens the output
		return 3
	}}
	c := newClient(s)
	id := c.createExec(`{"User":"app","Env":["A=1"],"WorkingDir":"/srv","AttachStdin":true,"AttachStdout":true,"AttachStderr":true,"DetachKeys":"ctrl-x","Cmd":["cat","-"]}`)
	c.refused(c.send("POST", "/exec/"+id+"/resize?h=24&w=80", "", nil), 409, "is not running")
	input := strings.Repeat("0123456789abcdef", 40_000) // more than fits into the window
	stdout, stderr := c.attach(id, input)
	if stdout != input || stderr != `["cat" "-"] as app in /srv with ["A=1"], terminal false` {
		t.Errorf("%d bytes of output and the errors %q, want the input and the settings of the request", len(stdout), stderr)
	}
	if code := c.exitCode(id); code != 3 {
		t.Errorf("exit code %d, want 3", code)
	}
	c.refused(c.send("POST", "/exec/"+id+"/start", "{}", nil), 409, "has already run")
}

// TestAProgramStartsWithTheSizeOfItsTerminal has a client that sends the size before the program has started, as the docker
// command does before version 1.42 of the API.
func TestAProgramStartsWithTheSizeOfItsTerminal(t *testing.T) {
	t.Parallel()
	s := clitest.InRealTime(t, clitest.Config{})
	s.AddPing("")
	started := make(chan exec.ProcessSpec, 1)
	s.Containers.Programs = map[string]clitest.Program{"sh": func(_ context.Context, p *clitest.Process) int32 {
		started <- p.ProcessSpec
		return 0
	}}
	c := newClient(s)
	id := c.createExec(`{"AttachStdout":true,"Tty":true,"Cmd":["sh"]}`)
	if w := c.send("POST", "/exec/"+id+"/resize?h=24&w=80", "", nil); w.Code != 200 {
		t.Errorf("before the start: %d %s", w.Code, w.Body)
	}
	c.attach(id, "")
	if p := <-started; p.Height != 24 || p.Width != 80 {
		t.Errorf("the program started with %d lines of %d characters, want 24 of 80", p.Height, p.Width)
	}
}

func TestAProgramThatDoesNotStartSaysWhy(t *testing.T) {
	t.Parallel()
	s := clitest.InRealTime(t, clitest.Config{})
	s.AddPing("")
	s.Containers.Programs = map[string]clitest.Program{"true": func(context.Context, *clitest.Process) int32 { return 0 }}
	s.Fail("Exec", rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "the role operator is required"), "ask an admin"))
	c := newClient(s)
	const request = `{"AttachStdout":true,"AttachStderr":true,"Cmd":["nothing"]}`
	for _, want := range []struct {
		code int
		text string
	}{{126, "the role operator is required\r\nhint: ask an admin\r\n"}, {127, "exec: \"nothing\": executable file not found in $PATH\r\n"}} {
		id := c.createExec(request)
		if _, stderr := c.attach(id, ""); stderr != want.text || c.exitCode(id) != want.code {
			t.Errorf("%q and the exit code %d, want %q and %d", stderr, c.exitCode(id), want.text, want.code)
		}
	}
	c.refused(c.send("POST", "/exec/"+c.createExec(request)+"/start", `{"Detach":true}`, nil), 400, `exec: "nothing": executable file not found`)
	id := c.createExec(`{"Cmd":["true"]}`)
	if w := c.send("POST", "/exec/"+id+"/start", `{"Detach":true}`, nil); w.Code != 200 || c.exitCode(id) != 0 {
		t.Errorf("in the background: %d %s", w.Code, w.Body)
	}
	for body, want := range map[string]string{
		`{"Cmd":[]}`:                      "exec: the command is missing",
		`{"Cmd":["a"],"Privileged":true}`: "exec: Privileged: not served by this version\nhint: omit --privileged",
		`{"Cmd":["` + strings.Repeat("a", 300_000) + `"]}`: "too large",
	} {
		w := c.send("POST", "/containers/ping.1/exec", body, nil)
		var message struct{ Message string }
		if err := json.Unmarshal(w.Body.Bytes(), &message); err != nil || w.Code < 400 || !strings.Contains(message.Message, want) {
			t.Errorf("%.60s: %d %s, want %q", body, w.Code, w.Body, want)
		}
	}
	c.refused(c.send("POST", "/exec/nothing/start", "{}", nil), 404, "No such exec instance: nothing")
}
