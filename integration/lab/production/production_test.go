//go:build lab

package production

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

func TestTheApplicationOnAPinnedVolumeOutlivesEachFault(t *testing.T) {
	testenv.Long(t)
	runFaults(t, pinned)
}

func TestTheApplicationOnAClusterVolumeOutlivesEachFault(t *testing.T) {
	testenv.Long(t)
	runFaults(t, clusterVolume)
}

func TestTheApplicationOnAReplicatedDatabaseOutlivesEachFault(t *testing.T) {
	testenv.Long(t)
	runFaults(t, replicated)
}

func runFaults(t *testing.T, v variant) {
	t.Parallel()
	seed := chosenSeed(t)
	faults := chosenFaults(t, v, seed)
	s := newSwarm(t, v, seed)
	defer s.logOnFailure()
	s.followGuide()
	s.client = s.newClient()
	s.makeWhole()
	table := tabwriter.NewWriter(t.Output(), 0, 0, 3, ' ', 0)
	defer table.Flush()
	fmt.Fprintln(table, "FAULT\tHOST HAD\tFAILED PAGES\tLONGEST GAP\tFAILED ORDERS\tLONGEST GAP\tLOST ROWS\tLOAD\tHOST")
	for _, f := range faults {
		row := s.try(f)
		t.Log("result: " + row)
		fmt.Fprintln(table, row)
	}
	s.awaitNoAlert()
	if v == pinned {
		s.loseAllHosts()
	}
}

// chosenSeed returns SEED, or a random seed.
func chosenSeed(t *testing.T) uint64 {
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("SEED"), "0"), 10, 64)
	if err != nil {
		t.Fatalf("read SEED: %v", err)
	}
	seed = cmp.Or(seed, 1+rand.Uint64N(1e6))
	t.Logf("to repeat these hosts and this order of faults, set SEED=%d", seed)
	return seed
}

// chosenFaults returns the faults that FAULTS matches, in the order of a seed.
func chosenFaults(t *testing.T, v variant, seed uint64) []fault {
	names, err := regexp.Compile(os.Getenv("FAULTS"))
	if err != nil {
		t.Fatalf("read FAULTS: %v", err)
	}
	all := allFaults(v, seed)
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if all = slices.DeleteFunc(all, func(f fault) bool { return !names.MatchString(f.name) }); len(all) == 0 {
		t.Fatalf("FAULTS=%s matches no fault", names)
	}
	return all
}

// A trial is one fault with its repair. No request may fail and no row may be lost, except as the fault states here.
type trial struct {
	*swarm
	host      string       // the host with the fault, if there is one
	roles     []string     // of that host
	snapshot  lab.Snapshot // of that host's disk
	outages   []span       // any request that is open in one of these spans may fail
	dbOutages []span       // the same for orders
	handover  span         // the address moves once in this span, which resets the connections that are open at that moment
	newKeys   bool         // the nodes change their WireGuard keys, so requests may time out for one keyChangeLimit
	unsaved   span         // the rows of this span may be lost
}

// try runs a fault until the swarm is whole again, and returns its row of the table.
func (s *swarm) try(f fault) string {
	s.Logf("=== %s at %s", f.name, time.Now().Format(time.TimeOnly))
	t := &trial{swarm: s}
	if f.prepare != nil {
		s.client.during(s.Ctx, func() {
			f.prepare(t)
			t.awaitOrders()
		})
	}
	s.client.during(s.Ctx, func() {
		t.awaitOrders()
		f.run(t)
		s.makeWhole()
		t.awaitOrders()
	})
	broken := t.brokenPromises()
	if len(broken) > 0 {
		for _, host := range s.nodes {
			s.Run(host, "curl -s --noproxy localhost localhost:9323/metrics | grep ^skep_network_refused")
		}
		s.Run(s.admin, "db="+s.databaseService()+"; ctl service ps --no-trunc $db; for s in shop_web $db proxy_traefik; do ctl service logs -t --since "+broken[0].from.Format(time.RFC3339)+" $s 2>&1 | head -20; done")
	}
	for _, r := range broken {
		s.Errorf("%s: the %s at %s has failed after %v: %v", f.name, r.kind, r.from.Format("15:04:05.000"), r.to.Sub(r.from), r.err)
	}
	lost, err := s.client.takeLost()
	s.check(err)
	if i := slices.IndexFunc(lost, func(at time.Time) bool { return !t.unsaved.overlaps(span{at, at}) }); i >= 0 {
		s.Errorf("%s: %d confirmed rows are lost, such as that of %s", f.name, len(lost), lost[i].Format(time.TimeOnly))
	}
	load, err := os.ReadFile("/proc/loadavg")
	s.check(err)
	return fmt.Sprintf("%s\t%s\t%s\t%s\t%d\t%s\t%s", f.name, strings.Join(t.roles, ", "),
		s.client.figures(pages), s.client.figures(orders), len(lost), strings.Fields(string(load))[0], s.describe(t.host))
}

// awaitOrders waits until orders succeed steadily.
func (s *swarm) awaitOrders() {
	s.Helper()
	began := time.Now()
	s.within(recoveryLimit, func() error { return s.client.steadySince(began) })
}

// brokenPromises returns the failed requests that the fault does not allow.
func (t *trial) brokenPromises() (broken []request) {
	var move, keyChange span
	for _, r := range t.client.requests {
		switch {
		case errors.Is(r.err, errNotFound):
			broken = append(broken, r)
		case r.err == nil, slices.ContainsFunc(t.outages, r.overlaps), r.overlaps(move), r.kind == orders && slices.ContainsFunc(t.dbOutages, r.overlaps):
		case r.overlaps(t.handover) && errors.As(r.err, new(*url.Error)) && move == span{}:
			move = span{r.from, r.from.Add(requestPause / 2)}
		case t.newKeys && errors.Is(r.err, context.DeadlineExceeded) && (keyChange == span{} || r.from.Before(keyChange.to)):
			keyChange = cmp.Or(keyChange, span{r.from, r.from.Add(keyChangeLimit)})
		default:
			broken = append(broken, r)
		}
	}
	return broken
}
