//go:build lab

package networks

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/testenv"
)

// scaleLimit limits each test with many tasks.
const scaleLimit = 15 * time.Minute

// cheapServer is server with fewer health checks. Each of them needs as much CPU time as the start of a
// container.
var cheapServer = strings.Replace(server, "--health-start-interval 100ms", "--health-start-interval 1s --health-interval 10m", 1)

// newLongSwarm returns a swarm for a test that takes some minutes.
func newLongSwarm(t *testing.T) *swarm {
	t.Helper()
	testenv.Long(t)
	s := newSwarm(t)
	ctx, stop := context.WithTimeout(t.Context(), scaleLimit)
	t.Cleanup(stop)
	s.Ctx = ctx
	return s
}

// becomes repeats a command on a host until it prints want. It logs how long that took.
func (s *swarm) becomes(host, what, line, want string) {
	s.Helper()
	began := time.Now()
	err := cluster.Until(s.Ctx, scaleLimit, func(ctx context.Context) error {
		r, err := s.Hosts[host].Shell(ctx, line)
		if got := strings.TrimSpace(r.Stdout); err == nil && got != want {
			err = fmt.Errorf("%s: %q, %s; want %q", line, got, r.Stderr, want)
		}
		return err
	})
	if err != nil {
		s.Fatalf("%s: %v", what, err)
	}
	s.Logf("%s after %v", what, time.Since(began).Round(100*time.Millisecond))
}

// TestUpdateOf200Tasks replaces all tasks of a service in a network that has not enough addresses for
// the former and the new ones. Clients connect without pause.
func TestUpdateOf200Tasks(t *testing.T) {
	s := newLongSwarm(t)
	s.Must("m1", "ctl network create large")
	s.Must("m1", create+"caller --network large --constraint node.hostname==w1 alpine sleep 1d")
	s.Must("m1", create+"large --network large --replicas 200 --update-parallelism 50 "+cheapServer)
	s.becomes("m1", "200 tasks run", "ctl service ls --filter name=large --format '{{.Replicas}}'", "200/200")
	c := s.startClient(s.container("large", "caller", "w1").place, s.virtual("large", "large"), secret)
	c.works(s, 200)
	s.Must("m1", "ctl service update -q -d --force large")
	s.becomes("m1", "the update ended", "ctl service inspect -f '{{.UpdateStatus.State}}' large", "completed")
	s.Logf("%d requests during the update", len(c.works(s, 200)))
}

// TestThousandTasksWithoutNetwork runs more tasks on each host than the hosts of most swarms have.
func TestThousandTasksWithoutNetwork(t *testing.T) {
	s := newLongSwarm(t)
	const namespaces = "ls /run/skep/netns | wc -l"
	before := map[string]string{}
	for _, name := range []string{"m1", "w1", "w2"} {
		before[name] = strings.TrimSpace(s.Must(name, namespaces))
	}
	s.Must("m1", create+"many --replicas 1000 --stop-signal KILL alpine sleep 1d")
	s.becomes("m1", "1,000 tasks run", "ctl service ls --filter name=many --format '{{.Replicas}}'", "1000/1000")
	const addresses = `ctl network inspect -f '{{range .Containers}}{{.Name}} {{.IPv4Address}}{{println}}{{end}}' isolated | grep '^many\.' | awk '{ print $2 }' | sort -u | wc -l`
	s.becomes("m1", "each has an address", addresses, "1000")
	one, other := s.container("isolated", "many", "w1"), s.container("isolated", "many", "w2")
	if answer, err := one.ask(s.port("outside", "8080"), ""); err != nil {
		s.Errorf("a container asked a host outside: %q, %v", answer, err)
	}
	listener := s.listen(other)
	defer listener.Close()
	if c, err := one.dial(net.Dialer{}, listener.Addr().String()); err == nil {
		c.Close()
		s.Error("a container without a network reached another one")
	}
	flows(s)
	s.Must("m1", "ctl service rm many")
	for name, count := range before {
		s.becomes(name, "the containers are removed from "+name, namespaces, count)
	}
}
