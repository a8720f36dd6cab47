//go:build lab

package upgrade

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/testenv"
)

// TestADowngradedNodeDoesNotOpenALimitedPort downgrades the worker w1 to the last release without limited ports. The manager m2 may
// connect, and m3 may not.
func TestADowngradedNodeDoesNotOpenALimitedPort(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	var from release
	for _, r := range releases {
		if r.level == 5 {
			from = r
		}
	}
	s := newSwarm(t, from)
	for _, m := range s.Members {
		s.install(newVersion, m.Name())
	}
	manager, office, stranger := s.member("m1"), s.member("m2"), s.member("m3")
	s.mustRun(manager, "ctl swarm update --feature-level latest")
	const hostPort = 9090
	s.must(s.CreateWeb(s.Context(), "web", "--mode global --constraint node.role==worker --update-monitor 1s"))
	s.mustRun(manager, fmt.Sprintf("ctl service update -q --publish-add published=%d,target=%[1]d,from=%[2]s --publish-add published=%[3]d,target=%[1]d,mode=host,from=%[2]s web",
		cluster.WebPort, office.Address(), hostPort))

	const served, refused = "exit 0", "exit 7"
	ask := func(ctx context.Context, client *cluster.Member, node, want string) error {
		for _, port := range []int{cluster.WebPort, hostPort} {
			out, err := client.Run(ctx, fmt.Sprintf("curl -s -o /dev/null -m 2 --noproxy '*' http://%s:%d/; echo exit $?", s.member(node).Address(), port))
			if err != nil {
				return err
			}
			if strings.TrimSpace(out) != want {
				return fmt.Errorf("%s asked port %d of %s: got %q, want %s", client.Name(), port, node, out, want)
			}
		}
		return nil
	}
	// expect waits for the result of the office. The stranger must be refused during that time, too.
	expect := func(node, want string) {
		s.Helper()
		s.must(cluster.Until(s.Context(), waitLimit, func(ctx context.Context) error {
			err := ask(ctx, office, node, want)
			s.must(ask(s.Context(), stranger, node, refused))
			return err
		}))
	}
	expect("w1", served)
	expect("w2", served)

	s.install(oldVersion, "w1")
	expect("w1", refused)
	expect("w2", served)
	// A node is ready before it reports its version, which it does with the first heartbeat after its runtime has answered.
	s.must(cluster.Until(s.Context(), waitLimit, func(ctx context.Context) error {
		out, err := manager.Run(ctx, "ctl explain web || true")
		if err == nil && !strings.Contains(out, "nodes with an older version do not serve") {
			return fmt.Errorf("ctl explain web does not name the older node:\n%s", out)
		}
		return err
	}))

	s.install(newVersion, "w1")
	expect("w1", served)
}
