package cli_test

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"net/http/cookiejar"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli"
	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// swarmWithALostNode returns a swarm whose first line is "dev04 is down."
func swarmWithALostNode() *clitest.Swarm {
	s := clitest.ThreeManagers()
	s.Nodes[3].Node.Description.Hostname, s.Nodes[3].Node.Spec.Availability = "dev04", modelv1.Availability_AVAILABILITY_ACTIVE
	s.Nodes[3].Node.Status = &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, LostSince: clitest.Ago(time.Minute)}
	s.Services, s.Tasks = nil, nil
	return s
}

func TestExplainWithoutAnObjectSaysHowTheSwarmIs(t *testing.T) {
	t.Parallel()
	s := swarmWithALostNode()
	const lines = "dev04 is down.\nNo task has to be replaced.\n"
	for _, r := range []clitest.Result{clitest.Run(t, s, "explain"), s.RemoteClient(t, asViewer).Run("--context", "far", "explain")} {
		if r.Code != 0 || r.Out != lines {
			t.Errorf("exit %d, output:\n%s%swant:\n%s", r.Code, r.Out, r.Err, lines)
		}
	}
	check(t, clitest.Run(t, s, "explain", "--format", "json"), 0, `{"Object":"swarm","Findings":[{"Cause":"dev04: it is down for about a minute",`+
		`"Evidence":["run the command on the machine"],"Command":"journalctl -u skep -n 50"}],"Summary":["dev04 is down.","No task has to be replaced."]}`)

	missing := "unix://" + t.TempDir() + "/ctl.sock"
	check(t, s.RemoteClient(t, asViewer).Run("--host", missing, "explain"), 3, "No manager answers.\n"+missing+": the socket does not exist.\n")

	worker := rpc.RefuseNotManager(s.Daemon.GetManagerAddresses())
	s.Fail["ListNodes"], s.Fail["Explain self"] = []error{worker}, []error{worker}
	check(t, clitest.Run(t, s, "explain"), 1, "", "this node is not a manager")
}

func TestUIServesThePageBehindItsLink(t *testing.T) {
	t.Parallel()
	socket, stopSwarm, err := swarmWithALostNode().Listen()
	if err != nil {
		t.Fatal(err)
	}
	defer stopSwarm()
	ctx, interrupt := context.WithCancel(t.Context())
	printed, out := io.Pipe()
	ended := make(chan int)
	go func() {
		code := cli.Main(ctx, []string{"ctl", "--host", socket, "ui"}, iostreams.Streams{Out: out, Err: io.Discard})
		out.Close()
		ended <- code
	}()
	defer func() {
		if interrupt(); <-ended != 0 {
			t.Error("an interrupt ends ctl ui with an error")
		}
	}()
	link, _ := bufio.NewReader(printed).ReadString('\n')
	jar, _ := cookiejar.New(nil)
	browser := http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := browser.Get(strings.TrimSpace(link))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	page, _ := io.ReadAll(resp.Body)
	for _, want := range []string{"dev04 is down.</h1>", "<code>ctl --host " + socket + " service create --name web nginx</code>"} {
		if !strings.Contains(string(page), want) {
			t.Errorf("the page does not contain %q:\n%s", want, page)
		}
	}
}

func TestUIDoesNotStartWhereItCannotWork(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	check(t, clitest.Run(t, s, "ui", "--listen", "192.0.2.1:7777"), 2, "", "want an address of 127.0.0.0/8", "ssh -L")
	discovery := s.RemoteClient(t, modelv1.UserRole_USER_ROLE_DISCOVERY)
	check(t, discovery.Run("--context", "far", "ui"), 1, "", "has the role discovery, which may not see the swarm", "--role viewer")
	check(t, discovery.Run("--host", "unix://"+t.TempDir()+"/ctl.sock", "ui"), 3, "", "no daemon answers", "ctl daemon")
}
