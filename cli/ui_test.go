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
	"github.com/skep-project/skep/cli/iostreams"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
)

func TestExplainWithoutAnObjectSaysHowTheSwarmIs(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		s.MarkDown(4, beforeEpoch(time.Minute))
		desk := s.Client("alice", asViewer)
		const lines = "dev04 is down.\nNo task has to be replaced.\n"
		for _, r := range []clitest.Result{s.RunLine("explain"), desk.Run("--context far explain")} {
			if r.Code != 0 || r.Out != lines {
				s.Errorf("exit %d, output:\n%s%swant:\n%s", r.Code, r.Out, r.Err, lines)
			}
		}
		shows(s, "explain --format json", `{"Object":"swarm","Findings":[{"Cause":"dev04: it is down for about a minute",`+
			`"Evidence":["run the command on the machine"],"Command":"journalctl -u skep -n 50"}],"Summary":["dev04 is down.","No task has to be replaced."]}`)

		missing := "unix://" + s.TempDir() + "/ctl.sock"
		check(s.T, desk.RunArgs("--host", missing, "explain"), 3, "No manager answers.\n"+missing+": the socket does not exist.\n")

	})
	clitest.InSwarm(t, clitest.Config{OnWorker: true}, func(s *clitest.Swarm) { s.Want("explain", 1, "this node is not a manager") })
}

func TestUIServesThePageBehindItsLink(t *testing.T) {
	t.Parallel()
	s := clitest.InRealTime(t, clitest.Config{Nodes: 4})
	s.MarkDown(4, time.Now().Add(-time.Minute).UnixNano())
	socket := s.Listen()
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
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		s.Want("ui --listen 192.0.2.1:7777", 2, "want an address of 127.0.0.0/8", "ssh -L")
		discovery := s.Client("alice", modelv1.UserRole_USER_ROLE_DISCOVERY)
		check(s.T, discovery.Run("--context far ui"), 1, "", "has the role discovery, which may not see the swarm", "--role viewer")
		check(s.T, discovery.RunArgs("--host", "unix://"+s.TempDir()+"/ctl.sock", "ui"), 3, "", "no daemon answers", "ctl daemon")
	})
}
