package networks

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// confirmTimeout limits the wait for the answers of one round. The next round asks a silent node again.
	confirmTimeout = 2 * time.Second
	// confirmInterval is the shortest time from one round to the next, unless a round has changed something.
	confirmInterval = time.Second
	// maxConfirmedBytes limits the records of services in one log entry, unless it has only one. The next round confirms the others.
	maxConfirmedBytes = 256 << 10
)

// CallNode sends a request to the agent of a node, and stores the answer in response.
type CallNode func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request, response proto.Message) error

// ConfirmPorts asks the unconfirmed nodes of each service whether they have closed the ports that the service has removed or limited, and
// removes each node that has from the list. It returns when none of the remaining nodes is ready.
func ConfirmPorts(ctx context.Context, db *store.DB, call CallNode) error {
	for {
		began, asked := time.Now(), db.Store().Snapshot()
		questions := questionsAboutPorts(asked)
		if len(questions) == 0 {
			return nil
		}
		answers := askNodes(ctx, asked, questions, call)
		if len(answers) == 0 {
			if !wait.Sleep(ctx, confirmInterval-time.Since(began)) {
				return nil
			}
			continue
		}
		if _, err := db.Update(ctx, nil, func(tx *store.Tx) error { return storeConfirmations(tx, asked, answers) }); err != nil {
			return err
		}
	}
}

// questionsAboutPorts returns the request for each unconfirmed node that is ready or has left the swarm.
func questionsAboutPorts(snap *store.Snapshot) map[id.ID]*dispatchv1.CheckPortsRequest {
	questions := map[id.ID]*dispatchv1.CheckPortsRequest{}
	for svc := range snap.Services() {
		for _, x := range svc.GetUnconfirmedNodes() {
			node := id.Of(x)
			if n := snap.Node(node); n != nil && n.GetStatus().GetState() != modelv1.NodeState_NODE_STATE_READY {
				continue
			}
			if questions[node] == nil {
				questions[node] = &dispatchv1.CheckPortsRequest{}
			}
			questions[node].Confirm = append(questions[node].Confirm, allowedPorts(snap, svc))
		}
	}
	return questions
}

func allowedPorts(snap *store.Snapshot, svc *modelv1.Service) *dispatchv1.ServicePorts {
	allowed := &dispatchv1.ServicePorts{Service: svc.GetId()}
	if !svc.GetRemoving() {
		allowed.Ports, allowed.HostPorts = svc.GetSpec().GetPorts(), snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate().GetHostPorts()
	}
	return allowed
}

// askNodes returns, by service, the nodes that need not be asked again.
func askNodes(ctx context.Context, snap *store.Snapshot, questions map[id.ID]*dispatchv1.CheckPortsRequest, call CallNode) map[id.ID][]id.ID {
	ctx, stop := context.WithTimeout(ctx, confirmTimeout)
	defer stop()
	var mu sync.Mutex // guards answers
	answers := map[id.ID][]id.ID{}
	var calls sync.WaitGroup
	for node, question := range questions {
		calls.Go(func() {
			answer, settlesAll := &dispatchv1.CheckPortsResponse{}, snap.Node(node) == nil
			if !settlesAll {
				// An agent of the previous release does not know the question. Its refusal shows that it has a session after the change.
				settlesAll = errdefs.IsNotImplemented(call(ctx, node, dispatchv1.StreamKind_STREAM_KIND_CHECK_PORTS, question, answer))
			}
			mu.Lock()
			defer mu.Unlock()
			for _, allowed := range question.GetConfirm() {
				service := id.Of(allowed.GetService())
				if settlesAll || slices.ContainsFunc(answer.GetConfirmed(), func(x []byte) bool { return id.Of(x) == service }) {
					answers[service] = append(answers[service], node)
				}
			}
		})
	}
	calls.Wait()
	return answers
}

// storeConfirmations removes the nodes in answers from the lists of the services. It skips a service that has changed since the nodes
// were asked, because that change can have closed another port.
func storeConfirmations(tx *store.Tx, asked *store.Snapshot, answers map[id.ID][]id.ID) error {
	written := 0
	for service, nodes := range answers {
		svc := proto.CloneOf(tx.Service(service))
		if svc.GetMeta().GetVersion() != asked.Service(service).GetMeta().GetVersion() {
			continue
		}
		size := proto.Size(svc)
		if written > 0 && written+size > maxConfirmedBytes {
			break
		}
		written += size
		svc.UnconfirmedNodes = slices.DeleteFunc(svc.GetUnconfirmedNodes(), func(x []byte) bool { return slices.Contains(nodes, id.Of(x)) })
		if err := tx.PutService(svc); err != nil {
			return err
		}
	}
	return nil
}
