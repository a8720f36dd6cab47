package dockerapi_test

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/dockerapi"
	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func TestAnAmbiguousTaskIsAnsweredWithItsMatches(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	s.Tasks[0].Task.Id, s.Tasks[1].Task.Id = append(make([]byte, 15), 1), append(make([]byte, 15), 2)
	c := newClient(t, s)
	c.refused(c.send("GET", "/tasks/00000", "", nil), 400, "use the id of one of them: "+strings.Repeat("0", 24)+"1 (ping.")
}

func TestContainersAreListedWithFilters(t *testing.T) {
	t.Parallel()
	c := newClient(t, clitest.ThreeManagers().AddPing())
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
			t.Errorf("%s: %d containers, want %d", query, len(got), want)
		}
		for _, one := range got {
			if !strings.HasPrefix(one.Names[0], "/ping.") || !strings.HasSuffix(one.Names[0], "."+one.ID) || one.Status == "" || one.Ports == nil {
				t.Errorf("%s: %+v", query, one)
			}
		}
	}
	c.refused(c.send("GET", "/containers/json?filters="+escape(`{"colour":["red"]}`), "", nil), 400, "invalid filter 'colour'")
	c.refused(c.send("GET", "/containers/json?limit=few", "", nil), 400, `limit "few": want a number`)
	c.refused(c.send("GET", "/containers/json?filters="+escape(`{"name":["web["]}`), "", nil), 400, "invalid filter 'name': error parsing regexp")
}

func TestTheSocketOfAManagerListsItsOwnContainersOrAll(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	for _, v := range s.Tasks {
		v.Task.Node = clitest.ID("dev02")
	}
	s.Tasks[0].Task.Node = clitest.ID("dev01")
	for all, want := range map[bool]int{false: 1, true: 3} {
		var got []container.Summary
		if atManager(t, s, func(cfg *dockerapi.Config) { cfg.AllContainers = all }).send("GET", "/containers/json", "", &got); len(got) != want {
			t.Errorf("with all containers %v: %d containers, want %d", all, len(got), want)
		}
	}
}

func TestAContainerIsFoundByItsNames(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	c := newClient(t, s)
	var first container.InspectResponse
	c.send("GET", "/containers/ping.1/json", "", &first)
	if first.State.Status != container.StateRunning || first.Config.Labels["com.docker.swarm.service.name"] != "ping" || len(first.Config.Env) != 2 ||
		first.Path != "ping" || first.HostConfig.NetworkMode != "host" || len(first.Mounts) != 1 {
		t.Errorf("got %+v of %+v", first, first.Config)
	}
	for _, ref := range []string{first.ID, first.ID[:12], strings.TrimPrefix(first.Name, "/")} {
		var again container.InspectResponse
		if c.send("GET", "/containers/"+ref+"/json", "", &again); again.ID != first.ID {
			t.Errorf("%s: container %s, want %s", ref, again.ID, first.ID)
		}
	}
	for _, ref := range []string{"ping", "ping.9", "pong.1", "ping.1." + strings.Repeat("0", 25)} {
		c.refused(c.send("GET", "/containers/"+ref+"/json", "", nil), 404, "No such container: "+ref)
	}
	c.refused(c.send("DELETE", "/containers/pong.1", "", nil), 404, "No such container")
	c.refused(c.send("POST", "/containers/ping.1/stop", "", nil), 501, "a swarm's containers belong to services")
}

// TestAContainerHasTheFieldsOfItsTask: scripts read {{.Status.ContainerStatus.ContainerID}} and {{.NodeID}} with "docker inspect TASK".
func TestAContainerHasTheFieldsOfItsTask(t *testing.T) {
	t.Parallel()
	c := newClient(t, clitest.ThreeManagers().AddPing())
	var got, task map[string]json.RawMessage
	c.send("GET", "/containers/ping.1/json", "", &got)
	c.send("GET", "/tasks/"+strings.Trim(string(got["Id"]), `"`), "", &task)
	for _, key := range []string{"Labels", "Volumes"} { // clients would take them for those of the container
		if delete(task, key); got[key] != nil {
			t.Errorf("the container has the %s of its task", key)
		}
	}
	for key, want := range task {
		if string(got[key]) != string(want) {
			t.Errorf("%s is %s, want %s", key, got[key], want)
		}
	}
}

