package state

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// firstPatience is the silence of the preferred manager after which all others are asked too.
	firstPatience = 400 * time.Millisecond
	// othersPatience is how long the answer of a manager without contact to the quorum waits for a better one.
	othersPatience = time.Second
	// electionTime is how long a manager may be without that contact before the swarm has no leader.
	electionTime = 1500 * time.Millisecond
	// electionPoll is the pause before such a manager is asked again.
	electionPoll = 200 * time.Millisecond
	// searchTime limits a search. Managers that have not answered by then have failed.
	searchTime = 4 * time.Second
)

// An answer is the list of nodes from one manager, or its error.
type answer struct {
	from  conn.Manager
	nodes []*controlv1.NodeView
	clock int64
	fresh rpc.Freshness
	err   error
}

// undecided reports whether a manager has just become unreachable, and does not count as silent yet. a can be nil.
func (a *answer) undecided() bool {
	return a != nil && slices.ContainsFunc(a.nodes, func(n *controlv1.NodeView) bool {
		return time.Duration(a.clock-n.GetManager().GetUnreachableSince()) < managerPatience
	})
}

// search returns the best answer to ListNodes: that of a manager with contact to the quorum, or else that of any
// manager. It asks the first one first. If none answers, best is nil.
func search(ctx context.Context, managers []conn.Manager) (best *answer, failures []Failure) {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, stop := context.WithTimeout(ctx, searchTime)
	defer stop()
	answers, newest := make(chan *answer), map[string]*answer{}
	ask := func(some []conn.Manager) {
		for _, m := range some {
			asking.Go(func() { poll(ctx, m, answers) })
		}
	}
	ask(managers[:1])
	others, began, impatient := managers[1:], time.Now(), time.After(firstPatience)
	for failed := 0; failed < len(managers) && ctx.Err() == nil; {
		select {
		case a := <-answers:
			newest[a.from.Host] = a
			switch heardAll := len(newest) == len(managers); {
			case a.err != nil:
				failed++
			case a.fresh.InContact:
				return a, nil
			case a.fresh.Silence >= electionTime && (heardAll || time.Since(began) >= othersPatience):
				return a, failuresOf(managers, newest)
			}
		case <-impatient:
		case <-ctx.Done():
		}
		ask(others)
		others = nil
	}
	if i := slices.IndexFunc(managers, func(m conn.Manager) bool { return newest[m.Host] != nil && newest[m.Host].err == nil }); i >= 0 {
		best = newest[managers[i].Host]
	}
	return best, failuresOf(managers, newest)
}

func failuresOf(managers []conn.Manager, answers map[string]*answer) (failures []Failure) {
	for _, m := range managers {
		if a := answers[m.Host]; a == nil {
			failures = append(failures, Failure{m.Host, context.DeadlineExceeded})
		} else if a.err != nil {
			failures = append(failures, Failure{m.Host, a.err})
		}
	}
	return failures
}

// poll sends the answers of a manager until it fails or has contact with the quorum.
func poll(ctx context.Context, m conn.Manager, answers chan<- *answer) {
	for {
		a := listNodes(ctx, m)
		if ctx.Err() != nil {
			return
		}
		select {
		case answers <- a:
		case <-ctx.Done():
		}
		if a.err != nil || a.fresh.InContact || !wait.Sleep(ctx, electionPoll) {
			return
		}
	}
}

func listNodes(ctx context.Context, m conn.Manager) *answer {
	a, header := &answer{from: m}, metadata.MD{}
	_, a.err = conn.Pages(func(page *controlv1.Page) (*controlv1.ListNodesResponse, error) {
		return m.API.ListNodes(ctx, &controlv1.ListNodesRequest{Page: page}, grpc.Header(&header))
	}, func(resp *controlv1.ListNodesResponse) {
		a.nodes, a.clock = append(a.nodes, resp.GetNodes()...), resp.GetClock()
	})
	fresh, known := rpc.FreshnessOf(header)
	if a.fresh = fresh; !known {
		a.fresh.InContact = true
	}
	if fresh.Removed { // it would show the other managers as lost
		a.err = rpc.RefuseRemoved()
	}
	return a
}

// setContact records the result of a search. Without an answer, the last state stays. A refusal is no answer:
// it does not tell which managers are lost.
func (f *facts) setContact(best *answer, failures []Failure) {
	before := *f
	defer f.noteBlackout(&before)
	f.failures = failures
	if best == nil {
		f.contact = NoAnswer
		return
	}
	f.nodes, f.clock, f.silence, f.contact = best.nodes, best.clock, best.fresh.Silence, NoLeader
	if best.fresh.InContact {
		f.contact = Live
	}
}
