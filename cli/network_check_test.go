package cli_test

import (
	"strings"
	"testing"
	"time"

	localv1 "github.com/skep-project/skep/proto/skep/local/v1"

	"github.com/skep-project/skep/cli/clitest"
)

func TestNetworkCheckShowsLinksAndFaults(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{OnWorker: true}, func(s *clitest.Swarm) {
		links := []*localv1.NetworkLink{
			{Node: 2, Address: "192.0.2.2", Encryption: localv1.LinkEncryption_LINK_ENCRYPTION_KERNEL, LastHandshake: beforeEpoch(14 * time.Second)},
			{Node: 3, Address: "192.0.2.3", Encryption: localv1.LinkEncryption_LINK_ENCRYPTION_PROCESS},
		}
		const (
			header  = "NODE      ADDRESS     ENCRYPTION   LAST HANDSHAKE\n2         192.0.2.2   kernel       14 seconds ago\n3         192.0.2.3   process\n"
			silent  = "node 3 (192.0.2.3) has not answered yet: its UDP port 51820 may be blocked"
			noRoute = "web.2 cannot reach db: service db has no running task"
		)
		for _, test := range []struct {
			args   string
			answer *localv1.CheckNetworkResponse
			code   int
			out    string
			stderr string
		}{
			{"", &localv1.CheckNetworkResponse{}, 0, "no fault found\n", ""},
			{"", &localv1.CheckNetworkResponse{Links: links[:1]}, 0, header[:strings.Index(header, "3  ")] + "no fault found\n", ""},
			{"", &localv1.CheckNetworkResponse{Links: links, Faults: []string{silent}}, 1, header + silent + "\n", "ctl: network check: 1 fault found\nctl: hint: the daemon now corrects"},
			{" web.2 db", &localv1.CheckNetworkResponse{Faults: []string{noRoute}}, 1, noRoute + "\n", "1 fault found"},
			{" --format json", &localv1.CheckNetworkResponse{}, 0, `{"Links":[],"Faults":[],"Unchecked":[]}` + "\n", ""},
			{" --format json", &localv1.CheckNetworkResponse{Links: links[:1], Faults: []string{silent}}, 1,
				`{"Links":[{"Node":2,"Address":"192.0.2.2","Encryption":"kernel","LastHandshake":"2026-03-01T11:59:46Z"}],"Faults":["` + silent + `"],"Unchecked":[]}` + "\n", "1 fault found"},
			{" web.2 192.0.2.9", &localv1.CheckNetworkResponse{Unchecked: []string{"the way"}}, 0, "not checked: the way\nno fault found in the rest\n", ""},
			{"", &localv1.CheckNetworkResponse{Faults: []string{silent}, Unchecked: []string{"the way"}}, 1, silent + "\nnot checked: the way\n", "1 fault found"},
			{" --format json", &localv1.CheckNetworkResponse{Unchecked: []string{"the way"}}, 0, `{"Links":[],"Faults":[],"Unchecked":["the way"]}` + "\n", ""},
			{" web.2", nil, 2, "", "want two arguments or none, got 1"},
		} {
			s.Daemon.Network = test.answer
			r := s.RunLine("network check" + test.args)
			if check(s.T, r, test.code, test.out, test.stderr); r.Out != test.out {
				s.Errorf("network check%s: output\n%swant\n%s", test.args, r.Out, test.out)
			}
			if strings.Contains(test.args, " db") && strings.Contains(r.Err, "corrects") {
				s.Errorf("network check%s: %q; want no hint that the daemon corrects a service without tasks", test.args, r.Err)
			}
		}
	})
}