func TestAServiceCannotReplaceTheLabelsOfTheSwarm(t *testing.T) {
	t.Parallel()
	const key = "com.docker.swarm.service.name"
	s := clitest.ThreeManagers().AddPing()
	s.Services[0].Template.Container.Labels = map[string]string{key: "db", "team": "shop"}
	c := newClient(t, s)
	var listed []container.Summary
	if c.send("GET", "/containers/json?filters="+escape(`{"label":["`+key+`=db"]}`), "", &listed); len(listed) != 0 {
		t.Errorf("%d containers of ping count as those of db", len(listed))
	}
	var got container.InspectResponse
	if c.send("GET", "/containers/ping.1/json", "", &got); got.Config.Labels[key] != "ping" || got.Config.Labels["team"] != "shop" {
		t.Errorf("got the labels %v", got.Config.Labels)
	}
}

// TestAContainerHasAnEmptyAddressInTheDefaultBridge: a template of "docker inspect" fails at a missing key.
func TestAContainerHasAnEmptyAddressInTheDefaultBridge(t *testing.T) {
	t.Parallel()
	var got struct{ NetworkSettings map[string]any }
	newClient(t, clitest.ThreeManagers().AddPing()).send("GET", "/containers/ping.1/json", "", &got)
	if got.NetworkSettings["IPAddress"] != "" || got.NetworkSettings["Networks"] == nil {
		t.Errorf("got %v", got.NetworkSettings)
	}
}

func TestLogsOfAContainer(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	id := s.Tasks[0].GetTask().GetId()
	s.LogMessages = []*controlv1.ReadServiceLogsResponse{{Lines: []*localv1.LogLine{{Task: id, Time: 1e9, Text: []byte("hello")}}}}
	w := newClient(t, s).send("GET", "/containers/ping.1/logs?stdout=1&stderr=1&tail=all", "", nil)
	if w.Code != 200 || w.Body.String() != "\x01\x00\x00\x00\x00\x00\x00\x06hello\n" {
		t.Errorf("%d %q", w.Code, w.Body)
	}
}

// TestATerminalIsThatOfTheTask reads the output of a task from before an update that gave the service a terminal. The
// output of a terminal has no frames.
func TestATerminalIsThatOfTheTask(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	task, svc := s.Tasks[0].GetTask(), s.Services[0]
	svc.PreviousTemplate = proto.CloneOf(svc.GetTemplate())
	svc.Service.Previous, svc.Service.Target, svc.Template.Container.Tty = task.GetRevision(), task.GetRevision()+1, true
	hello := &controlv1.ReadServiceLogsResponse{Lines: []*localv1.LogLine{{Task: task.GetId(), Text: []byte("hello")}}}
	s.LogMessages = []*controlv1.ReadServiceLogsResponse{hello, nil, hello} // for two requests
	c := newClient(t, s)
	var first container.InspectResponse
	c.send("GET", "/containers/ping.1/json", "", &first)
	for path, want := range map[string]string{"/tasks/" + first.ID: "\x01\x00\x00\x00\x00\x00\x00\x06hello\n", "/services/ping": "hello\n"} {
		if w := c.send("GET", path+"/logs?stdout=1", "", nil); w.Body.String() != want {
			t.Errorf("%s: %q, want %q", path, w.Body, want)
		}
	}
}

func TestStatsHaveTwoSamples(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	id := s.Tasks[0].GetTask().GetId()
	usage := func(at int64, cpu uint64) *controlv1.WatchStatsResponse {
		return &controlv1.WatchStatsResponse{Tasks: []*controlv1.TaskUsage{{Task: id, At: at, Cpu: cpu, Memory: 1 << 20, MemoryLimit: 1 << 30, Read: 7}}}
	}
	s.Usage = []*controlv1.WatchStatsResponse{{Targets: &controlv1.StatsTargets{Tasks: []*controlv1.StatsTarget{{Task: id}}}}, usage(1e9, 5e8), usage(2e9, 1e9)}
	c := newClient(t, s)
	var got container.StatsResponse
	c.send("GET", "/containers/ping.1/stats?stream=false", "", &got)
	if cpu := got.CPUStats.CPUUsage.TotalUsage - got.PreCPUStats.CPUUsage.TotalUsage; cpu != 5e8 || got.CPUStats.SystemUsage-got.PreCPUStats.SystemUsage != 1e9 ||
		got.MemoryStats.Limit != 1<<30 || got.BlkioStats.IoServiceBytesRecursive[0].Value != 7 {
		t.Errorf("got %+v, want half of a CPU", got)
	}
	if c.send("GET", "/containers/ping.1/stats?stream=false&one-shot=true", "", &got); got.CPUStats.SystemUsage != 1e9 {
		t.Errorf("got the sample at %d, want the first one", got.CPUStats.SystemUsage)
	}
	s.Usage = []*controlv1.WatchStatsResponse{{Targets: &controlv1.StatsTargets{Failures: map[string]string{"dev02": "it is down"}}}}
	c.refused(c.send("GET", "/containers/ping.1/stats", "", nil), 503, "node dev02 does not answer: it is down")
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
	s := clitest.ThreeManagers().AddPing()
	var started *controlv1.ExecStart
	s.Program = func(start *controlv1.ExecStart, client clitest.ProgramStream) error { // returns its input, and ends with 3
		started = start
		if err := client.Send(&controlv1.ExecResponse{Started: true, Stderr: []byte("ready")}); err != nil {
			return err
		}
		for total := uint64(0); ; {
			m, err := client.Recv()
			if err != nil {
				return err
			}
			total += uint64(len(m.GetStdin()))
			out := &controlv1.ExecResponse{Stdout: m.GetStdin(), StdinWritten: total}
			if m.GetStdinClosed() {
				out.Exit = &controlv1.ExecExit{Code: 3}
			}
			if err := client.Send(out); err != nil || m.GetStdinClosed() {
				return err
			}
		}
	}
	c := newClient(t, s)
	id := c.createExec(`{"User":"app","Env":["A=1"],"WorkingDir":"/srv","AttachStdin":true,"AttachStdout":true,"AttachStderr":true,"DetachKeys":"ctrl-x","Cmd":["cat","-"]}`)
	c.refused(c.send("POST", "/exec/"+id+"/resize?h=24&w=80", "", nil), 409, "is not running")
	input := strings.Repeat("0123456789abcdef", 40_000) // more than fits into the window
	stdout, stderr := c.attach(id, input)
	if stdout != input || stderr != "ready" {
		t.Errorf("%d bytes of output and the errors %q, want the input", len(stdout), stderr)
	}
	if code := c.exitCode(id); code != 3 {
		t.Errorf("exit code %d, want 3", code)
	}
	if started.GetUser() != "app" || started.GetDir() != "/srv" || strings.Join(started.GetCommand(), " ") != "cat -" || len(started.GetEnv()) != 1 || !started.GetStdin() || started.GetTerminal() {
		t.Errorf("started %v", started)
	}
	c.refused(c.send("POST", "/exec/"+id+"/start", "{}", nil), 409, "has already run")
}

// TestAProgramStartsWithTheSizeOfItsTerminal has a client that sends the size before the program has started, as the docker
// command does before version 1.42 of the API.
func TestAProgramStartsWithTheSizeOfItsTerminal(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	var size *controlv1.TerminalSize
	s.Program = func(start *controlv1.ExecStart, client clitest.ProgramStream) error {
		size = start.GetSize()
		return client.Send(&controlv1.ExecResponse{Exit: &controlv1.ExecExit{}})
	}
	c := newClient(t, s)
	id := c.createExec(`{"AttachStdout":true,"Tty":true,"Cmd":["sh"]}`)
	if w := c.send("POST", "/exec/"+id+"/resize?h=24&w=80", "", nil); w.Code != 200 {
		t.Errorf("before the start: %d %s", w.Code, w.Body)
	}
	c.attach(id, "")
	if size.GetHeight() != 24 || size.GetWidth() != 80 {
		t.Errorf("the program started with the terminal %v, want 24 lines of 80 characters", size)
	}
}

func TestAProgramThatDoesNotStartSaysWhy(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	s.Program = func(start *controlv1.ExecStart, client clitest.ProgramStream) error {
		if start.GetDetach() {
			return client.Send(&controlv1.ExecResponse{Started: true})
		}
		return client.Send(&controlv1.ExecResponse{Exit: &controlv1.ExecExit{Code: 127, Error: "no such program"}})
	}
	s.Fail["Exec"] = []error{rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "the role operator is required"), "ask an admin")}
	c := newClient(t, s)
	const request = `{"AttachStdout":true,"AttachStderr":true,"Cmd":["nothing"]}`
	for _, want := range []struct {
		code int
		text string
	}{{126, "the role operator is required\r\nhint: ask an admin\r\n"}, {127, "exec: no such program\r\n"}} {
		id := c.createExec(request)
		if _, stderr := c.attach(id, ""); stderr != want.text || c.exitCode(id) != want.code {
			t.Errorf("%q and the exit code %d, want %q and %d", stderr, c.exitCode(id), want.text, want.code)
		}
	}
	id := c.createExec(request)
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
